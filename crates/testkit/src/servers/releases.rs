//! Builds earlier releases of walpost from the Git history, and caches their binaries.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::cache::{lock, services_folder};
use super::process::run;
use super::{Error, Result, Scratch};

/// Returns the binary of a commit, with the default destinations.
///
/// # Errors
///
/// Fails if the clone lacks the commit, or if the build fails.
pub fn released_binary(commit: &str) -> Result<PathBuf> {
    let name = format!("walpost-{commit}");
    let binary = services_folder().join(&name);
    let _lock = lock(&name)?;
    if binary.is_file() {
        return Ok(binary);
    }
    eprintln!("building walpost {commit} into {}", binary.display());
    let source = Scratch::new("release")?;
    export_commit(commit, source.path())?;
    let built = build(source.path())?;
    let partial = binary.with_extension("partial");
    fs::copy(built, &partial).map_err(Error::io(format_args!("write {}", partial.display())))?;
    fs::rename(&partial, &binary).map_err(Error::io(format_args!("rename {}", partial.display())))?;
    Ok(binary)
}

/// Writes the files of a commit into an existing directory.
fn export_commit(commit: &str, directory: &Path) -> Result<()> {
    let archive = directory.join("source.tar");
    let mut git = Command::new("git");
    git.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."));
    git.args(["archive", commit, "--output"]).arg(&archive);
    run(git, &format!("git archive {commit}, which needs the whole history,"))?;
    let mut tar = Command::new("tar");
    tar.current_dir(directory).arg("-xf").arg(&archive);
    run(tar, "tar of the release's source").map(drop)
}

fn build(source: &Path) -> Result<PathBuf> {
    let mut cargo = Command::new("cargo");
    cargo.current_dir(source).args(["build", "--quiet", "--locked", "--target-dir", "target"]);
    cargo.args(["--package", "walpost"]);
    cargo.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_DEBUG", "false").env_remove("RUSTC_BOOTSTRAP");
    run(cargo, "cargo build of an earlier release")?;
    Ok(source.join("target/debug/walpost"))
}
