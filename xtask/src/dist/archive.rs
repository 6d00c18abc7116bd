//! Builds the release archive: the binary, shell completions, man pages, documentation, licence notices and the SBOM.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::components::Component;
use super::{notices, sbom};
use crate::cargo::workspace;
use crate::files::{copy, copy_tracked, create_parent, output_of, write};
use crate::repository;

/// The name of the SBOM inside the packages.
pub(super) const SBOM: &str = "sbom.cdx.json";

/// The documentation, and the files and directories that it links to.
pub(super) const DOCUMENTS: &[&str] = &[
    "README.md",
    "SECURITY.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "RELEASING.md",
    "LICENSE-APACHE",
    "LICENSE-MIT",
    "crates/bench/README.md",
    "crates/bench/RESULTS.md",
    "deploy",
    "docs",
    "examples",
    "migrations",
    "tests/compat/README.md",
    "tests/fixtures/conformance/README.md",
];

const SHELLS: &[(&str, &str)] = &[("bash", "walpost.bash"), ("zsh", "_walpost"), ("fish", "walpost.fish")];

/// Writes the archive's files to the new directory `staged`.
pub(super) fn stage(program: &Path, components: &[Component], staged: &Path) -> Result<()> {
    let binary = staged.join("walpost");
    create_parent(&binary)?;
    output_of(Command::new("strip").arg("-o").arg(&binary).arg(program))?;
    for (shell, file) in SHELLS {
        let script = output_of(Command::new(&binary).args(["completions", shell]))?;
        write(&staged.join("completions").join(file), script)?;
    }
    create_parent(&staged.join("man/walpost.1"))?;
    output_of(Command::new(&binary).arg("man").arg(staged.join("man")))?;
    for document in DOCUMENTS {
        copy_tracked(document, &staged.join(document))?;
    }
    repository::link_deployment_files(&staged.join("deploy"))?;
    copy(&workspace().join("crates/inbox/inbox.sql"), &staged.join("inbox.sql"))?;
    write(&staged.join("NOTICES"), notices::render(components)?)?;
    write(&staged.join(SBOM), format!("{:#}\n", sbom::render(components)?))
}

/// Packs the directory `name` in `parent` into `archive`.
pub(crate) fn pack(parent: &Path, name: &str, archive: &Path) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=@0", "--mode=go=rX,u+rw,a-s"]);
    // `gzip -n` omits the input's name and timestamp.
    tar.args(["--use-compress-program", "gzip -9n", "-cf"]).arg(archive).arg("-C").arg(parent).arg(name);
    output_of(&mut tar).map(drop)
}
