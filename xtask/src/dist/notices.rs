//! Builds the NOTICES file: each third-party crate with its licence and the licence texts that it ships.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::steps::cargo;

/// Returns the notices of all third-party crates.
pub(super) fn collect() -> Result<String> {
    let mut text = String::from("walpost includes the following third-party software, each under the licence shown.\n");
    let metadata = metadata()?;
    let packages = metadata["packages"].as_array().context("cargo metadata lists no packages")?;
    let mut third_party: Vec<&Value> = packages.iter().filter(|package| !package["source"].is_null()).collect();
    third_party.sort_by_key(|package| (package["name"].as_str(), package["version"].as_str()));
    ensure!(!third_party.is_empty(), "cargo metadata lists no third-party packages");
    for package in third_party {
        write_package(&mut text, package)?;
    }
    Ok(text)
}

/// Returns the output of `cargo metadata` with the features of a release build.
fn metadata() -> Result<Value> {
    let mut command = cargo();
    command.args(["metadata", "--locked", "--format-version=1", "--features", super::FEATURES]);
    let output = command.output().context("cannot run cargo metadata")?;
    ensure!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr).trim());
    serde_json::from_slice(&output.stdout).context("cannot parse the output of cargo metadata")
}

fn write_package(text: &mut String, package: &Value) -> Result<()> {
    let field = |key: &str| package[key].as_str();
    let name = field("name").context("a package has no name")?;
    let licence = field("license").unwrap_or("see below");
    writeln!(text, "\n{}\n{name} {}: {licence}", "-".repeat(78), field("version").unwrap_or_default())?;
    if let Some(repository) = field("repository") {
        writeln!(text, "{repository}")?;
    }
    let manifest = Path::new(field("manifest_path").context("a package has no manifest path")?);
    let directory = manifest.parent().context("a manifest has no parent directory")?;
    let mut files: Vec<_> = fs::read_dir(directory).with_context(|| format!("cannot read {name}"))?.flatten().collect();
    files.sort_by_key(fs::DirEntry::file_name);
    for file in files.iter().filter(|file| is_notice(&file.file_name().to_string_lossy())) {
        // Skip directories and broken links that have a notice's name.
        if let Ok(notice) = fs::read_to_string(file.path()) {
            writeln!(text, "\n{}", notice.trim_end())?;
        }
    }
    Ok(())
}

fn is_notice(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE", "UNLICENSE"].iter().any(|start| name.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_notice_files_by_name() {
        for name in ["LICENSE", "LICENSE-MIT", "license-apache.txt", "COPYING", "NOTICE.md", "Copyright"] {
            assert!(is_notice(name), "{name}");
        }
        for name in ["README.md", "Cargo.toml", "src", "MY-LICENSE"] {
            assert!(!is_notice(name), "{name}");
        }
    }
}
