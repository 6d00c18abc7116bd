//! The release archive, the Debian package, the container image and the systemd unit work outside the checkout.
//!
//! The tests package the binary under test, unless `WALPOST_DIST` names the output directory of `cargo xtask dist`.
//!
//! These tests do not check the SBOM against the CycloneDX schema, the relay under a running systemd and its sandbox,
//! the official base images, the Rust build in the `Dockerfile`, or running as PID 1.
//!
//! The containers need root and Debian's package mirror. buildah runs them in a chroot, and pulls no image: a minimal
//! Debian 12 from debootstrap stands in for both base images.

mod archive;
mod bench;
mod config_schema;
mod debian;
mod deploy;
mod image;
mod status_page;
mod unit;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use walpost_testkit::checker::Repeats;
use walpost_testkit::servers::Scratch;

use crate::support::manual::root;
use crate::support::rig::{Rig, WALPOST};

/// Where the unit and the image expect the configuration.
const CONFIG: &str = "/etc/walpost/walpost.toml";

/// Runs a command, asserts that it succeeds, and returns its output.
#[track_caller]
fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert!(output.status.success(), "{command:?} failed ({}):\n{stdout}\n{stderr}", output.status);
    stdout
}

/// Returns the command `cargo xtask`.
fn xtask() -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    // Build scripts watch the variables that cargo sets for a test, so passing them on would cause rebuilds.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            cargo.env_remove(name);
        }
    }
    cargo.arg("xtask").env_remove("RUSTC_BOOTSTRAP").current_dir(root());
    cargo
}

/// Packages the binary under test.
fn dist() -> Scratch {
    let directory = Scratch::new("packages").unwrap();
    output_of(xtask().args(["dist", "--no-smoke", "--features=", "--binary", &WALPOST, "--out"]).arg(directory.path()));
    directory
}

/// Returns the artifact of this version whose name ends with `suffix`, after verifying its checksum file.
fn artifact(suffix: &str) -> PathBuf {
    static BUILT: LazyLock<Scratch> = LazyLock::new(dist);
    let directory = std::env::var_os("WALPOST_DIST").map_or_else(|| BUILT.path().to_owned(), PathBuf::from);
    let mut names = fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let name = names.find(|name| name.replace('~', "-").contains(env!("CARGO_PKG_VERSION")) && name.ends_with(suffix));
    let name = name.unwrap_or_else(|| panic!("{} has no {suffix} file", directory.display()));
    let verified = output_of(Command::new("sha256sum").args(["-c", &format!("{name}.sha256")]).current_dir(&directory));
    assert!(verified.starts_with(&name), "{verified}");
    directory.join(name)
}

/// Asserts that an installed walpost publishes committed rows to Kafka. `run` gets the configuration file and the
/// arguments to append to `walpost run`, which make the relay exit after the last row.
fn assert_relays(label: &str, run: impl FnOnce(&Path, &[&str])) {
    let rig = Rig::ready(label, &["public.outbox"]);
    rig.insert("key", 0, 3);
    run(&rig.walpost.folder().join("walpost.toml"), &["--until", &rig.value("SELECT pg_current_wal_lsn()")]);
    rig.assert_delivered(Repeats::Forbidden);
}

/// Asserts that a binary has no symbol table and no debug information.
#[track_caller]
fn assert_stripped(binary: &Path) {
    let sections = output_of(Command::new("readelf").arg("-SW").arg(binary));
    assert!(sections.contains(".text") && !sections.contains(".symtab") && !sections.contains(".debug_info"));
}

/// Returns the value of a setting in a systemd unit.
#[track_caller]
fn setting<'a>(unit: &'a str, key: &str) -> &'a str {
    let value = unit.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    value.unwrap_or_else(|| panic!("the unit has no {key}"))
}
