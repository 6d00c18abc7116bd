//! `cargo xtask sanitize`: runs the Kafka adapter's tests under AddressSanitizer, which also detects leaks. librdkafka
//! is instrumented too, because a use after free of a buffer that we lent it would happen in its code.

use std::process::Command;

use anyhow::{Result, ensure};
use walpost_testkit::servers::Need;

use crate::cargo::{host, workspace};
use crate::interrupt;
use crate::packages::install;

pub(crate) fn run(filters: &[&str]) -> Result<()> {
    ensure!(
        nightly().arg("--version").output().is_ok_and(|output| output.status.success()),
        "AddressSanitizer requires nightly Rust; run: rustup toolchain install nightly"
    );
    install(&[Need::Build])?;
    say!("==> Building and running the tests of walpost-kafka with AddressSanitizer, in target/sanitize");
    let mut cargo = nightly();
    cargo.args(["test", "--locked", "--package", "walpost-kafka", "--test", "mock"]);
    // An explicit `--target` keeps the sanitizer flags off build scripts.
    cargo.args(["--target", &host()?, "--target-dir", "target/sanitize"]);
    // An unoptimized build is much faster.
    cargo.args(["--config", "profile.dev.package.'*'.opt-level=0", "--"]).args(filters);
    cargo.env("RUSTFLAGS", "-Zsanitizer=address").env_remove("CARGO_ENCODED_RUSTFLAGS");
    // Suppressions match a leak's innermost callers, and librdkafka has no frame pointers, so use the slow unwinder.
    // It needs seven frames to reach rdkafka from the allocations of an unoptimized librdkafka.
    // The path of the suppressions is relative to the crate, where tests run.
    cargo.env("ASAN_OPTIONS", "fast_unwind_on_malloc=0:malloc_context_size=7");
    cargo.env("LSAN_OPTIONS", "suppressions=tests/leaks.supp");
    let status = interrupt::run(cargo.env("CFLAGS", "-fsanitize=address").env("LDFLAGS", "-fsanitize=address"))?;
    ensure!(status.success(), "the tests failed under AddressSanitizer: {status}");
    Ok(())
}

fn nightly() -> Command {
    let mut cargo = Command::new("rustup");
    cargo.args(["run", "nightly", "cargo"]).env_remove("RUSTC").current_dir(workspace());
    cargo
}
