//! `cargo xtask dist`: builds the release archive, the Debian package and the SBOM, and smoke-tests them.
//!
//! OpenSSL, zlib, zstd, LZ4 and librdkafka are linked statically. The C library is linked dynamically, because a static
//! glibc cannot resolve names through NSS and a musl toolchain may be unavailable. The command prints the minimum glibc
//! version.
//!
//! On macOS, it builds only the archive and the SBOM, and needs GNU's tar and coreutils first on the `PATH`. The test kit
//! cannot install servers there, so the only tests are that the binary runs, and needs no library from Homebrew.
//!
//! Packing the same binary at the same commit yields byte-identical files. The smoke tests run the unpacked binary
//! against real servers, so they test exactly the file that ships.

pub(crate) mod archive;
mod components;
mod debian;
mod linkage;
mod notices;
mod sbom;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::servers::{Need, Scratch, is_root};

use crate::cargo::{cargo, host, run_cargo, workspace};
use crate::files::{self, output_of, text_of};
use crate::packages::install;
use crate::{interrupt, test};

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

const IS_LINUX: bool = cfg!(target_os = "linux");

/// The cargo features of a release build.
const FEATURES: &str = "vendored,all-destinations,msk-iam,library-tls";

/// A test that publishes events from PostgreSQL to Kafka. It must tolerate the warnings that a new broker causes.
const DELIVERY: &str = "rows_committed_before_the_relay_starts_arrive";

/// The smoke tests: TLS and SASL connections, every compression codec, delivery, completions, man pages and the
/// archive's contents. They fail if a library was not linked in.
const SMOKE: &[&str] = &[
    "events_arrive_by_sasl_over_tls",
    "oidc_tokens_are_renewed",
    "events_arrive_by_every_codec",
    "every_sslmode",
    DELIVERY,
    "completions_and_manual_pages",
    "packages::archive::",
];

/// The smoke tests that run in a container.
const SMOKE_AS_ROOT: &[&str] = &["packages::debian::", "packages::image::image_"];

/// The options of `cargo xtask dist`. The doc comments on the fields are their help text.
#[derive(Debug, PartialEq, Eq, clap::Args)]
pub(crate) struct Options {
    /// Do not test the packages against real servers
    #[arg(long)]
    no_smoke: bool,
    /// Package this binary instead of building one; --features must name the features that it was built with
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// The binary's cargo features, which determine the SBOM and the licence notices
    #[arg(long, value_name = "A,B", default_value = FEATURES)]
    features: String,
    /// Output directory [default: target/dist]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Also install the last commit with `cargo install --locked --git`, and relay events with that binary
    #[arg(long, value_name = "PROFILE", num_args = 0..=1, default_missing_value = "release")]
    cargo_install: Option<String>,
}

impl Options {
    fn needs(&self) -> Result<Vec<Need>> {
        let mut needs = vec![Need::Packaging, Need::Git];
        if self.binary.is_none() {
            needs.extend([Need::Build, Need::Vendored]);
        }
        if !self.no_smoke || self.cargo_install.is_some() {
            needs.extend([Need::Build, Need::Postgres, Need::Kafka, Need::Procps]);
        }
        if !self.no_smoke && is_root()? {
            needs.extend([Need::Buildah, Need::Debootstrap]);
        }
        Ok(needs)
    }
}

/// Builds the packages and runs the requested tests.
pub(crate) fn run(options: &Options) -> Result<()> {
    if IS_LINUX {
        install(&options.needs()?)?;
    }
    let program = match &options.binary {
        Some(program) => std::path::absolute(program)?,
        None => build(&options.features)?,
    };
    check_binary(&program, &options.features)?;
    let directory = std::path::absolute(options.out.clone().unwrap_or_else(|| workspace().join("target/dist")))?;
    let name = format!("walpost-{VERSION}-{}", host()?);
    let archive = pack(&program, &options.features, &directory, &name)?;
    if IS_LINUX && !options.no_smoke {
        smoke_test(&archive, &directory, &name)?;
    }
    options.cargo_install.as_deref().map_or(Ok(()), test_cargo_install)
}

