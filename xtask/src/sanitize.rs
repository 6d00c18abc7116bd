//! `cargo xtask sanitize`: the tests of the Kafka edge under AddressSanitizer, which also looks for leaks. librdkafka is built with it too, for
//! it is there that memory would be read which we have lent and freed.

use std::process::Command;

use anyhow::{Result, ensure};
use walpost_testkit::servers::{Need, install};

use crate::interrupt;
use crate::steps::{host, workspace};

pub(crate) fn run(filters: &[&str]) -> Result<()> {
    ensure!(
        nightly().arg("--version").output().is_ok_and(|output| output.status.success()),
        "only a nightly Rust has AddressSanitizer; run: rustup toolchain install nightly"
    );
    install(&[Need::Build])?;
    say!("==> Building and running the tests of walpost-kafka with AddressSanitizer, in target/sanitize");
    let mut cargo = nightly();
    cargo.args(["test", "--locked", "--package", "walpost-kafka", "--test", "mock"]);
    // With a target that is named, build scripts go without.
    cargo.args(["--target", &host()?, "--target-dir", "target/sanitize"]);
    // Unoptimised it is built in a fraction of the time.
    cargo.args(["--config", "profile.dev.package.'*'.opt-level=0", "--"]).args(filters);
    cargo.env("RUSTFLAGS", "-Zsanitizer=address").env_remove("CARGO_ENCODED_RUSTFLAGS");
    // A leak is known by its last callers, which librdkafka keeps no frame pointers to. Tests run in the folder of their crate.
    cargo.env("ASAN_OPTIONS", "fast_unwind_on_malloc=0:malloc_context_size=6");
    cargo.env("LSAN_OPTIONS", "suppressions=tests/leaks.supp");
    let status = interrupt::run(cargo.env("CFLAGS", "-fsanitize=address").env("LDFLAGS", "-fsanitize=address"))?;
    ensure!(status.success(), "the tests under AddressSanitizer: {status}");
    Ok(())
}

fn nightly() -> Command {
    let mut cargo = Command::new("rustup");
    cargo.args(["run", "nightly", "cargo"]).env_remove("RUSTC").current_dir(workspace());
    cargo
}
