//! Finds a binary's runtime requirements: its shared libraries and the minimum glibc version.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::files::text_of;

/// The libraries that every Linux system with glibc has.
const SYSTEM_LIBRARIES: &[&str] =
    &["libc.so.6", "libm.so.6", "libgcc_s.so.1", "ld-linux-x86-64.so.2", "ld-linux-aarch64.so.1"];

/// The runtime requirements of a binary.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Linkage {
    /// The names of its shared libraries, sorted.
    pub(super) libraries: Vec<String>,
    /// The newest glibc symbol version that it uses, such as `2.34`.
    pub(super) glibc: String,
}

impl Linkage {
    /// Checks that a binary with the `vendored` feature needs only system libraries, and that any other binary needs
    /// the system's OpenSSL. Otherwise the SBOM would be wrong.
    pub(super) fn check(&self, is_vendored: bool) -> Result<()> {
        let others: Vec<_> = self.libraries.iter().filter(|name| !SYSTEM_LIBRARIES.contains(&name.as_str())).collect();
        let hint = "--features must name the features that it was built with";
        if is_vendored {
            ensure!(others.is_empty(), "the binary requires libraries that some systems lack: {others:?}; {hint}");
        } else {
            ensure!(others.iter().any(|name| name.starts_with("libssl.")), "the binary contains OpenSSL; {hint}");
        }
        Ok(())
    }
}

/// Reads the requirements with `readelf`, which ships with the linker.
pub(super) fn inspect(program: &Path) -> Result<Linkage> {
    let output = Command::new("readelf").args(["-dV", "-W"]).arg(program).output().context("cannot run readelf")?;
    ensure!(output.status.success(), "readelf cannot read {}", program.display());
    parse(&String::from_utf8_lossy(&output.stdout))
}

fn parse(listing: &str) -> Result<Linkage> {
    let needed = |line: &str| {
        let named = line.contains("(NEEDED)").then(|| line.split_once('[')?.1.split_once(']'))?;
        named.map(|(name, _)| name.to_owned())
    };
    let mut libraries: Vec<String> = listing.lines().filter_map(needed).collect();
    libraries.sort();
    ensure!(!libraries.is_empty(), "readelf lists no shared libraries, but the binary should link to glibc");
    let versions = listing.split("GLIBC_").skip(1).filter_map(|rest| {
        let text: String = rest.chars().take_while(|c| c.is_ascii_digit() || *c == '.').collect();
        let numbers: Option<Vec<u32>> = text.split('.').map(|part| part.parse().ok()).collect();
        numbers.map(|numbers| (numbers, text))
    });
    let (_, glibc) = versions.max().context("readelf lists no glibc version")?;
    Ok(Linkage { libraries, glibc })
}

/// Checks that a macOS binary needs only system libraries. librdkafka's configure script can find Homebrew's.
pub(super) fn check_macos(program: &Path) -> Result<()> {
    let listing = text_of(Command::new("otool").arg("-L").arg(program))?;
    let others = libraries_outside_macos(&listing);
    ensure!(others.is_empty(), "the binary requires libraries that macOS lacks: {others:?}");
    Ok(())
}

/// Parses the output of `otool -L`, whose first line names the binary.
fn libraries_outside_macos(listing: &str) -> Vec<&str> {
    let is_system = |library: &str| library.starts_with("/usr/lib/") || library.starts_with("/System/");
    listing.lines().skip(1).map(str::trim).filter(|library| !is_system(library)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_libraries_and_newest_glibc_version() {
        let listing = "\
 0x0000000000000001 (NEEDED)             Shared library: [libm.so.6]
 0x0000000000000001 (NEEDED)             Shared library: [libc.so.6]
 0x000000000000000c (INIT)               0x1000
  004:   5 (GLIBC_2.9)    f (GLIBC_2.14)   2 (GLIBC_2.2.5)
  0x0030:   Name: GLIBC_2.34  Flags: none  Version: 3
";
        let linkage = parse(listing).unwrap();
        assert_eq!(linkage.libraries, ["libc.so.6", "libm.so.6"]);
        assert_eq!(linkage.glibc, "2.34");
    }

    #[test]
    fn linkage_must_match_the_vendored_feature() {
        for (library, is_vendored) in [("libc.so.6", true), ("libssl.so.3", false)] {
            let linkage = Linkage { libraries: vec![library.to_owned()], glibc: "2.34".to_owned() };
            assert!(linkage.check(is_vendored).is_ok() && linkage.check(!is_vendored).is_err(), "{library}");
        }
    }

    #[test]
    fn finds_homebrew_libraries() {
        let system = "target/walpost:
\t/usr/lib/libSystem.B.dylib (compatibility version 1.0.0, current version 1351.0.0)
\t/System/Library/Frameworks/Security.framework/Versions/A/Security (compatibility version 1.0.0)";
        assert!(libraries_outside_macos(system).is_empty());
        let homebrew = "/opt/homebrew/opt/lz4/lib/liblz4.1.dylib (compatibility version 1.0.0)";
        assert_eq!(libraries_outside_macos(&format!("{system}\n\t{homebrew}")), [homebrew]);
    }

    #[test]
    fn rejects_listing_without_libraries() {
        assert!(parse("There is no dynamic section in this file.").is_err());
    }
}
