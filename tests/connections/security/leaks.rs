//! Checks the most verbose log and the output of every command for leaks. Secrets never appear, payloads appear only in
//! `walpost dlq show`, and with `log.event_keys = false` keys appear only in the `walpost dlq` commands.

use walpost_testkit::relay::{Config, Ended, Relay, Walpost, toml_string};

use super::SECRET_MARKER;
use crate::support::credentials::{
    PASSWORD, VERBOSE_LOG, create_role, grants, guarded_kafka, guarded_postgres, log_in, set_source_url,
};
use crate::support::rig::{LIMIT, Rig, WALPOST, eventually};

/// Markers in the payload and the key of each row, which appear nowhere else.
const PAYLOAD: &str = "opal";
const KEY: &str = "ruby";

/// Fails if the text contains any of the markers.
#[track_caller]
fn assert_absent(what: &str, text: &str, markers: &[&str]) {
    let leak = markers.iter().find_map(|marker| text.lines().find(|line| line.contains(marker)));
    assert!(leak.is_none(), "{what} leaked: {}", leak.unwrap_or_default());
}

/// Fails if a command's output or log contains any of the markers.
#[track_caller]
fn assert_not_printed(what: &str, ended: &Ended, markers: &[&str]) {
    assert_absent(what, &format!("{}\n{}", ended.output, ended.log), markers);
}

/// Sets up a relay that logs in to both servers with a password. Also returns its database URL.
fn with_passwords(label: &str) -> (Rig, String) {
    let mut rig = Rig::ready_on(guarded_postgres().endpoint(), guarded_kafka().endpoint(), label, &["public.outbox"]);
    let role = format!("{}_role", rig.database.name());
    rig.sql(&format!(
        "{}; {}; GRANT SELECT ON outbox TO {role}; ALTER TABLE outbox ADD made timestamptz DEFAULT now()",
        create_role(&role),
        grants(&role)
    ));
    let url = rig.database.endpoint().url_for(&role, Some(PASSWORD), rig.database.name());
    set_source_url(&mut rig, &url);
    log_in(&mut rig, "walpost", "SCRAM-SHA-512", "pearl-of-kafka");
    rig.configure(|config| config.set("sink.kafka", "debug", r#""all""#).set("log", "level", VERBOSE_LOG));
    rig.configure(|config| config.set("log", "event_keys", "false"));
    (rig, url)
}

/// Inserts a row with `padding` MD5 hashes in its payload.
fn insert(rig: &Rig, seq: u32, padding: u32) {
    rig.sql(&format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) SELECT gen_random_uuid(), 'order', '{KEY}', 'Changed', \
         jsonb_build_object('stone', '{PAYLOAD}', 'filling', (SELECT string_agg(md5(random()::text), '') FROM generate_series(1, {padding}))), {seq}"
    ));
}

/// Exercises the error paths: one row is published, one is too large for its topic, and one is parked behind it. The
/// DLQ table rejects the first write, and the connection is lost once.
fn exercise_error_paths(rig: &Rig, relay: &Relay, is_in_topic: bool) {
    let dead_letters = || rig.call(&["dlq", "list", "--json"]).output.lines().count();
    rig.limit_records(100_000);
    insert(rig, 0, 1);
    rig.consumer().read_ids(&rig.committed(), LIMIT).unwrap();
    if !is_in_topic {
        rig.sql("ALTER TABLE walpost.dead_letter ADD CONSTRAINT never CHECK (reason = '') NOT VALID");
    }
    insert(rig, 1, 10_000);
    insert(rig, 2, 1);
    if !is_in_topic {
        relay.wait_for_log("violates check constraint", LIMIT).unwrap();
        rig.sql("ALTER TABLE walpost.dead_letter DROP CONSTRAINT never");
    }
    eventually("the dead letters", || dead_letters() == 2);
    rig.sql(&format!("SELECT pg_terminate_backend({})", rig.walsender().unwrap()));
    relay.wait_for_log("[reconnecting]", LIMIT).unwrap();
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    // The replay fails, because the row is still too large.
    eventually("the replay to fail", || {
        rig.call(&["dlq", "list", "--json", "--cause", "row"]).output.contains("\"attempts\":2")
    });
}

/// The commands that show no dead letters.
const COMMANDS: &[&[&str]] = &[
    &["config", "check"],
    &["check"],
    &["init", "--dry-run"],
    &["init"],
    &["status"],
    &["status", "--json"],
    &["checkpoint", "show"],
    &["repair"],
    &["repair", "--json"],
];

/// The commands that print more when the slot is inactive.
const IDLE_SLOT_COMMANDS: &[&[&str]] = &[
    &["status"],
    &["repair", "--json"],
    &["repair", "--adopt-slot"],
    &["repair", "--fill", "--by", "made", "--since", "2026-01-01T00:00:00Z"],
];

/// The commands that list dead letters with their keys.
const LIST_COMMANDS: &[&[&str]] =
    &[&["dlq", "list"], &["dlq", "list", "--json"], &["dlq", "replay", "--all"], &["dlq", "drop", "--key", KEY]];

