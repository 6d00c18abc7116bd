//! Checks with cargo-semver-checks that code which compiles against the last release still compiles.
//!
//! The tool would build every dependency again for each package and each side. Here both sides are documented in the
//! workspace's target directory instead, and the tool only compares rustdoc's JSON files.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::servers::{export_commit, services_folder};

use crate::cargo::{cargo, run_cargo, target_directory, workspace};
use crate::interrupt;

/// It must support the rustdoc JSON format of the pinned toolchain.
const VERSION: &str = "0.51.0";

/// The commit of the last release.
const BASELINE: &str = "ea24e038";

/// The crates whose public items are released.
const CRATES: &[&str] =
    &["walpost", "walpost_core", "walpost_events", "walpost_inbox", "walpost_kafka", "walpost_postgres"];

/// Runs rustdoc with JSON output, which is unstable. Setting the variable for cargo would rebuild the dependencies.
const RUSTDOC: &str = "#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc \"$@\"\n";
const RUSTDOC_FLAGS: &str =
    "-Zunstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow";

/// Compares the public items of each crate with those of the last release.
pub(crate) fn run() -> Result<()> {
    let program = program()?;
    let directory = target_directory()?.join("semver");
    let released = services_folder().join(format!("walpost-{BASELINE}-rustdoc-{}", env!("CARGO_PKG_RUST_VERSION")));
    if !CRATES.iter().all(|name| json_in(&released, name).exists()) {
        let checkout = directory.join("checkout");
        check_out_baseline(&checkout)?;
        document(&checkout, &released)?;
    }
    let current = directory.join("current");
    document(&workspace(), &current)?;
    let mut failed = Vec::new();
    for name in CRATES {
        let mut command = Command::new(&program);
        // Without a release type, the tool would allow breaking changes after a change of the version number.
        command.args(["semver-checks", "--release-type", "minor"]);
        command.arg("--baseline-rustdoc").arg(json_in(&released, name));
        command.arg("--current-rustdoc").arg(json_in(&current, name));
        if !interrupt::run(&mut command)?.success() {
            failed.push(*name);
        }
    }
    ensure!(failed.is_empty(), "a breaking change since {BASELINE}, or no result, for: {}", failed.join(", "));
    Ok(())
}

fn json_in(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}.json"))
}

/// Extracts the last release, and adapts its manifest so that it can share the workspace's target directory.
fn check_out_baseline(checkout: &Path) -> Result<()> {
    if checkout.exists() {
        fs::remove_dir_all(checkout)?;
    }
    fs::create_dir_all(checkout)?;
    export_commit(BASELINE, checkout)?;
    let path = checkout.join("Cargo.toml");
    let current = fs::read_to_string(workspace().join("Cargo.toml"))?;
    fs::write(&path, shared_manifest(&fs::read_to_string(&path)?, &current)?)?;
    Ok(())
}

/// Returns the released manifest with the current profiles, so that cargo reuses the dependencies, and with version
/// 0.0.0, so that cargo does not confuse the two sides.
fn shared_manifest(released: &str, current: &str) -> Result<String> {
    const PROFILES: &str = "\n[profile.";
    const VERSION_KEY: &str = "[workspace.package]\nversion = ";
    let (settings, _) = released.split_once(PROFILES).context("the released manifest has no profiles")?;
    let (_, profiles) = current.split_once(PROFILES).context("the manifest has no profiles")?;
    let (before, rest) = settings.split_once(VERSION_KEY).context("the released manifest has no version")?;
    let (_, after) = rest.split_once('\n').context("the released manifest ends after its version")?;
    Ok(format!("{before}{VERSION_KEY}\"0.0.0\"\n{after}{PROFILES}{profiles}"))
}

/// Writes the JSON documentation of the workspace in `source` to the directory `output`.
fn document(source: &Path, output: &Path) -> Result<()> {
    let target = target_directory()?;
    fs::create_dir_all(output)?;
    let rustdoc = output.join("rustdoc");
    fs::write(&rustdoc, RUSTDOC)?;
    fs::set_permissions(&rustdoc, fs::Permissions::from_mode(0o755))?;
    let mut command = cargo();
    command.args(["doc", "--workspace", "--no-deps", "--lib", "--target-dir"]).arg(&target);
    command.arg("--manifest-path").arg(source.join("Cargo.toml"));
    command.env("RUSTDOC", &rustdoc).env("RUSTDOCFLAGS", RUSTDOC_FLAGS);
    ensure!(interrupt::run(&mut command)?.success(), "cannot document {}", source.display());
    for name in CRATES {
        let json = json_in(&target.join("doc"), name);
        // The cache may be on another file system, and must never hold part of a file.
        let partial = output.join("partial");
        fs::copy(&json, &partial).with_context(|| format!("cannot copy {}", json.display()))?;
        fs::rename(&partial, json_in(output, name))?;
        fs::remove_file(&json)?;
    }
    Ok(())
}

/// Returns the tool, and builds it into the services directory first if necessary. conda-forge does not have it.
fn program() -> Result<PathBuf> {
    let root = services_folder().join(format!("cargo-semver-checks-{VERSION}"));
    let program = root.join("bin/cargo-semver-checks");
    if !program.exists() {
        install(&root.display().to_string())?;
    }
    Ok(program)
}

/// Builds without optimization, which the tool's own `dev` profile turns on for its 400 dependencies.
fn install(root: &str) -> Result<()> {
    let install = ["install", "--locked", "--root", root, "--version", VERSION, "cargo-semver-checks"];
    let profile =
        ["--debug", "--config", r#"profile.dev.package."*".opt-level=0"#, "--config", "profile.dev.debug=false"];
    run_cargo(&[&install[..], &profile].concat(), &[])
}
