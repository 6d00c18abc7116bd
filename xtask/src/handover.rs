//! `cargo xtask handover`: tests the migration from a real Debezium to walpost under load.
//!
//! A binary of the test kit does the work.

use anyhow::{Context as _, Result, bail};
use walpost_testkit::servers::Need;

use crate::cargo::run_cargo;
use crate::packages::install;

pub(crate) fn run(options: &[&str]) -> Result<()> {
    if !matches!(options, [] | ["--by-hand"]) {
        bail!("`cargo xtask handover` accepts only --by-hand");
    }
    install(&[Need::Build, Need::Postgres, Need::Kafka, Need::Debezium])?;
    run_cargo(&["build", "--locked", "--package", "walpost"], &[])?;
    // Cargo puts all binaries of a profile in one directory.
    let xtask = std::env::current_exe().context("cannot locate the xtask binary")?;
    let walpost = xtask.with_file_name("walpost").display().to_string();
    let program = ["run", "--locked", "--package", "walpost-testkit", "--features", "clients"];
    run_cargo(&[&program[..], &["--bin", "handover", "--", &walpost], options].concat(), &[])
}