#[track_caller]
fn assert_nothing_leaks(label: &str, is_in_topic: bool) {
    let (mut rig, url) = with_passwords(label);
    if is_in_topic {
        rig.keep_all_in_kafka();
        let by_owner = rig.database.url();
        set_source_url(&mut rig, &by_owner);
        rig.adopt_slot().assert_success();
        rig.init();
        set_source_url(&mut rig, &url);
    }
    let relay = rig.start_streaming();
    exercise_error_paths(&rig, &relay, is_in_topic);
    for path in ["/metrics", "/readyz", "/livez"] {
        let answer = relay.get(path, LIMIT).unwrap();
        assert_absent(path, &answer.body, &[SECRET_MARKER, PAYLOAD, KEY]);
    }
    for command in COMMANDS {
        assert_not_printed(&command.join(" "), &rig.call(command), &[SECRET_MARKER, PAYLOAD, KEY]);
    }
    for command in LIST_COMMANDS {
        let ended = rig.call(command);
        ended.assert_said(0, &[KEY]);
        assert_not_printed(&command.join(" "), &ended, &[SECRET_MARKER, PAYLOAD]);
    }
    let ended = relay.stop(LIMIT).unwrap();
    ended.assert_success();
    assert!(ended.log.contains("DEBUG walpost"), "{}", ended.log);
    assert_not_printed("run", &ended, &[SECRET_MARKER, PAYLOAD, KEY]);
    for command in IDLE_SLOT_COMMANDS {
        assert_not_printed(&command.join(" "), &rig.call(command), &[SECRET_MARKER, PAYLOAD, KEY]);
    }
    let listed = rig.call(&["dlq", "list", "--json", "--cause", "row"]).output;
    let id = listed.split("\"id\":").nth(1).and_then(|rest| rest.split(',').next()).unwrap().to_owned();
    let ended = rig.call(&["dlq", "show", &id]);
    ended.assert_said(0, &[KEY, PAYLOAD]);
    assert_not_printed("dlq show", &ended, &[SECRET_MARKER]);
}

#[test]
#[ignore = "slow: extends neither_secrets_nor_payloads_are_logged_at_any_level"]
fn nothing_leaks_with_dlq_table() {
    assert_nothing_leaks("told", false);
}

#[test]
#[ignore = "slow: repeats a default test with another store"]
fn nothing_leaks_with_dlq_topic() {
    assert_nothing_leaks("told_by_topic", true);
}

#[test]
#[ignore = "slow: extends wrong_password_exits_with_4_and_is_not_printed"]
fn wrong_password_is_never_printed() {
    let (mut rig, url) = with_passwords("mistaken");
    log_in(&mut rig, "walpost", "SCRAM-SHA-512", "pearls before swine");
    for command in COMMANDS.iter().chain(&[&["run"][..], &["dlq", "list"]]) {
        assert_not_printed(&command.join(" "), &rig.call(command), &[SECRET_MARKER, "swine"]);
    }
    let wrong = url.replace("pearl", "pearlless");
    assert_ne!(wrong, url);
    set_source_url(&mut rig, &wrong);
    for command in COMMANDS.iter().chain(&[&["run"][..], &["dlq", "list"]]) {
        assert_not_printed(&command.join(" "), &rig.call(command), &[SECRET_MARKER, "swine"]);
    }
}

#[test]
fn invalid_configuration_is_rejected_without_printing_secrets() {
    let walpost = Walpost::new(&*WALPOST, &Config::default()).unwrap();
    let url = "postgres://u:pearl@127.0.0.1:1/app";
    let good = format!("url = {}", toml_string(url));
    let cases: &[(&str, &str)] = &[
        (&format!("url = \"{url}"), ""),
        (&format!("url = {url}"), ""),
        (&format!("url = [{}]", toml_string(url)), ""),
        (&format!("{good}\n{good}"), ""),
        (&format!("urll = {}", toml_string(url)), ""),
        (&format!("url = {}", toml_string(&url.replace("127.0.0.1:1", "127.0.0.1:port"))), ""),
        (&format!("url = {}", toml_string(&url.replace("postgres:", "postgre:"))), ""),
        (&good, "\"sasl.password\" = \"pearl"),
        (&good, "\"sasl.password\" = pearl"),
        (&good, "\"sasl.password\" = [\"pearl\"]"),
        (&good, "\"sasl.passwrd\" = \"pearl\""),
        (&good, "\"sasl.password\" = \"pearl\"\n\"sasl.password\" = \"pearl\""),
    ];
    for (source, kafka) in cases {
        let text = format!(
            "[source]\n{source}\n[sink]\ntype = \"kafka\"\n[sink.kafka]\n\"bootstrap.servers\" = \"127.0.0.1:1\"\n{kafka}\n[[outbox]]\ntable = \"public.outbox\"\n"
        );
        walpost.configure_as(&text).unwrap();
        for command in [&["config", "check"][..], &["run"], &["status"]] {
            let ended = walpost.call(command).unwrap();
            assert_eq!(ended.code(), Some(3), "{text}\n{}", ended.log);
            assert_not_printed(&text, &ended, &[SECRET_MARKER]);
        }
    }
}
