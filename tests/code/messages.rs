//! A lasting problem cannot be only logged, a suggested command names the caller's file, and a problem stays a value.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use fancy_regex::Regex;
use walpost_core::codes::{self, Nature};

use super::codes::PRODUCT;
use crate::support::rig::WALPOST;
use crate::support::sources::sources;

/// Returns the first group of each match, in lower case, in the product's files outside the excluded ones.
fn find(pattern: &str, excluded: &[&str]) -> BTreeSet<(String, String)> {
    let regex = Regex::new(pattern).unwrap();
    let mut found = BTreeSet::new();
    for (path, text) in sources(PRODUCT) {
        let file = path.strip_prefix(Path::new(env!("CARGO_MANIFEST_DIR"))).unwrap().display().to_string();
        if excluded.iter().any(|part| file.contains(part)) {
            continue;
        }
        let lines = text.lines().filter(|line| !line.trim_start().starts_with("//"));
        let code = Vec::from_iter(lines).join("\n");
        for captures in regex.captures_iter(&code) {
            found.insert((captures.unwrap().get(1).unwrap().as_str().to_lowercase(), file.clone()));
        }
    }
    found
}

fn nature(code: &str) -> Option<Nature> {
    codes::find(code).unwrap_or_else(|| panic!("{code} is not in the table")).nature
}

