//! The files of a release, and their checksums.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::dist::VERSION;
use crate::files::{output_of, write};

const CHECKSUMS: &str = "SHA256SUMS";

/// The platforms on which the release workflow runs `cargo xtask dist`.
const TARGETS: [&str; 3] = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu", "aarch64-apple-darwin"];
const DEBIAN_ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];

pub(super) fn manual() -> String {
    format!("walpost-{VERSION}-manual.tar.gz")
}

fn chart() -> String {
    format!("walpost-{VERSION}.tgz")
}

/// Returns the names of the packages in a directory. Each must match the checksum that `cargo xtask dist` wrote.
pub(super) fn verified(directory: &Path) -> Result<BTreeSet<String>> {
    let own_files = [chart(), manual(), CHECKSUMS.to_owned()];
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !entry.path().is_file() || name.ends_with(".sha256") || own_files.contains(&name) {
            continue;
        }
        let mut check = Command::new("sha256sum");
        check.arg("--check").arg(format!("{name}.sha256")).current_dir(directory);
        output_of(&mut check).with_context(|| format!("cannot verify {name}; remove it, or build it again"))?;
        names.insert(name);
    }
    Ok(names)
}

/// Fails unless these are exactly this version's packages for all platforms.
pub(super) fn ensure_complete(names: &BTreeSet<String>) -> Result<()> {
    let expected = expected();
    let missing: Vec<_> = expected.difference(names).collect();
    ensure!(missing.is_empty(), "these packages are missing: {missing:?}; run `cargo xtask dist` on each platform");
    let others: Vec<_> = names.difference(&expected).collect();
    ensure!(others.is_empty(), "these files are not part of {VERSION}: {others:?}; remove them");
    Ok(())
}

fn expected() -> BTreeSet<String> {
    let archives = TARGETS.map(|target| format!("walpost-{VERSION}-{target}.tar.gz"));
    let sboms = TARGETS.map(|target| format!("walpost-{VERSION}-{target}.cdx.json"));
    let debian = DEBIAN_ARCHITECTURES.map(|architecture| format!("walpost_{VERSION}_{architecture}.deb"));
    archives.into_iter().chain(sboms).chain(debian).collect()
}

/// Writes one list with the checksums of the packages, the chart and the manual.
pub(super) fn write_checksums(directory: &Path, packages: &BTreeSet<String>) -> Result<()> {
    let mut sha256sum = Command::new("sha256sum");
    sha256sum.args(packages).args([chart(), manual()]).current_dir(directory);
    write(&directory.join(CHECKSUMS), output_of(&mut sha256sum)?)
}

#[cfg(test)]
mod tests {
    use walpost_testkit::servers::Scratch;

    use super::*;

    #[test]
    fn refuses_a_missing_or_stale_package() {
        let mut names = expected();
        ensure_complete(&names).unwrap();
        names.insert("walpost_0.0.1_amd64.deb".to_owned());
        assert!(ensure_complete(&names).unwrap_err().to_string().contains("0.0.1"));
        assert!(ensure_complete(&BTreeSet::new()).unwrap_err().to_string().contains("aarch64-apple-darwin"));
    }

    #[test]
    fn refuses_a_damaged_package() {
        let scratch = Scratch::new("release").unwrap();
        let directory = scratch.path();
        write(&directory.join("a.deb"), "whole").unwrap();
        let checksum = output_of(Command::new("sha256sum").arg("a.deb").current_dir(directory)).unwrap();
        write(&directory.join("a.deb.sha256"), checksum).unwrap();
        assert_eq!(verified(directory).unwrap(), BTreeSet::from(["a.deb".to_owned()]));
        write(&directory.join("a.deb"), "cut").unwrap();
        assert!(verified(directory).unwrap_err().to_string().contains("a.deb"));
    }
}
