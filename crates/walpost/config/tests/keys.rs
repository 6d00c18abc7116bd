//! Checks that every documented key has an effect, a description and the documented default.

use std::collections::BTreeMap;

use walpost_core::connect;
use walpost_core::router::Mapping;
use walpost_core::util::options::KnownOption;

use super::*;
use crate::config::raw::{self, Key, Section};

const REGISTRY: (&str, &str) = ("[outbox.registry]", "url = \"https://registry\"");
const TOKEN_URL: (&str, &str) = ("[outbox.registry]", "token_url = 'https://login'");
const CLIENT_ID: (&str, &str) = ("[outbox.registry]", "client_id = 'i'");
const CLIENT_SECRET: (&str, &str) = ("[outbox.registry]", "client_secret = 's'");
const TLS: (&str, &str) = ("[source]", "sslmode = 'require'");
const PATH: (&str, &str) = ("[[outbox.redact]]", "path = \"$.a\"");

/// Returns the other keys that a key requires, as pairs of section header and line.
fn prerequisites(section: &str, key: &str) -> &'static [(&'static str, &'static str)] {
    match (section, key) {
        ("[source]", "sslcert") => &[("[source]", "sslkey = \"/k\"")],
        ("[source]", "sslkey") => &[("[source]", "sslcert = \"/c\"")],
        ("[source]", "aws_iam") => &[TLS, ("[source]", "aws_region = 'eu-west-1'")],
        ("[source]", "google_iam") => &[TLS],
        ("[source]", "aws_region") => &[TLS, ("[source]", "aws_iam = true")],
        ("[checkpoint]", "path") => &[("[checkpoint]", "store = \"file\"")],
        ("[dead_letter]", "store") => {
            &[("[sink]", "type = \"kafka\""), ("[sink]", "kafka.\"bootstrap.servers\" = \"127.0.0.1:9092\"")]
        }
        ("[[outbox]]", "id_is_unique") => &[("[sink]", "type = 'webhook'"), ("[sink]", "webhook.url = 'https://h'")],
        ("[[outbox]]", "merge_payload" | "time_format") => &[("[[outbox]]", "body = { id = '{id}' }")],
        ("[guard]", "max_pending_rows") => &[("[source]", "mode = \"poll\"")],
        ("[guard]", "drop_slot") => &[("[guard]", "rows_are_kept = true"), ("[guard]", "max_retained_wal = \"1GiB\"")],
        ("[outbox.contract]", "directory") | ("[outbox.registry]", "url") => &[],
        ("[outbox.contract]", _) => &[("[outbox.contract]", "directory = \"examples/contracts\"")],
        ("[outbox.registry]", "username") => &[REGISTRY, ("[outbox.registry]", "password = \"p\"")],
        ("[outbox.registry]", "password") => &[REGISTRY, ("[outbox.registry]", "username = \"u\"")],
        ("[outbox.registry]", "certificate_file") => &[REGISTRY, ("[outbox.registry]", "key_file = \"/k\"")],
        ("[outbox.registry]", "key_file") => &[REGISTRY, ("[outbox.registry]", "certificate_file = \"/c\"")],
        ("[outbox.registry]", "token_url") => &[REGISTRY, CLIENT_ID, CLIENT_SECRET],
        ("[outbox.registry]", "client_id") => &[REGISTRY, TOKEN_URL, CLIENT_SECRET],
        ("[outbox.registry]", "client_secret") => &[REGISTRY, TOKEN_URL, CLIENT_ID],
        ("[outbox.registry]", "scope" | "audience") => &[REGISTRY, TOKEN_URL, CLIENT_ID, CLIENT_SECRET],
        ("[outbox.registry]", _) => &[REGISTRY],
        ("[[outbox.redact]]", "action") => &[PATH],
        ("[[outbox.redact]]", _) => &[("[[outbox.redact]]", "action = \"drop\"")],
        ("[redaction]", "encryption_key_file") => &[PATH, ("[[outbox.redact]]", "action = \"encrypt\"")],
        ("[redaction]", _) => &[PATH, ("[[outbox.redact]]", "action = \"hash\"")],
        ("[sink]", "kafka") => &[("[sink]", "type = \"kafka\"")],
        ("[sink]", "topic_creation" | "keep_timestamps") | ("[reconcile]", "interval_ms") => {
            prerequisites("[dead_letter]", "store")
        }
        _ => &[],
    }
}

