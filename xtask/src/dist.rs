//! `cargo xtask dist`: builds the release archive and smoke-tests it.
//!
//! The archive holds the binary, shell completions, man pages, documentation and third-party licence notices. A
//! checksum file accompanies it. OpenSSL, zlib, zstd, LZ4 and librdkafka are linked statically. The C library is linked
//! dynamically, because a static glibc cannot resolve names through NSS and a musl toolchain may be unavailable. The
//! command prints the minimum glibc version.
//!
//! Packing the same binary always yields a byte-identical archive. The smoke tests run the unpacked binary against real
//! servers, so they test exactly the file that ships.

mod linkage;
mod notices;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::servers::{Need, Scratch, install};

use crate::steps::{run_cargo, workspace};
use crate::{interrupt, test};

/// The cargo features of a release build.
const FEATURES: &str = "vendored,msk-iam";

/// The smoke tests: TLS and SASL connections, every compression codec, delivery, completions and man pages. They fail
/// if a library was not linked in.
const SMOKE: &[&str] = &[
    "events_arrive_by_sasl_over_tls",
    "oidc_tokens_are_renewed",
    "events_arrive_by_every_codec",
    "every_sslmode",
    "committed_events_arrive_once",
    "completions_and_manual_pages",
];

/// Project files to include in the archive.
const DOCUMENTS: &[&str] = &["README.md", "CHANGELOG.md", "LICENSE-APACHE", "LICENSE-MIT"];

const SHELLS: &[(&str, &str)] = &[("bash", "walpost.bash"), ("zsh", "_walpost"), ("fish", "walpost.fish")];

/// Builds the archive and optionally runs the smoke tests.
pub(crate) fn run(run_smoke_tests: bool) -> Result<()> {
    step("Building walpost for release, with vendored OpenSSL");
    install(&[Need::Build, Need::Vendored])?;
    let program = build()?;
    let linked = linkage::inspect(&program)?;
    step(&format!("The binary requires only {} and glibc {} or newer", linked.libraries.join(", "), linked.glibc));
    let name = format!("walpost-{}-{}", env!("CARGO_PKG_VERSION"), host()?);
    let directory = workspace().join("target/dist");
    let archive = pack(&program, &directory, &name)?;
    let checksum = write_checksum(&archive)?;
    step(&format!("Wrote {} ({} bytes) and {}", relative(&archive), size(&archive)?, relative(&checksum)));
    if run_smoke_tests {
        step("Unpacking the archive and testing it against real servers");
        smoke_test(&archive, &checksum, &name)?;
    }
    Ok(())
}

fn build() -> Result<PathBuf> {
    // Use a separate target directory, because vendored OpenSSL rebuilds every crate that depends on it.
    let target = workspace().join("target/vendored");
    let arguments = ["build", "--quiet", "--locked", "--release", "--package", "walpost", "--features", FEATURES];
    run_cargo(&arguments, &[("CARGO_TARGET_DIR", &target.display().to_string())])?;
    Ok(target.join("release/walpost"))
}

/// Returns the host's target triple.
fn host() -> Result<String> {
    let output = Command::new("rustc").arg("-vV").output().context("cannot run rustc")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let host = text.lines().find_map(|line| line.strip_prefix("host: "));
    host.map(str::to_owned).context("`rustc -vV` printed no host triple")
}

/// Stages the release files in `directory` and returns the path of the archive.
fn pack(program: &Path, directory: &Path, name: &str) -> Result<PathBuf> {
    let staged = directory.join(name);
    if staged.exists() {
        fs::remove_dir_all(&staged).with_context(|| format!("cannot clear {}", staged.display()))?;
    }
    for subdirectory in ["completions", "man", "docs"] {
        let subdirectory = staged.join(subdirectory);
        fs::create_dir_all(&subdirectory).with_context(|| format!("cannot create {}", subdirectory.display()))?;
    }
    let binary = staged.join("walpost");
    output_of("strip", Command::new("strip").arg("-o").arg(&binary).arg(program))?;
    for (shell, file) in SHELLS {
        let script = output_of("walpost completions", Command::new(&binary).args(["completions", shell]))?;
        write(&staged.join("completions").join(file), &script)?;
    }
    output_of("walpost man", Command::new(&binary).arg("man").arg(staged.join("man")))?;
    for document in DOCUMENTS {
        copy(&workspace().join(document), &staged.join(document))?;
    }
    for entry in fs::read_dir(workspace().join("docs")).context("cannot read docs")?.flatten() {
        if entry.path().extension().is_some_and(|extension| extension == "md") {
            copy(&entry.path(), &staged.join("docs").join(entry.file_name()))?;
        }
    }
    write(&staged.join("NOTICES"), notices::collect()?.as_bytes())?;
    let archive = directory.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=@0", "--mode=go=rX,u+rw,a-s"]);
    // `gzip -n` omits the input's name and timestamp.
    tar.args(["--use-compress-program", "gzip -9n", "-cf"]).arg(&archive).arg("-C").arg(directory).arg(name);
    output_of("tar", &mut tar)?;
    Ok(archive)
}

/// Writes the archive's checksum file, in the format that `sha256sum -c` reads.
fn write_checksum(archive: &Path) -> Result<PathBuf> {
    let directory = archive.parent().context("the archive has no parent directory")?;
    let name = archive.file_name().context("the archive has no name")?;
    let line = output_of("sha256sum", Command::new("sha256sum").arg(name).current_dir(directory))?;
    let checksum = PathBuf::from(format!("{}.sha256", archive.display()));
    write(&checksum, &line)?;
    Ok(checksum)
}

/// Verifies the checksum, unpacks the archive and runs the smoke tests on its binary.
fn smoke_test(archive: &Path, checksum: &Path, name: &str) -> Result<()> {
    let scratch = Scratch::new("dist")?;
    for file in [archive, checksum] {
        copy(file, &scratch.path().join(file.file_name().context("the path has no file name")?))?;
    }
    let sums = checksum.file_name().context("the path has no file name")?;
    output_of("sha256sum -c", Command::new("sha256sum").arg("-c").arg(sums).current_dir(scratch.path()))?;
    output_of("tar", Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(scratch.path()))?;
    let program = scratch.path().join(name).join("walpost");
    let version = output_of("walpost --version", Command::new(&program).arg("--version"))?;
    ensure!(
        String::from_utf8_lossy(&version).trim() == format!("walpost {}", env!("CARGO_PKG_VERSION")),
        "the binary in the archive reports the wrong version: {}",
        String::from_utf8_lossy(&version).trim()
    );
    test::on_program(&program, SMOKE)
}

/// Runs a command and returns its standard output. Fails if the command does.
fn output_of(name: &str, command: &mut Command) -> Result<Vec<u8>> {
    interrupt::check()?;
    let output = command.output().with_context(|| format!("cannot run {name}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{name} failed ({}): {}", output.status, stderr.trim());
    Ok(output.stdout)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::copy(from, to).with_context(|| format!("cannot copy {} to {}", from.display(), to.display())).map(drop)
}

fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    fs::write(path, bytes).with_context(|| format!("cannot write {}", path.display()))
}

fn size(path: &Path) -> Result<u64> {
    Ok(fs::metadata(path).with_context(|| format!("cannot stat {}", path.display()))?.len())
}

/// Formats a path relative to the workspace root.
fn relative(path: &Path) -> String {
    path.strip_prefix(workspace()).unwrap_or(path).display().to_string()
}

fn step(text: &str) {
    say!("==> {text}");
}
