//! An operator handles an incident with only the database's URL, or with the file of another relay.

use std::process::Command;

use walpost_testkit::ordinary::{Mode, Ordinary, Role};
use walpost_testkit::relay::Says as _;

use super::{MODES, call};
use crate::support::rig::WALPOST;

const PAYLOAD: &str = "4111111111111111";

/// Runs a command where there is no file, and returns its exit code and all that it has printed.
fn without_file(shop: &Ordinary, line: &str) -> (i32, String) {
    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new(&*WALPOST);
    command.current_dir(directory.path()).args(line.split(' ')).args(["--url", &shop.url(Role::Relay)]);
    let output = command.output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[track_caller]
fn assert_without_file(shop: &Ordinary, line: &str, code: i32, pattern: &str) -> String {
    let (actual, text) = without_file(shop, line);
    assert!(actual == code && text.says(pattern), "{line}: {actual}: {text}");
    assert!(!text.contains(PAYLOAD) && !text.contains(&Role::Relay.password()), "{line}: {text}");
    text
}

fn with_dead_letter(mode: Mode) -> Ordinary {
    let shop = Ordinary::start(&*WALPOST, mode).unwrap();
    shop.insert("no legal topic", "order-4711", PAYLOAD).unwrap();
    call(&shop, "wait").assert_said(5, &["[dead_letters_open]"]);
    shop
}

#[test]
fn url_is_enough_to_find_and_drop_a_dead_letter() {
    for mode in MODES {
        let shop = with_dead_letter(mode);
        let (code, with_file) = (call(&shop, "status").code().unwrap(), "1 event has failed");
        let status = assert_without_file(&shop, "status", code, with_file);
        assert!(status.says("walpost dlq list --url … --relay") && !status.contains("warning"), "{status}");
        assert_without_file(&shop, "dlq list", 0, "order-4711");
        assert_without_file(&shop, "dlq show 1", 0, "order-4711");
        assert_without_file(&shop, "dlq show 1 --json", 0, "order-4711");
        assert_without_file(&shop, "dlq show 1 --payload", 2, "[file_needed]");
        assert_without_file(&shop, "dlq erase --key order-4711", 2, "[file_needed]");
        assert_without_file(&shop, "explain --key order-4711", 0, "failed");
        assert_without_file(&shop, "wait", 5, "[dead_letters_open]");
        assert_without_file(&shop, "status --relay other", 2, "[relay_not_chosen] … running");
        assert_without_file(&shop, "pause", 0, "confirmed it");
        assert_without_file(&shop, "resume", 0, "resumed");
        assert_without_file(&shop, "dlq drop --id 1 --yes", 0, "1");
        assert_without_file(&shop, "wait", 0, "no earlier event is waiting");
        shop.insert("order", "order-4712", "1").unwrap();
        assert_without_file(&shop, "wait", 0, "no earlier event is waiting");
        let published = assert_without_file(&shop, "explain --key order-4712", 0, "published");
        assert!(!published.contains("warning") && !published.contains("unproven"), "{published}");
        assert_without_file(&shop, "history", 0, "drop");
        assert_without_file(&shop, "status", 0, "status: … healthy");
    }
}

#[test]
fn stored_table_must_be_the_relays_own() {
    let shop = with_dead_letter(Mode::Poll);
    shop.sql(Role::Owner, "CREATE TABLE other (LIKE outbox); INSERT INTO other SELECT * FROM outbox").unwrap();
    let redirect = |column| {
        format!(
            "UPDATE walpost.destination SET {column} = replace({column}, 'public.outbox', \
                          'public.other')"
        )
    };
    shop.sql(Role::Relay, &redirect("place")).unwrap();
    assert_without_file(&shop, "dlq drop --id 1 --yes", 3, "[stored_relay_invalid]");
    shop.sql(Role::Relay, &redirect("source")).unwrap();
    shop.sql(Role::Owner, "GRANT ALL ON other TO PUBLIC").unwrap();
    assert_without_file(&shop, "dlq drop --id 1 --yes", 3, "[stored_relay_invalid]");
    assert_eq!(shop.value("SELECT count(*) FROM other").unwrap(), "1");
}

#[test]
fn file_of_a_relay_that_was_never_set_up_gets_that_answer() {
    let mut shop = with_dead_letter(Mode::Wal);
    let slot = shop.value("SELECT slot_name FROM pg_replication_slots").unwrap();
    shop.configure(|config| config.set("source", "slot", "'laptop'").set("http", "listen", "'off'")).unwrap();
    let answer = ["[relay_not_set_up] … laptop", &format!("slot {slot}, running")];
    for command in ["dlq list", "explain --key order-4711", "pause"] {
        call(&shop, command).assert_said(20, &answer);
    }
    call(&shop, "status").assert_said(10, &answer);
    let dry_run = call(&shop, "init --dry-run");
    assert!(format!("{}{}", dry_run.output, dry_run.log).says(&format!("[relay_exists] … {slot}")), "{dry_run:?}");
}

#[test]
fn wait_can_ignore_old_dead_letters_but_not_new_ones() {
    for mode in MODES {
        let mut shop = with_dead_letter(mode);
        call(&shop, "wait --ignore-old-dead-letters").assert_said(0, &["apart from 1 dead letter"]);
        call(&shop, "wait --ignore-old-dead-letters 1h").assert_said(5, &["[dead_letters_open]"]);
        call(&shop, "wait --ignore-old-dead-letters 0s").assert_success();
        for instance in shop.instances.drain(..) {
            instance.stop(crate::support::rig::LIMIT).unwrap();
        }
        shop.insert("no legal topic", "order-4712", PAYLOAD).unwrap();
        let waiting = shop.walpost.begin(&["wait", "--ignore-old-dead-letters", "--timeout", "2m"]).unwrap();
        // The command has listed the old ones by the time that a second one has timed out.
        call(&shop, "wait --ignore-old-dead-letters --timeout 3s").assert_said(9, &["[events_unsettled]"]);
        shop.start_instances().unwrap();
        waiting.wait(crate::support::rig::LIMIT).unwrap().assert_said(5, &["the dead letter 2 "]);
    }
}

#[test]
fn init_recreates_a_dropped_table_of_the_pollers() {
    let mut shop = Ordinary::start(&*WALPOST, Mode::Poll).unwrap();
    shop.instances.clear();
    shop.sql(Role::Administrator, "DROP TABLE walpost.poller").unwrap();
    shop.call_as(Role::Administrator, &["init"]).unwrap().assert_success();
    assert_eq!(shop.value("SELECT count(*) FROM walpost.poller").unwrap(), "0");
}