/// The keys of a destination that are valid only together.
const PAIRED_KEYS: &[&[&str]] = &[
    &["certificate_file", "key_file"],
    &["username", "password"],
    &["token_url", "client_id", "client_secret", "scope", "audience"],
    &["access_key_id", "secret_access_key", "session_token"],
];

/// Returns a valid configuration that sets `key` to `value`.
fn sample(section: &Section, key: &Key, value: &str) -> String {
    let mut lines: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let mut add = |section: &'static str, line: String| lines.entry(section).or_default().push(line);
    add(section.header, format!("{} = {value}", key.name));
    for (section, line) in prerequisites(section.header, key.name) {
        add(section, (*line).to_owned());
    }
    if (section.header, key.name) != ("[source]", "url") {
        add("[source]", "url = \"postgres://u@h/d\"".to_owned());
    }
    let names_sink = section.header == "[sink]"
        || prerequisites(section.header, key.name).iter().any(|(section, _)| *section == "[sink]");
    if let Some(kind) = crate::destinations::kinds().find(|kind| kind.header == section.header) {
        add("[sink]", format!("type = {:?}", kind.name));
        let has_partitions = key.name == "partitions" && value != "0";
        let is_needed = |other: &&walpost_sink::Key| {
            other.is_required
                || kind.recommended_keys.contains(&other.name)
                || PAIRED_KEYS.iter().any(|group| group.contains(&key.name) && group.contains(&other.name))
        };
        for other in kind.keys().filter(is_needed).filter(|other| other.name != key.name) {
            let sample =
                if has_partitions && kind.name == "webhook" { "'https://h/{partition}'" } else { other.samples[0] };
            add(section.header, format!("{} = {sample}", other.name));
        }
        for address in
            kind.keys().filter(|other| has_partitions && ["routing_key", "subject", "stream"].contains(&other.name))
        {
            add(section.header, format!("{} = '{{partition}}'", address.name));
        }
    } else if !names_sink {
        add("[sink]", "type = \"stdout\"".to_owned());
    }
    if !["table", "table_pattern", "message_prefix"].contains(&key.name) {
        add("[[outbox]]", "table = \"public.outbox\"".to_owned());
    }
    let mut lines = Vec::from_iter(lines);
    lines.sort_by_key(|(header, _)| header.contains("[outbox."));
    lines.into_iter().map(|(header, lines)| format!("{header}\n{}\n", lines.join("\n"))).collect()
}

#[test]
fn every_key_changes_the_settings() {
    let env = ["ca.pem", "other-ca.pem", "client.pem", "other.pem", "client.key", "other.key"].iter().fold(
        Fake::default().with_file("/run/secrets/postgres", "one").with_file("/run/secrets/other", "two"),
        |env, name| env.with_file(&format!("/etc/walpost/{name}"), "PEM"),
    );
    let env = env.with_file("/run/secrets/http-token", "0123456789abcdef");
    let env = env.with_file("/run/secrets/registry", "secret").with_file("/run/secrets/hash.key", &"00".repeat(32));
    let env = env.with_file("/run/secrets/keys/2026-12.key", &"01".repeat(32));
    let env = env.with_file("/run/secrets/keys/2027-01.key", &"02".repeat(32));
    let env = env.with_file("/run/secrets/webhook", &"A".repeat(32)).with_file("/run/secrets/sink", "secret");
    let env = env.with_file("/k", "PEM").with_file("/c", "PEM").with_file("/run/secrets/session-token", "token");
    let env = env.with_file("/run/secrets/google.json", "{}");
    for section in raw::manual() {
        for key in &section.keys {
            if key.name.starts_with("aws_") && walpost_aws::rds::signer().is_none() {
                let errors = parse(&sample(&section, key, key.samples[0]), false, &env).err();
                assert!(format!("{errors:?}").contains("--features rds-iam"), "{errors:?}");
                continue;
            }
            let [one, other] = key.samples.map(|value| {
                let text = sample(&section, key, value);
                parse(&text, false, &env).unwrap_or_else(|errors| panic!("{text}: {errors:?}")).settings
            });
            assert_ne!(one, other, "{} {} changes nothing", section.header, key.name);
        }
    }
}

