//! Checks the dependency rules in `deny.toml` with cargo-deny: licences, sources, and which crate may use which.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::servers::services_folder;

use crate::cargo::{run_cargo, workspace};

const VERSION: &str = "0.19.0";

/// Runs cargo-deny, and installs it into the services directory first if necessary.
pub(crate) fn run() -> Result<()> {
    let root = services_folder().join(format!("cargo-deny-{VERSION}"));
    let program = root.join("bin/cargo-deny");
    if !program.exists() {
        install(&root.display().to_string())?;
    }
    let arguments = ["--locked", "--workspace", "check", "bans", "licenses", "sources", "--hide-inclusion-graph"];
    let status = Command::new(&program).args(arguments).current_dir(workspace()).status();
    ensure!(status.context("cannot run cargo-deny")?.success(), "the dependencies break a rule in deny.toml");
    Ok(())
}

/// Prefers conda-forge's binary, because building cargo-deny takes several minutes.
fn install(root: &str) -> Result<()> {
    let package = format!("cargo-deny={VERSION}");
    let conda =
        Command::new("micromamba").args(["create", "-q", "-y", "-p", root, "-c", "conda-forge", &package]).status();
    if conda.is_ok_and(|status| status.success()) {
        return Ok(());
    }
    run_cargo(&["install", "--locked", "--root", root, "--version", VERSION, "cargo-deny"], &[])
}

#[cfg(test)]
mod tests {
    use crate::cargo::cargo;

    /// Returns the names of the packages that are linked into a package, directly or indirectly.
    fn dependencies_of(package: &str) -> Vec<String> {
        let arguments = ["tree", "--locked", "--edges", "normal", "--prefix", "none", "--package", package];
        let features = if package == "walpost-inbox" { &["--all-features"][..] } else { &[] };
        let output = cargo().args(arguments).args(features).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let tree = String::from_utf8(output.stdout).unwrap();
        tree.lines().skip(1).filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
    }

    #[test]
    fn dependencies_point_one_way_and_core_does_no_io() {
        let workspace = |package: &str| {
            let mut names = dependencies_of(package);
            names.retain(|name| name.starts_with("walpost"));
            names.sort();
            names.dedup();
            names
        };
        let destinations = ["aws", "nats", "rabbitmq", "redis", "webhook"];
        let libraries = ["core", "events", "google", "http", "import", "kafka", "postgres", "pubsub", "shell", "sink"];
        let mut all: Vec<_> = libraries.iter().chain(&destinations).map(|name| format!("walpost-{name}")).collect();
        all.sort();
        assert_eq!(workspace("walpost"), all);
        assert_eq!(workspace("walpost-events"), ["walpost-core"]);
        assert_eq!(workspace("walpost-kafka"), ["walpost-core", "walpost-google", "walpost-http", "walpost-shell"]);
        assert_eq!(workspace("walpost-google"), ["walpost-core", "walpost-http", "walpost-shell"]);
        assert_eq!(
            workspace("walpost-pubsub"),
            ["walpost-core", "walpost-google", "walpost-http", "walpost-shell", "walpost-sink"]
        );
        assert!(!dependencies_of("walpost").iter().any(|name| name.starts_with("google-") || name == "reqwest"));
        assert_eq!(workspace("walpost-postgres"), ["walpost-core", "walpost-shell"]);
        assert_eq!(workspace("walpost-sink"), ["walpost-core", "walpost-http", "walpost-shell"]);
        assert_eq!(workspace("walpost-import"), ["walpost-core", "walpost-http", "walpost-shell", "walpost-sink"]);
        for name in destinations {
            assert_eq!(
                workspace(&format!("walpost-{name}")),
                ["walpost-core", "walpost-http", "walpost-shell", "walpost-sink"]
            );
        }
        assert_eq!(workspace("walpost-http"), ["walpost-core", "walpost-shell"]);
        assert!(workspace("walpost-shell").is_empty());
        assert!(workspace("walpost-core").is_empty());
        assert!(workspace("walpost-inbox").is_empty());
        assert!(!dependencies_of("walpost-inbox").iter().any(|name| name.contains("kafka")));
        assert!(!dependencies_of("walpost-events").iter().any(|name| name == "tokio" || name == "reqwest"));
        let core = dependencies_of("walpost-core");
        for io in ["async-std", "chrono", "log", "mio", "rustls", "smol", "socket2", "time", "tokio", "tracing"] {
            assert!(!core.iter().any(|name| name == io), "walpost-core depends on {io}");
        }
    }
}
