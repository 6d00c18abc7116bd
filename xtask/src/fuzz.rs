//! `cargo xtask fuzz`: runs libFuzzer on the parsers of external input. Each file in `fuzz/fuzz_targets` is one target,
//! and `fuzz/corpus` holds the checked-in inputs.
//!
//! The targets use LLVM's coverage instrumentation, which stable Rust can enable, so neither cargo-fuzz nor a nightly
//! toolchain is required. AddressSanitizer would require nightly and find little, because the fuzzed code has no
//! `unsafe`. Inputs that reach new code go to `target/fuzz/corpus`, and failing inputs to `target/fuzz/artifacts`. Turn
//! each failing input into a unit test.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};

use crate::cargo::{cargo, host, workspace};
use crate::interrupt;

/// The rustc flags that enable edge counters and comparison tracing for libFuzzer.
const COVERAGE: &str = "--cfg fuzzing -Ccodegen-units=1 -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
                        -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
                        -Cllvm-args=-sanitizer-coverage-trace-compares";
/// The limits for one input: time in seconds, and memory in MiB.
const LIMITS: [&str; 2] = ["-timeout=10", "-rss_limit_mb=2048"];

/// Runs each selected target for `seconds`, or every target if none is selected. Stops at the first failing input.
pub(crate) fn run(selected: &[String], seconds: u32) -> Result<()> {
    let known = targets()?;
    if let Some(unknown) = selected.iter().find(|target| !known.contains(target)) {
        bail!("unknown fuzz target `{unknown}`; choose from {}", known.join(", "));
    }
    let programs = build()?;
    for target in if selected.is_empty() { &known[..] } else { selected } {
        say!("==> {target}, {seconds} s");
        let artifacts = workspace().join("target/fuzz/artifacts").join(target);
        let found = workspace().join("target/fuzz/corpus").join(target);
        for directory in [&artifacts, &found] {
            std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
        }
        let mut command = Command::new(programs.join(target));
        command.arg(found).arg(workspace().join("fuzz/corpus").join(target)).args(LIMITS);
        command.arg(format!("-max_total_time={seconds}"));
        command.arg(format!("-artifact_prefix={}/", artifacts.display()));
        let status = interrupt::run(&mut command)?;
        ensure!(status.success(), "{target} failed: {status}; the failing input is in {}", artifacts.display());
    }
    Ok(())
}

/// Returns the names of the targets, sorted.
fn targets() -> Result<Vec<String>> {
    let directory = workspace().join("fuzz/fuzz_targets");
    let entries = std::fs::read_dir(&directory).with_context(|| format!("cannot read {}", directory.display()))?;
    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry?.path().file_stem().map(|name| name.to_string_lossy().into_owned()));
    }
    names.sort();
    Ok(names)
}

/// Builds the targets and returns their directory. An explicit `--target` keeps the coverage flags off build scripts,
/// which do not link libFuzzer.
fn build() -> Result<PathBuf> {
    let host = host()?;
    let directory = workspace().join("target/fuzz");
    let mut cargo = cargo();
    cargo.args(["build", "--release", "--manifest-path", "fuzz/Cargo.toml", "--target", &host, "--target-dir"]);
    let status =
        interrupt::run(cargo.arg(&directory).env("RUSTFLAGS", COVERAGE).env_remove("CARGO_ENCODED_RUSTFLAGS"))?;
    ensure!(status.success(), "cannot build the fuzz targets: {status}");
    Ok(directory.join(host).join("release"))
}

#[cfg(test)]
mod tests {
    use super::targets;
    use crate::cargo::workspace;

    #[test]
    fn every_target_has_a_binary_and_a_corpus() {
        let manifest = std::fs::read_to_string(workspace().join("fuzz/Cargo.toml")).unwrap();
        let targets = targets().unwrap();
        assert!(!targets.is_empty());
        for target in targets {
            assert!(manifest.contains(&format!("path = \"fuzz_targets/{target}.rs\"")), "{target}");
            let corpus = workspace().join("fuzz/corpus").join(&target);
            assert!(std::fs::read_dir(corpus).unwrap().count() > 0, "{target}");
        }
    }
}