/// The codes that a log macro writes as a warning or an error, without a finding.
fn only_logged() -> BTreeSet<(String, String)> {
    let logged = find(r#"(?:warn!\(|error!\(|about!\(\s*warn,)[^";]*?(?:"librdkafka", )?code = "(\w+)"#, &[]);
    assert!(logged.len() > 50, "{logged:?}");
    logged
}

#[test]
fn every_logged_warning_is_passing_or_lasting() {
    for (code, file) in only_logged() {
        assert!(nature(&code).is_some(), "{file}: mark `{code}` as (Passing) or (Lasting) in crates/core/src/codes");
    }
}

#[test]
fn no_lasting_condition_is_only_logged() {
    // The relay's readiness shows these, and a check finds the others again.
    let reasons = find(r"reason\(codes::(\w+)", &[]);
    let found_again = ["outbox_not_published", "streaming_suspended"];
    for (code, file) in only_logged() {
        let is_shown = reasons.iter().any(|(reason, _)| *reason == code) || found_again.contains(&code.as_str());
        assert!(is_shown || nature(&code) != Some(Nature::Lasting), "{file}: report `{code}` with `raise!`");
    }
}

#[test]
fn every_finding_of_the_relay_is_passing_or_lasting() {
    let of_commands = [
        "commands/",
        "checks/slot.rs",
        "checks/dlq.rs",
        "checks/context.rs",
        "operations/monitoring/endpoint.rs",
        "operations/recovering/lost_slot/analysis.rs",
        "operations/setting_up/neighbours.rs",
        "operations/checking/trial.rs",
        "operations/checking/trial/",
        // Its `error` is that of a row.
        "router/column.rs",
        "set_up/access/grantee.rs",
        "set_up/review.rs",
        "set_up/plan/privileges.rs",
        "set_up/plan/publications.rs",
        "set_up/plan/slot.rs",
    ];
    // Only a command finds these, or the relay exits with them.
    let not_in_relay = [
        "backfill_invalid",
        "backfill_table_missing",
        "dlq_orphaned_name",
        "dlq_orphaned_store",
        "enqueue_exists",
        "enqueue_unsupported",
        "envelope_changes_payload",
        "http_address_in_use",
        "outbox_rows_deleted",
        "pattern_not_published",
        "poll_keys_blocked",
        "poll_rows_stuck",
        "role_not_table_owner",
        "slot_before_publication",
        "slot_of_other_outbox",
        "slot_unreserved",
        "status_limited",
    ];
    let pattern =
        r"(?:Finding::(?:error|warning)\(|Finding::new\(\s*\w+,|self\.(?:refuse|error|warning)\()\s*codes::(\w+)";
    let findings = find(pattern, &of_commands);
    assert!(findings.len() > 100, "{findings:?}");
    for (code, file) in findings {
        let is_known = nature(&code).is_some() || not_in_relay.contains(&code.as_str());
        assert!(is_known, "{file}: mark `{code}` as (Passing) or (Lasting) in crates/core/src/codes");
    }
}

#[test]
fn suggested_commands_come_from_hints() {
    let have_no_caller = [
        // The help, the reference, the status page and generated files.
        "/cli",
        "src/codes",
        "reference.rs",
        "options/known.rs",
        "page/advice.rs",
        "config_new/",
        "crates/import/",
        "set_up/script.rs",
        "set_up/short_migration.rs",
        // SQL that stays in the database.
        "migrations/",
        "sql/",
        "enqueue.rs",
        "enqueue/insert.rs",
        "plan/publications.rs",
        // The error of a migration.
        "own_records/outbox_records.rs",
        // Reasons that are stored with a dead letter. `dlq show` adds the file.
        "router/binding.rs",
        "dlq/fetch.rs",
        "dlq/store.rs",
        "backends/dlq.rs",
    ];
    let commands = "init|run|check|status|repair|dlq|checkpoint|prune|replay|reconcile|tail|history|remove|config sql";
    let literal = find(
        &format!(r"(?:run|with|from|then|use|see):? (?:\\\s+)?`?walpost (?:\\\s+)?({commands})\b"),
        &have_no_caller,
    );
    assert_eq!(literal, BTreeSet::new(), "use `Hint::walpost` or `hint::command`, which add the caller's -c");
}

#[test]
fn no_string_starts_with_a_code() {
    let exempt = [
        // The stored reason of a deferred row.
        "core/src/dlq/deferral.rs",
        // A library for consumers, which has no walpost crate.
        "crates/inbox/",
        // SQL can raise only text.
        ".sql",
    ];
    assert_eq!(
        find(r#""(?:note: |warning: |error: )?(\[(?:[a-z]+_[a-z_]+|usage|unexpected|\{\w*\})\] )"#, &exempt),
        BTreeSet::new(),
        "build a `Problem`"
    );
    assert_eq!(find(r#"format!\(\s*"(\{\w*\} )[^"]*",\s*codes::"#, &exempt), BTreeSet::new(), "build a `Problem`");
}

#[test]
fn nothing_decides_by_the_words_of_a_problem() {
    let parts = r"\.what|\.(?:summary|without_code|message_with_cause|to_stored|to_line)\(\)";
    let text = format!(r"(?:{parts}|(?:problem|finding|failure|hint|cause)\.to_string\(\))");
    let search = r"\s*\.(?:contains|starts_with|ends_with|strip_prefix|strip_suffix|find|split\w*|rsplit\w*|replace)\(";
    let exempt = [
        // `summary` leaves out a subject with which the statement starts.
        "core/src/problem.rs",
        // It looks for the name of a user's table, in whatever words.
        "checks/context.rs",
        // A store keeps a reason only as text, whose command lacks the caller's -c.
        "commands/dlq/reason.rs",
        // The stored reason of a paused row is a format, which a test pins.
        "poll/paused.rs",
    ];
    assert_eq!(find(&format!("({text}{search})"), &exempt), BTreeSet::new(), "use its code or its topic");
}

#[test]
fn nothing_is_kept_for_old_callers() {
    assert_eq!(find(r"(#\[deprecated|#\[doc\(hidden\)\])", &["crates/inbox/"]), BTreeSet::new());
}

#[test]
fn every_pointer_to_the_manual_works_without_a_clone() {
    // A word in capitals is a placeholder.
    let pointers = find(r"walpost man --read (?![A-Z_]+\b)([\w#-]+)", &["tests"]);
    assert!(pointers.len() > 20, "{pointers:?}");
    for (reference, file) in pointers {
        let printed = Command::new(&*WALPOST).args(["man", "--read", &reference]).output().unwrap();
        assert!(printed.status.success() && printed.stdout.starts_with(b"#"), "{file}: {reference}");
    }
    // These generate or embed pages of the manual, or give the status page the path of a runbook entry.
    let own = [
        "tests",
        "reference.rs",
        "cli/codes.rs",
        "import/src/page.rs",
        "manual.rs",
        "telemetry/page/",
        "bench/",
        "testkit/",
        // A consumer has no walpost binary.
        "crates/inbox/",
    ];
    assert_eq!(find(r"(docs/[\w-]+\.md)", &own), BTreeSet::new());
}
