//! File operations and commands whose errors name the path or the program.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::cargo::workspace;
use crate::interrupt;

/// Runs a command and returns its standard output. Fails if the command does.
pub(crate) fn output_of(command: &mut Command) -> Result<Vec<u8>> {
    interrupt::check()?;
    let name = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("cannot run {name}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{name} failed ({}): {}", output.status, stderr.trim());
    Ok(output.stdout)
}

/// Like [`output_of`], but returns trimmed text.
pub(crate) fn text_of(command: &mut Command) -> Result<String> {
    Ok(String::from_utf8_lossy(&output_of(command)?).trim().to_owned())
}

pub(crate) fn read(path: &Path) -> Result<String> {
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Writes a file, and creates its directory if needed.
pub(crate) fn write(path: &Path, bytes: impl AsRef<[u8]>) -> Result<()> {
    create_parent(path)?;
    fs::write(path, bytes).with_context(|| format!("cannot write {}", path.display()))
}

/// Copies a file or a directory tree, and creates the destination's directory if needed.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    create_parent(to)?;
    output_of(Command::new("cp").args(["--recursive", "--no-target-directory"]).arg(from).arg(to)).map(drop)
}

/// Copies a file or a directory of the workspace, without what Git does not track, such as `.env` or `node_modules`.
pub(crate) fn copy_tracked(path: &str, to: &Path) -> Result<()> {
    let from = workspace().join(path);
    if from.is_file() || !workspace().join(".git").exists() {
        return copy(&from, to);
    }
    let listing = text_of(Command::new("git").args(["ls-files", "-z"]).current_dir(&from))?;
    listing.split_terminator('\0').try_for_each(|file| copy(&from.join(file), &to.join(file)))
}

pub(crate) fn create_parent(path: &Path) -> Result<()> {
    let parent = path.parent().with_context(|| format!("{} has no parent directory", path.display()))?;
    fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))
}