/// Prints the NOTICES file of a release build, which the Dockerfile puts into the image.
pub(crate) fn print_notices() -> Result<()> {
    let notices = notices::render(&components::linked(FEATURES)?)?;
    std::io::stdout().write_all(notices.as_bytes()).context("cannot print the notices")
}

fn build(features: &str) -> Result<PathBuf> {
    step(&format!("Building walpost for release, with the features {features:?}"));
    // Use a separate target directory, because vendored OpenSSL rebuilds every crate that depends on it.
    let target = workspace().join("target/vendored");
    let arguments = ["build", "--locked", "--profile", "dist", "--package", "walpost", "--features", features];
    run_cargo(&arguments, &[("CARGO_TARGET_DIR", &target.display().to_string())])?;
    Ok(target.join("dist/walpost"))
}

/// Checks that the binary has the version and the linkage that the packages will claim.
fn check_binary(program: &Path, features: &str) -> Result<()> {
    let version = text_of(Command::new(program).arg("--version"))?;
    ensure!(version == format!("walpost {VERSION}"), "{} is {version:?}, not walpost {VERSION}", program.display());
    let is_vendored = features.split([',', ' ']).any(|feature| feature == "vendored");
    if !IS_LINUX {
        return if is_vendored { linkage::check_macos(program) } else { Ok(()) };
    }
    let linked = linkage::inspect(program)?;
    linked.check(is_vendored)?;
    step(&format!("The binary requires {} and glibc {} or newer", linked.libraries.join(", "), linked.glibc));
    Ok(())
}

/// Writes each artifact and its checksum file to `directory`, and returns the path of the archive.
fn pack(program: &Path, features: &str, directory: &Path, name: &str) -> Result<PathBuf> {
    let components = components::linked(features)?;
    let scratch = Scratch::new("dist")?;
    let staged = scratch.path().join(name);
    archive::stage(program, &components, &staged)?;
    let sbom = directory.join(format!("{name}.cdx.json"));
    files::copy(&staged.join(archive::SBOM), &sbom)?;
    let archive = directory.join(format!("{name}.tar.gz"));
    archive::pack(scratch.path(), name, &archive)?;
    let package = IS_LINUX.then(|| debian::build(&staged, directory)).transpose()?;
    for artifact in [&archive, &sbom].into_iter().chain(&package) {
        let file = artifact.file_name().context("an artifact has no file name")?;
        let line = output_of(Command::new("sha256sum").arg(file).current_dir(directory))?;
        files::write(&artifact.with_added_extension("sha256"), &line)?;
        let shown = artifact.strip_prefix(workspace()).unwrap_or(artifact).display();
        step(&format!("Wrote {shown} ({} bytes) and its checksum", artifact.metadata()?.len()));
    }
    Ok(archive)
}

/// Unpacks the archive and runs the smoke tests on its binary and on the packages in `directory`.
fn smoke_test(archive: &Path, directory: &Path, name: &str) -> Result<()> {
    step("Testing the packages against real servers");
    let scratch = Scratch::new("dist")?;
    output_of(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(scratch.path()))?;
    let as_root = if is_root()? { SMOKE_AS_ROOT } else { &[] };
    test::on_program(&scratch.path().join(name).join("walpost"), Some(directory), &[SMOKE, as_root].concat())?;
    if as_root.is_empty() {
        step("The Debian package and the image were NOT tested, because buildah needs root");
    }
    Ok(())
}

/// Installs the last commit from a file URL into a temporary directory, and relays events with that binary.
fn test_cargo_install(profile: &str) -> Result<()> {
    step("Installing the last commit with `cargo install --locked --git`");
    let root = Scratch::new("install")?;
    let url = format!("file://{}", workspace().display());
    let mut command = cargo();
    command.args(["install", "--locked", "--git", &url, "walpost", "--profile", profile]);
    command.arg("--root").arg(root.path()).arg("--target-dir").arg(workspace().join("target/install"));
    let status = interrupt::run(command.current_dir(root.path()))?;
    ensure!(status.success(), "`cargo install --locked --git {url} walpost` failed: {status}");
    test::on_program(&root.path().join("bin/walpost"), None, &[DELIVERY])
}

fn step(text: &str) {
    say!("==> {text}");
}
