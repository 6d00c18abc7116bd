//! The configuration reference, and the inbox's schema.

use std::path::Path;

use walpost::config::reference;

#[test]
fn reference_page_is_current() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/configuration.md");
    let committed = std::fs::read_to_string(&page).unwrap();
    let stale = committed.lines().zip(reference::render().lines()).position(|(old, new)| old != new);
    assert!(
        committed == reference::render(),
        "docs/configuration.md is stale from line {:?}; run: cargo run -- config reference > docs/configuration.md",
        stale.map(|line| line + 1)
    );
}

#[test]
fn config_inbox_prints_the_schema_of_the_library() {
    let output = std::process::Command::new(&*crate::support::rig::WALPOST).args(["config", "inbox"]).output().unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), walpost_inbox::SCHEMA);
}
