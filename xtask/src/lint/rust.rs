//! The lints of the Rust code and its manifests.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use crate::cargo::{TEST_FEATURES, cargo, run_cargo};
use crate::files::text_of;

pub(super) fn clippy() -> Result<()> {
    clippy_with_tests(&[])?;
    // With the benchmark, cargo selects the same features of the dependencies as above, and checks none of them again.
    run_clippy(&["--exclude", TEST_FEATURES, "--no-default-features", "--lib", "--bench", "hot_path"])
}

/// Runs clippy on every target, with these further options of cargo.
pub(crate) fn clippy_with_tests(options: &[&str]) -> Result<()> {
    run_clippy(&[options, &["--all-targets"]].concat())?;
    // `--all-targets` leaves out the programs that need servers, because they have `test = false`.
    run_clippy(&[options, &["--test", "*"]].concat())
}

fn run_clippy(selection: &[&str]) -> Result<()> {
    run_cargo(&[&["clippy", "--locked", "--workspace"], selection, &["--", "-D", "warnings"]].concat(), &[])
}

pub(super) fn rustdoc() -> Result<()> {
    // With `--examples`, cargo selects the features of the tests.
    let targets = ["--lib", "--bin=xtask", "--bin=shop", "--examples"];
    let arguments = [&["doc", "--locked", "--workspace", "--no-deps"][..], &targets].concat();
    run_cargo(&arguments, &[("RUSTDOCFLAGS", "-D warnings")])
}

/// Fails if some selection of packages would compile a dependency with other features than the whole workspace does.
pub(super) fn features() -> Result<()> {
    let all = features_of(&["--workspace"])?;
    let shared = features_of(&["--package", TEST_FEATURES])?;
    let missing = Vec::from_iter(&all - &shared);
    ensure!(
        missing.is_empty(),
        "xtask/test-features/Cargo.toml must also enable these features, directly or indirectly:\n{}",
        missing.join("\n")
    );
    Ok(())
}

/// Returns one line for each feature of each dependency of the selected packages and of their tests.
fn features_of(selection: &[&str]) -> Result<BTreeSet<String>> {
    let arguments = ["tree", "--locked", "--prefix", "depth", "--format", "|{p}|{f}|"];
    let tree = text_of(cargo().args(arguments).args(selection))?;
    let mut lines = BTreeSet::new();
    for row in tree.lines() {
        if let [depth, package, features, _] = row.split('|').collect::<Vec<_>>()[..]
            && depth != "0"
        {
            lines.extend(features.split_terminator(',').map(|feature| format!("{package}: {feature}")));
        }
    }
    ensure!(!lines.is_empty(), "`cargo tree` lists no features; has its format changed?");
    Ok(lines)
}
