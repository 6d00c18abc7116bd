//! Checks with cargo-semver-checks that code which compiles against the last release still compiles.

use std::process::Command;

use anyhow::{Result, ensure};
use walpost_testkit::servers::services_folder;

use crate::interrupt;
use crate::steps::{run_cargo, workspace};

/// It must support the rustdoc JSON format of the pinned toolchain.
const VERSION: &str = "0.51.0";

/// The commit of the last release.
const BASELINE: &str = "cb965a6";

/// The packages whose public items are released. They are named, because `--workspace` skips unpublished ones.
const PACKAGES: &[&str] =
    &["walpost", "walpost-core", "walpost-events", "walpost-inbox", "walpost-kafka", "walpost-postgres"];

/// Runs cargo-semver-checks, and builds it into the services directory first if necessary. conda-forge does not have
/// it.
pub(crate) fn run() -> Result<()> {
    let root = services_folder().join(format!("cargo-semver-checks-{VERSION}"));
    let program = root.join("bin/cargo-semver-checks");
    if !program.exists() {
        install(&root.display().to_string())?;
    }
    let mut command = Command::new(&program);
    // The version number stays the same, so the tool cannot infer that only additions are allowed.
    command.args(["semver-checks", "--baseline-rev", BASELINE, "--release-type", "minor", "--default-features"]);
    for package in PACKAGES {
        command.args(["--package", package]);
    }
    let status = interrupt::run(command.current_dir(workspace()))?;
    ensure!(
        status.success(),
        "cargo-semver-checks found a breaking change since {BASELINE}, or could not run: {status}"
    );
    Ok(())
}

/// Builds without optimization, which the tool's own `dev` profile turns on for its 400 dependencies.
fn install(root: &str) -> Result<()> {
    let install = ["install", "--locked", "--root", root, "--version", VERSION, "cargo-semver-checks"];
    let profile =
        ["--debug", "--config", r#"profile.dev.package."*".opt-level=0"#, "--config", "profile.dev.debug=false"];
    run_cargo(&[&install[..], &profile].concat(), &[])
}
