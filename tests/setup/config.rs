//! The configuration reference and the example that it contains.

use std::path::Path;

use walpost::config::environment::Environment;
use walpost::config::{self, reference};

/// An environment with no variables and no files.
struct EmptyEnvironment;

impl Environment for EmptyEnvironment {
    fn run_id(&self) -> String {
        "00000000-0000-4000-8000-000000000000".to_owned()
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }

    fn read(&self, _: &Path) -> std::io::Result<String> {
        Err(std::io::ErrorKind::NotFound.into())
    }

    fn is_readable_by_all(&self, _: &Path) -> bool {
        false
    }
}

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
fn reference_example_is_valid() {
    let page = reference::render();
    let example = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let loaded = config::parse(example, false, &EmptyEnvironment).unwrap();
    assert_eq!(loaded.warnings, []);
    assert_eq!(loaded.settings.outboxes().len(), 1);
}

#[test]
fn config_inbox_prints_the_schema_of_the_library() {
    let output = std::process::Command::new(&*crate::support::rig::WALPOST).args(["config", "inbox"]).output().unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), walpost_inbox::SCHEMA);
}
