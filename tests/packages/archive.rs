//! The release archive and the SBOM.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use walpost_testkit::servers::Scratch;

use super::{artifact, assert_relays, assert_stripped, output_of};
use crate::support::manual::read;
use crate::support::rig::LIMIT;

/// Asserts that every relative link in the Markdown pages below `directory` leads to a file.
fn assert_links_resolve(directory: &Path) {
    let pages = output_of(Command::new("find").arg(directory).args(["-name", "*.md"]));
    assert!(pages.lines().count() > 10, "{pages}");
    for page in pages.lines() {
        let text = read(page);
        let targets = text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
        for target in targets.filter(|target| !target.is_empty() && !target.contains("://")) {
            assert!(Path::new(page).with_file_name(target).exists(), "{page} links to {target}, which is not packed");
        }
    }
}

#[test]
#[ignore = "slow: builds the packages"]
fn archive_is_complete_and_relays_events() {
    let scratch = Scratch::new("archive").unwrap();
    let directory = scratch.path();
    output_of(
        Command::new("tar").args(["--strip-components=1", "-xf"]).arg(artifact(".tar.gz")).current_dir(directory),
    );
    for file in
        ["man/walpost-run.1", "completions/_walpost", "migrations/0002_outbox.sql", "inbox.sql", "sbom.cdx.json"]
    {
        assert!(directory.join(file).is_file(), "{file}");
    }
    assert_links_resolve(directory);
    assert!(read(directory.join("NOTICES")).contains("\nlibrdkafka 2."));
    assert_stripped(&directory.join("walpost"));
    assert_relays("archive", |config, until| {
        let mut relay = Command::new("timeout");
        relay.args([&LIMIT.as_secs().to_string(), "./walpost", "run", "-c"]).arg(config).args(until);
        output_of(relay.env_clear().current_dir(directory));
    });
}

#[test]
#[ignore = "slow: builds the packages"]
fn sbom_lists_linked_crates_and_bundled_libraries() {
    let sbom: Value = serde_json::from_slice(&fs::read(artifact(".cdx.json")).unwrap()).unwrap();
    assert_eq!(sbom["bomFormat"], "CycloneDX");
    let components = sbom["components"].as_array().unwrap();
    let find = |name: &str| components.iter().find(|component| component["name"] == name);
    for name in ["walpost-core", "tokio", "rdkafka-sys", "librdkafka", "zlib"] {
        assert!(find(name).is_some_and(|component| component["licenses"][0]["expression"].is_string()), "{name}");
    }
    // Dependencies of tests, build scripts, macros, other workspace members and other platforms.
    for name in ["walpost-testkit", "criterion", "cc", "serde_derive", "syn", "sqlx", "windows-sys"] {
        assert!(find(name).is_none(), "{name} is not linked");
    }
    let hash = find("tokio").unwrap()["hashes"][0]["content"].as_str().unwrap();
    assert!(hash.len() == 64 && read("Cargo.lock").contains(hash), "{hash}");

    let graph = sbom["dependencies"].as_array().unwrap().iter();
    let used: BTreeSet<_> = graph.flat_map(|node| node["dependsOn"].as_array().unwrap()).map(Value::as_str).collect();
    assert_eq!(used, components.iter().map(|component| component["bom-ref"].as_str()).collect());
}
