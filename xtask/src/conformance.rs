//! `cargo xtask conformance`: records the output of a real Debezium.
//!
//! A binary of the test kit does the work. It is compiled on demand, because xtask itself must build on a fresh machine
//! without the PostgreSQL and Kafka clients.

use std::path::Path;

use anyhow::{Context as _, Result};
use walpost_testkit::servers::Need;

use crate::cargo::run_cargo;
use crate::packages::install;

/// Runs every case in the file `cases` and writes the results to `out`.
pub(crate) fn record(cases: &str, out: &str) -> Result<()> {
    install(&[Need::Build, Need::Postgres, Need::Kafka, Need::Debezium])?;
    let (cases, out) = (absolute(cases)?, absolute(out)?);
    let program = ["run", "--locked", "--package", "walpost-testkit", "--features", "clients"];
    run_cargo(&[&program[..], &["--bin", "conformance", "--", "record", &cases, &out]].concat(), &[])
}

/// Makes a path absolute, because xtask runs cargo in the workspace root instead of the caller's directory.
fn absolute(path: &str) -> Result<String> {
    let absolute = std::path::absolute(Path::new(path)).with_context(|| format!("cannot resolve the path {path}"))?;
    Ok(absolute.display().to_string())
}
