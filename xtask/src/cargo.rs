//! Runs cargo, and finds its directories.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, bail};

use crate::interrupt;

/// The package that gives the dependencies the same features, whichever other packages are selected.
pub(crate) const TEST_FEATURES: &str = "test-features";

/// Returns a command for the cargo that launched xtask, to run in the workspace root.
pub(crate) fn cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(workspace());
    // `cargo run` sets these variables for xtask. Build scripts watch them, so passing them on would make our builds
    // and a plain `cargo build` invalidate each other.
    let is_package_variable = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_package_variable)) {
        cargo.env_remove(name);
    }
    cargo
}

/// Returns the host's target triple.
pub(crate) fn host() -> Result<String> {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let output = Command::new(&rustc).arg("-vV").output().context("cannot run rustc")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let host = text.lines().find_map(|line| line.strip_prefix("host: "));
    host.map(str::to_owned).context("`rustc -vV` printed no host triple")
}

/// Runs cargo, and fails if it does.
pub(crate) fn run_cargo(arguments: &[&str], environment: &[(&str, &str)]) -> Result<()> {
    let status = interrupt::run(cargo().args(arguments).envs(environment.iter().copied()))?;
    if status.success() { Ok(()) } else { bail!("`cargo {}` failed: {status}", arguments.join(" ")) }
}

/// Returns cargo's target directory, which holds xtask itself.
pub(crate) fn target_directory() -> Result<PathBuf> {
    let xtask = std::env::current_exe().context("cannot locate the xtask binary")?;
    let directory = xtask.ancestors().nth(2).context("cannot locate cargo's target directory")?;
    Ok(directory.to_owned())
}

/// Returns the workspace root.
pub(crate) fn workspace() -> PathBuf {
    let manifest = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().map(PathBuf::from).unwrap_or(manifest)
}