/// Returns two different values for an option, based on its documented type.
fn two_values<O>(option: &KnownOption<O>) -> [&'static str; 2] {
    match option.kind {
        "class" => ["JsonConverter", "ByteArrayConverter"],
        "number" => ["1", "3"],
        "boolean" => ["true", "false"],
        "column" | "string" | "Java replacement string" => ["one", "other"],
        "Java regular expression" => ["(?<routedByValue>.*)", "(?<routedByValue>.+)"],
        kind if kind.starts_with("list of column:") => ["type:header", "type:header:kind"],
        kind => {
            let mut words = kind.split(" | ");
            [words.next().unwrap(), words.next().unwrap_or_else(|| panic!("no second value for {kind}"))]
        }
    }
}

#[test]
fn every_router_option_changes_the_settings() {
    for option in Mapping::known() {
        let [one, other] = two_values(option).map(|value| {
            let text = with("", &format!("[outbox.router]\n\"{}\" = '{value}'", option.name));
            parse_fake(&text).map(|loaded| loaded.settings)
        });
        // An option may instead be rejected as not implemented yet.
        let is_rejected = one.as_ref().is_err_and(|errors| {
            errors.iter().all(|error| error.key.contains(option.name) && error.problem.to_string().contains(" yet"))
        });
        assert!(one != other || is_rejected, "{} changes nothing: {one:?}", option.name);
    }
}

#[test]
fn every_connector_option_changes_the_settings() {
    for option in connect::Options::known() {
        let [one, other] = two_values(option).map(|value| {
            let text = with("", &format!("[outbox.connect]\n\"{}\" = '{value}'", option.name));
            parse_fake(&text).map(|loaded| loaded.settings)
        });
        assert_ne!(one, other, "{} changes nothing", option.name);
    }
}

#[test]
fn documented_defaults_match_omitted_keys() {
    let minimal = parse_fake(MINIMAL).unwrap().settings;
    let mut count = 0;
    for section in raw::manual() {
        for key in section.keys.iter().filter(|key| key.default != "none") {
            let text = sample(&section, key, &key.default).replace("postgres://u@h/d", "postgres://walpost@db/app");
            let omitted = text.replace(&format!("{} = {}\n", key.name, key.default), "");
            let has_context = [
                "drop_slot",
                "id_is_unique",
                "aws_iam",
                "google_iam",
                "merge_payload",
                "time_format",
                "keep_timestamps",
            ]
            .contains(&key.name)
                || section.header.contains('.');
            let expected = if has_context { parse_fake(&omitted).unwrap().settings } else { minimal.clone() };
            assert_eq!(parse_fake(&text).unwrap().settings, expected, "{} {}", section.header, key.name);
            count += 1;
        }
    }
    assert!(count > 10, "only {count} defaults were compared");
}

#[test]
fn every_key_is_documented() {
    let page = reference::render();
    for section in raw::manual() {
        assert!(page.contains(section.header));
        for option in Mapping::known() {
            assert!(page.contains(&format!("| `{}` |", option.name)), "{} is not on the reference page", option.name);
        }
        for key in section.keys {
            let words = key.doc.iter().map(|line| line.split_whitespace().count()).sum::<usize>();
            assert!(words > 2, "{} {} has no description", section.header, key.name);
        }
    }
}
