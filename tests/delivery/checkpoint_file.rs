//! How the relay handles a checkpoint file that is damaged, or whose directory is missing.

use std::fs;
use std::path::PathBuf;

use walpost_testkit::checker::Repeats;

use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::wait_until_ready;

/// The exit code for a checkpoint store that rejects a request or holds unusable data.
const REFUSED: i32 = 11;

/// Sets up a relay with a checkpoint file, and also returns the file's path.
fn with_a_file(label: &str) -> (Rig, PathBuf) {
    let mut rig = Rig::with_tables(label, &["public.outbox"]);
    let directory = rig.walpost.folder().join("state");
    fs::create_dir(&directory).unwrap();
    let path = directory.join("checkpoint");
    rig.configure(|config| {
        config.set("checkpoint", "store", r#""file""#).set("checkpoint", "path", &format!("{path:?}"))
    });
    rig.init();
    (rig, path)
}

#[test]
fn unusable_file_exits_with_11_and_hint() {
    let (rig, path) = with_a_file("unusable");
    rig.insert("key", 0, 10);
    let relay = rig.start_streaming();
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
    let good = fs::read(&path).unwrap();
    let newer = String::from_utf8(good.clone()).unwrap().replace("\"format_version\": 1", "\"format_version\": 2");
    let cases: [(&[u8], &[&str]); 4] = [
        (&good[..good.len() / 2], &["[checkpoint_damaged]", "walpost repair --adopt-slot --yes"]),
        (b"", &["[checkpoint_damaged] … empty", "walpost repair --adopt-slot --yes"]),
        (b"{\"checksum\": \"\", \"checkpoint\": {}}", &["[checkpoint_damaged]", "walpost repair --adopt-slot --yes"]),
        (newer.as_bytes(), &["[checkpoint_format_newer] … 2"]),
    ];
    for (content, patterns) in cases {
        fs::write(&path, content).unwrap();
        for command in [&["run"][..], &["init"], &["checkpoint", "show"]] {
            rig.call(command).assert_said(REFUSED, patterns);
        }
    }
    fs::remove_file(&path).unwrap();
    fs::create_dir(&path).unwrap();
    rig.call(&["run"]).assert_said(REFUSED, &["Is a directory", "[checkpoint_file_failed] … checkpoint.path"]);
    fs::remove_dir(&path).unwrap();
    fs::rename(path.parent().unwrap(), rig.walpost.folder().join("elsewhere")).unwrap();
    for command in [&["run"][..], &["init"], &["checkpoint", "forget"], &["repair", "--adopt-slot", "--yes"]] {
        rig.call(command)
            .assert_said(REFUSED, &["No such file or directory", "[checkpoint_file_failed] … checkpoint.path"]);
    }
    fs::create_dir(path.parent().unwrap()).unwrap();
    fs::write(&path, b"damaged").unwrap();
    rig.adopt_slot().assert_said(0, &["loses nothing unless"]);
    rig.insert("key", 10, 10);
    let relay = rig.start_streaming();
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();

    fs::write(&path, b"damaged").unwrap();
    rig.drop_slot();
    rig.adopt_slot().assert_said(4, &["[slot_missing]", "walpost checkpoint forget"]);
}

#[test]
fn relay_keeps_publishing_and_reconnecting_while_directory_is_missing() {
    let (rig, path) = with_a_file("gone");
    let relay = rig.start_streaming();
    // A ready relay has claimed the checkpoint.
    wait_until_ready(&relay);
    let moved = rig.walpost.folder().join("away");
    fs::rename(path.parent().unwrap(), &moved).unwrap();
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.wait_for_log("[checkpoint_file_failed]", LIMIT).unwrap();
    let holder = rig.walsender().unwrap();
    rig.sql(&format!("SELECT pg_terminate_backend({holder})"));
    relay.wait_for_log("[reconnecting]", LIMIT).unwrap();
    rig.insert("key", 10, 10);
    fs::rename(&moved, path.parent().unwrap()).unwrap();
    eventually("the relay to stream again", || rig.walsender().is_some_and(|pid| pid != holder));
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
    rig.call(&["checkpoint", "show"]).assert_success();
}
