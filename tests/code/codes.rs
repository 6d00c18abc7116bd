//! The table of codes lists exactly those in the source, and every log event has one.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use walpost_core::codes;

use crate::support::rig::WALPOST;
use crate::support::sources::{documented, sources};

pub(super) const PRODUCT: &[&str] = &[
    "crates/core/src",
    "crates/events/src",
    "crates/http/src",
    "crates/shell/src",
    "crates/postgres/src",
    "crates/kafka/src",
    "crates/sink/src",
    "crates/import/src",
    "crates/rabbitmq/src",
    "crates/nats/src",
    "crates/redis/src",
    "crates/aws/src",
    "crates/google/src",
    "crates/pubsub/src",
    "crates/webhook/src",
    "crates/walpost",
    "crates/inbox",
];

/// The lowercase words that stand between `before` and `after`.
pub(super) fn words_between<'a>(text: &'a str, before: &'a str, after: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(before).skip(1).filter_map(move |rest| {
        let (word, rest) = rest.split_at(rest.find(|c: char| !c.is_ascii_lowercase() && c != '_')?);
        (!word.is_empty() && rest.starts_with(after)).then_some(word)
    })
}

#[test]
fn every_code_in_the_source_is_documented() {
    let documented = documented();
    for (path, text) in sources(PRODUCT) {
        let forms = [("\"[", "] "), ("'[", "] "), ("code = \"", "\"")];
        for code in forms.into_iter().flat_map(|(before, after)| words_between(&text, before, after)) {
            assert!(documented.contains(code), "{}: add `{code}` to crates/core/src/codes", path.display());
        }
    }
}

#[test]
fn every_documented_code_is_in_the_source() {
    let table = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/core/src/codes");
    let outside_the_table = sources(PRODUCT).into_iter().filter(|(path, _)| !path.starts_with(&table));
    let source: String = outside_the_table.map(|(_, text)| text).collect();
    let mut used = BTreeSet::new();
    used.extend(words_between(&source, "[", "] ").map(str::to_owned));
    used.extend(source.split('"').map(str::to_owned));
    for rest in source.split("codes::").skip(1) {
        let constant = rest.split(|c: char| !c.is_ascii_uppercase() && c != '_').next().unwrap();
        used.insert(constant.to_lowercase());
    }
    let unused: Vec<&str> = documented().into_iter().filter(|code| !used.contains(*code)).collect();
    assert!(unused.is_empty(), "{unused:?}");
}

#[test]
fn page_is_current_and_lists_each_code_once() {
    let output = Command::new(&*WALPOST).args(["config", "codes"]).output().unwrap();
    let is_current = include_bytes!("../../docs/codes.md") == output.stdout.as_slice();
    assert!(is_current, "docs/codes.md is stale; run: walpost config codes > docs/codes.md");
    assert_eq!(documented().len(), codes::entries().count());
}

/// A test that asserts the absence of a misspelled code would always pass.
#[test]
fn every_code_in_an_integration_test_is_documented() {
    let documented = documented();
    for (path, text) in sources(&["tests"]) {
        let codes = words_between(&text, "\"[", "]\"").chain(words_between(&text, "\"[", "] …"));
        // Single words in brackets are also TOML section headers.
        for code in codes.filter(|code| code.contains('_')) {
            assert!(documented.contains(code), "{}: `{code}` is not a code", path.display());
        }
    }
}

#[test]
fn every_log_event_above_debug_has_a_code() {
    let mut events = 0;
    for (path, text) in sources(PRODUCT) {
        for arguments in ["error!(", "warn!(", "info!("].into_iter().flat_map(|start| text.split(start).skip(1)) {
            let arguments = arguments.trim_start().trim_start_matches("target: \"librdkafka\", ");
            let has_code = ["code,", "code = "].iter().any(|start| arguments.starts_with(start));
            assert!(has_code, "{}: {}", path.display(), arguments.lines().next().unwrap());
            events += 1;
        }
    }
    assert!(events > 50, "found only {events} log events");
}
