//! The manual of this version, inside the program, so that a message can point to it wherever walpost is installed.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;

/// The page that lists the others.
pub(crate) const INDEX: &str = "README";

macro_rules! pages {
    ($($name:literal)+) => {
        const PAGES: &[(&str, &str)] = &[$( ($name, include_str!(concat!("../../docs/", $name, ".md"))) ),+];
    };
}

pages! {
    "README"
    "SUMMARY"
    "adopting"
    "alternatives"
    "architecture"
    "aws"
    "backfill"
    "benchmarks"
    "changes"
    "checkpoints"
    "cli"
    "codes"
    "compatibility"
    "concepts"
    "configuration"
    "connecting"
    "consumers"
    "contracts"
    "database"
    "database-details"
    "dead-letters"
    "debezium"
    "deploy"
    "deploy-details"
    "destinations"
    "dlq-details"
    "exactly-once"
    "exceptions"
    "explain"
    "failover"
    "fill-details"
    "first-service"
    "formats"
    "frameworks"
    "glossary"
    "google"
    "guarantees"
    "handover"
    "incidents"
    "installation"
    "kafka"
    "libraries"
    "limits"
    "managed-services"
    "metrics"
    "migrations"
    "monitoring"
    "nats"
    "outbox-details"
    "outboxes"
    "pausing"
    "personal-data"
    "polling"
    "polling-details"
    "production"
    "production-details"
    "protection"
    "pubsub"
    "rabbitmq"
    "records"
    "redis"
    "removal"
    "repair"
    "replay"
    "requirements"
    "retention"
    "retention-details"
    "runbook"
    "runbook-details"
    "scaling"
    "security"
    "several-relays"
    "testing"
    "testing-applications"
    "tracing"
    "tutorial"
    "upgrading"
    "waiting"
    "webhooks"
    "writing"
}

/// Returns the text of `page` or `page#section`. The target of a link in the manual, or its path, works too.
/// For a code, it returns the meaning.
pub(crate) fn read(reference: &str) -> Result<&'static str, Problem> {
    let (path, section) = reference.split_once('#').unwrap_or((reference, ""));
    let name = path.trim_start_matches("docs/").trim_end_matches(".md");
    let Some((_, page)) = PAGES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) else {
        if let Some(entry) = codes::find(name.trim_matches(['[', ']'])) {
            return Ok(entry.meaning);
        }
        let names = Vec::from_iter(PAGES.iter().map(|(name, _)| *name)).join(", ");
        let failure = Problem::new(codes::USAGE, format!("the manual has no page {name:?}"));
        return Err(failure.hint(format!("choose one of these: {names}")));
    };
    if section.is_empty() {
        return Ok(page);
    }
    find_section(page, section).ok_or_else(|| {
        let whole = Hint::new("to read all of it, run: ").shell(format!("walpost man --read {name}"));
        Problem::new(codes::USAGE, format!("the page {name:?} has no section {section:?}")).hint(whole)
    })
}

/// Returns the text from a heading up to the next one of the same or a higher level.
fn find_section<'a>(page: &'a str, wanted: &str) -> Option<&'a str> {
    let mut start: Option<(usize, usize)> = None;
    let mut offset = 0;
    let mut is_code = false;
    for line in page.split_inclusive('\n') {
        is_code ^= line.starts_with("```");
        let title = line.trim_start_matches('#');
        let level = line.len() - title.len();
        if level > 0 && !is_code {
            match start {
                Some((first, own_level)) if level <= own_level => return Some(&page[first..offset]),
                None if anchor(title) == wanted => start = Some((offset, level)),
                _ => {}
            }
        }
        offset += line.len();
    }
    start.map(|(first, _)| &page[first..])
}

/// Returns the anchor that GitHub and mdBook give a heading.
fn anchor(title: &str) -> String {
    let mut anchor = title.trim().to_lowercase().replace(' ', "-");
    anchor.retain(|character| character.is_alphanumeric() || matches!(character, '-' | '_'));
    anchor
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn section_includes_its_subsections_and_comments_in_code() {
        let page = "# A\n## B, `c`\n```sh\n# no heading\n```\n### D\n## E\n";
        assert_eq!(find_section(page, "b-c"), Some("## B, `c`\n```sh\n# no heading\n```\n### D\n"));
        assert_eq!(find_section(page, "e"), Some("## E\n"));
        assert_eq!(find_section(page, "no-heading"), None);
    }

    #[test]
    fn link_or_path_names_a_page_too() {
        assert_eq!(read("docs/runbook.md#wal-grows"), read("runbook#wal-grows"));
        assert!(read("runbook#wal-grows").unwrap().starts_with("## WAL grows"));
        assert_eq!(read("[topic_missing]"), Ok("The topic does not exist."));
        let refusal = read("../Cargo.toml").unwrap_err().to_string();
        assert!(refusal.contains("choose one of these: README, SUMMARY, adopting"), "{refusal}");
    }

    #[test]
    fn has_every_page() {
        let mut files = Vec::new();
        for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/docs")).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            files.extend(name.strip_suffix(".md").map(str::to_owned));
        }
        files.sort();
        assert_eq!(files, Vec::from_iter(PAGES.iter().map(|(name, _)| *name)));
    }
}
