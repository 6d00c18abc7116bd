//! The sections of the destinations other than Kafka.

use super::*;

fn webhook(lines: &str) -> String {
    with("", &format!("[sink]\ntype = 'webhook'\n[sink.webhook]\nurl = 'https://example.com/hidden'\n{lines}"))
}

#[test]
fn the_path_of_a_webhook_is_not_shown() {
    let settings = parse_fake(&webhook("")).unwrap().settings;
    assert_eq!(settings.sink_place(), "webhook https://example.com");
    assert!(!format!("{settings:?}").contains("/hidden"));
}

#[test]
fn each_mistake_gives_one_error_at_its_key() {
    for (text, key, reason) in [
        (with("", "[sink]\ntype = 'webhook'"), "sink.webhook.url", "is required"),
        (webhook("").replace("'webhook'", "'null'"), "sink.webhook", "does not apply"),
        (webhook("secrett = 'x'"), "sink.webhook.secrett", "did you mean `secret`"),
        (webhook("secret = ['', '']"), "sink.webhook.secret", "is empty"),
        (webhook("concurrency = 0"), "sink.webhook.concurrency", "1 to 1000"),
        (webhook("timeout_ms = '1h'"), "sink.webhook.timeout_ms", "1 to 600000"),
        (webhook("ca_file = '/missing'"), "sink.webhook.ca_file", "cannot read"),
        (webhook("headers.te = 'x'"), "sink.webhook.headers.te", "choose another"),
        (webhook("[checkpoint]\nstore = 'kafka'"), "checkpoint.store", "the sink is \"webhook\""),
        (webhook("[dead_letter]\nstore = 'kafka'"), "dead_letter.store", "the sink is \"webhook\""),
        (webhook("[reconcile]\ninterval_ms = '1h'"), "reconcile.interval_ms", "cannot read events back"),
    ] {
        let errors = parse_fake(&text).unwrap_err();
        assert!(
            matches!(&errors[..], [error] if error.key == key && error.problem.to_string().contains(reason)),
            "{errors:?}"
        );
    }
}

#[test]
fn claim_outlasts_a_request() {
    for (ordering, timeout, seconds) in [("none", "", 60), ("none", "timeout_ms = 1000", 10), ("key", "", 10)] {
        let text = webhook(&format!("{timeout}\n[poll]\nordering = '{ordering}'"));
        let text = text.replace("[source]", "[source]\nmode = 'poll'");
        assert_eq!(parse_fake(&text).unwrap().settings.poll().settings.lease.as_secs(), seconds, "{text}");
    }
}

#[test]
fn literal_secret_in_a_public_file_gives_a_warning() {
    let warnings = parse(&webhook("token = 'x'"), true, &Fake::default()).unwrap().warnings;
    assert!(matches!(&warnings[..], [warning] if warning.key == "sink.webhook.token"), "{warnings:?}");
}
