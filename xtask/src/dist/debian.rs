//! Builds the Debian package from the archive's files and the control files in `deploy/debian`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};
use walpost_testkit::servers::Scratch;

use super::VERSION;
use super::archive::{DOCUMENTS, SBOM};
use crate::cargo::workspace;
use crate::files::{copy, output_of, read, text_of, write};
use crate::repository::Repository;

/// The files and directories that are copied unchanged: the path in the archive, and the path in the package.
const COPIES: &[(&str, &str)] = &[
    ("walpost", "usr/bin/walpost"),
    ("man", "usr/share/man/man1"),
    ("completions/walpost.bash", "usr/share/bash-completion/completions/walpost"),
    ("completions/_walpost", "usr/share/zsh/vendor-completions/_walpost"),
    ("completions/walpost.fish", "usr/share/fish/vendor_completions.d/walpost.fish"),
    ("deploy/systemd/walpost.toml", "etc/walpost/walpost.toml"),
    ("deploy/debian/conffiles", "DEBIAN/conffiles"),
    ("deploy/debian/postinst", "DEBIAN/postinst"),
    ("deploy/debian/prerm", "DEBIAN/prerm"),
    ("deploy/debian/postrm", "DEBIAN/postrm"),
];

/// Builds the package from the staged archive, writes it to `directory`, and returns its path.
pub(super) fn build(archive: &Path, directory: &Path) -> Result<PathBuf> {
    let scratch = Scratch::new("deb")?;
    let root = scratch.path().join("root");
    stage(archive, &root)?;
    // In Debian's ordering, `~` sorts a pre-release before its release.
    let version = VERSION.replace('-', "~");
    let architecture = text_of(Command::new("dpkg").arg("--print-architecture"))?;
    let usage = text_of(Command::new("du").args(["-sk", "--apparent-size"]).arg(&root))?;
    let homepage = Repository::configured()?.map(|repository| format!("Homepage: {}\n", repository.url()));
    let control = read(&archive.join("deploy/debian/control"))?
        .replace("@VERSION@", &version)
        .replace("@ARCHITECTURE@", &architecture)
        .replace("@INSTALLED_SIZE@", usage.split_whitespace().next().context("du printed no size")?)
        .replace("@LIBRARIES@", &library_packages(&archive.join("walpost"))?)
        .replace("Homepage: @HOMEPAGE@\n", &homepage.unwrap_or_default());
    write(&root.join("DEBIAN/control"), control)?;
    // The modes must not depend on the builder's umask.
    output_of(Command::new("chmod").args(["-R", "u=rwX,go=rX,a-s"]).arg(&root))?;
    let package = directory.join(format!("walpost_{version}_{architecture}.deb"));
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(["--root-owner-group", "-Zgzip", "--build"]).arg(&root).arg(&package);
    output_of(dpkg.env("SOURCE_DATE_EPOCH", commit_time()))?;
    Ok(package)
}

fn stage(archive: &Path, root: &Path) -> Result<()> {
    for (from, to) in COPIES {
        copy(&archive.join(from), &root.join(to))?;
    }
    output_of(Command::new("gzip").arg("-9nr").arg(root.join("usr/share/man")))?;
    for name in ["walpost.service", "walpost@.service"] {
        let unit = read(&archive.join("deploy/systemd").join(name))?.replace("/usr/local/bin/", "/usr/bin/");
        write(&root.join("usr/lib/systemd/system").join(name), unit)?;
    }
    let docs = root.join("usr/share/doc/walpost");
    for document in DOCUMENTS.iter().chain([&SBOM]) {
        copy(&archive.join(document), &docs.join(document))?;
    }
    write(&docs.join("changelog.gz"), output_of(Command::new("gzip").arg("-9nc").arg(archive.join("CHANGELOG.md")))?)?;
    let parts = ["deploy/debian/copyright", "LICENSE-MIT", "NOTICES"].map(|part| read(&archive.join(part)));
    write(&docs.join("copyright"), parts.into_iter().collect::<Result<Vec<_>>>()?.join("\n"))
}

/// Returns the packages of the binary's shared libraries, with their minimum versions, in the syntax of `Depends`.
fn library_packages(binary: &Path) -> Result<String> {
    // dpkg-shlibdeps runs only in a directory that looks like a source package.
    let source = Scratch::new("shlibdeps")?;
    write(&source.path().join("debian/control"), "Source: walpost\n\nPackage: walpost\nArchitecture: any\n")?;
    // Debian's libraries come first, because a compiler from elsewhere has a libgcc that belongs to no package.
    let multiarch = text_of(Command::new("dpkg-architecture").arg("-qDEB_HOST_MULTIARCH"))?;
    let mut command = Command::new("dpkg-shlibdeps");
    command.arg("-O").arg(format!("-l/usr/lib/{multiarch}")).arg(binary);
    let output = text_of(command.current_dir(source.path()))?;
    let packages = output.lines().find_map(|line| line.strip_prefix("shlibs:Depends="));
    packages.map(str::to_owned).context("dpkg-shlibdeps printed no dependencies")
}

/// Returns the time of the last commit, which becomes the files' modification time. Outside a clone, it is the epoch.
fn commit_time() -> String {
    let time = text_of(Command::new("git").args(["log", "-1", "--format=%ct"]).current_dir(workspace()));
    time.unwrap_or_else(|_| "0".to_owned())
}
