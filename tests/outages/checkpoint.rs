//! The checkpoint cannot be written, or is damaged.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::{Relay, Says, toml_string};

use super::{Symptom, assert_recovered, assert_reported, start_ready};
use crate::support::rig::{LIMIT, Rig, WALPOST, eventually};
use crate::support::telemetry::value;

/// The symptom of a store that does not accept writes.
const UNSAVED: Symptom<'_> = Symptom {
    state: "streaming",
    reason: "[checkpoint_overdue]",
    metric: ("walpost_checkpoint_due_seconds", &[]),
    at_least: 1.0,
};

/// Returns a rig whose checkpoint file is in its own directory, and the file's path.
fn file_store_rig(label: &str) -> (Rig, PathBuf) {
    let mut rig = Rig::with_tables(label, &["public.outbox"]);
    let path = rig.walpost.folder().join("disk").join("checkpoint");
    fs::create_dir(path.parent().unwrap()).unwrap();
    rig.configure(|config| {
        config
            .set("checkpoint", "store", r#""file""#)
            .set("checkpoint", "path", &toml_string(&path.display().to_string()))
            .set("checkpoint", "interval_ms", "200")
    });
    rig.init();
    (rig, path)
}

/// Asserts that, while checkpoint writes fail, the relay reports it and delivers rows, but does not advance the slot.
/// Then calls `heal` and asserts that the relay recovers.
#[track_caller]
fn assert_survives_failed_writes(rig: &mut Rig, relay: &Relay, words: &str, heal: impl FnOnce()) {
    let failed = ("walpost_checkpoints_total", &[("outcome", "failed")] as &[_]);
    let lines = relay.log_lines();
    rig.insert(words, 0, 10);
    let end = rig.value("SELECT pg_current_wal_flush_lsn()");
    let line = relay.wait_for_log_since(lines, "[checkpoint_write_failed]", LIMIT).unwrap();
    assert!(line.says(words), "{line}");
    assert_reported(rig, relay, &UNSAVED);
    assert!(value(relay, failed.0, failed.1) >= 1.0);
    rig.insert(words, 10, 10);
    rig.assert_delivered(Repeats::Forbidden);
    assert_eq!(rig.slot(&format!("confirmed_flush_lsn >= '{end}'")), "f", "the slot must not advance");
    heal();
    assert_recovered(rig, relay);
    eventually("the slot to move", || rig.slot(&format!("confirmed_flush_lsn >= '{end}'")) == "t");
}

#[test]
fn full_or_missing_checkpoint_disk_is_reported_while_delivery_continues() {
    let (mut rig, path) = file_store_rig("full");
    let relay = start_ready(&mut rig);
    // The store writes a temporary file first. Point that file at a device that is always full.
    let temporary = path.with_extension("tmp");
    eventually("a pause between checkpoint writes", || symlink("/dev/full", &temporary).is_ok());
    assert_survives_failed_writes(&mut rig, &relay, "No space left on device", || fs::remove_file(&temporary).unwrap());
    let (disk, elsewhere) = (path.parent().unwrap().to_owned(), rig.walpost.folder().join("elsewhere"));
    fs::rename(&disk, &elsewhere).unwrap();
    assert_survives_failed_writes(&mut rig, &relay, "No such file or directory", || {
        fs::rename(&elsewhere, &disk).unwrap();
    });
    relay.kill9().unwrap();
    let relay = start_ready(&mut rig);
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Allowed);
    relay.stop(LIMIT).unwrap().assert_success();
}

/// Runs walpost in its own mount namespace, where `directory` is a bind mount. Needs root.
fn use_mount_namespace(rig: &mut Rig, directory: &Path) {
    let script = rig.walpost.folder().join("walpost-in-a-namespace");
    let text = format!(
        "#!/bin/sh\nexec unshare --mount sh -c 'mount --bind \"$0\" \"$0\" && exec \"$@\"' '{}' '{}' \"$@\"\n",
        directory.display(),
        WALPOST.as_str()
    );
    fs::write(&script, text).unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    // This keeps the rig's directory, which holds the script and the checkpoint.
    rig.walpost.set_program(&script);
}

/// Runs `mount` or `umount` in the relay's mount namespace.
#[track_caller]
fn run_in_namespace(relay: &Relay, words: &[&str], directory: &Path) {
    let mut command = Command::new("nsenter");
    let output =
        command.args(["--mount", "--target", &relay.pid().to_string()]).args(words).arg(directory).output().unwrap();
    assert!(output.status.success(), "{words:?}: {output:?}");
}

#[test]
#[ignore = "needs root to mount a file system"]
fn read_only_checkpoint_disk_is_reported_while_delivery_continues() {
    let (mut rig, checkpoint) = file_store_rig("read_only");
    let disk = checkpoint.parent().unwrap().to_owned();
    let probe = Command::new("unshare").args(["--mount", "mount", "-t", "tmpfs", "none"]).arg(&disk).output();
    assert!(probe.unwrap().status.success(), "cannot mount a tmpfs; run this test as root");
    use_mount_namespace(&mut rig, &disk);
    let relay = start_ready(&mut rig);
    // Add a second mount, because the kernel cannot remount one read-only while a file on it is open for writing.
    let path = disk.display().to_string();
    run_in_namespace(&relay, &["mount", "--bind", &path], &disk);
    run_in_namespace(&relay, &["mount", "-o", "remount,bind,ro"], &disk);
    assert_survives_failed_writes(&mut rig, &relay, "Read-only file system", || {
        run_in_namespace(&relay, &["umount"], &disk);
    });
    relay.stop(LIMIT).unwrap().assert_success();
}

/// Asserts that the start fails with this exit code and these patterns, and that nothing is lost after `fix`.
#[track_caller]
fn assert_refused_until_fixed(rig: &mut Rig, damage: &str, code: i32, words: &[&str], fix: impl FnOnce(&Rig)) {
    rig.insert(damage, 0, 10);
    rig.start().wait(LIMIT).unwrap().assert_said(code, words);
    rig.call(&["status", "--json"]).assert_said(10, &[r#""healthy":false"#, words[0]]);
    fix(rig);
    let relay = start_ready(rig);
    rig.assert_delivered(Repeats::Allowed);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn damaged_or_foreign_checkpoint_file_prevents_a_start_until_fixed() {
    let (mut rig, path) = file_store_rig("damaged");
    let relay = start_ready(&mut rig);
    rig.insert("before", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
    let adopt = |rig: &Rig| rig.adopt_slot().assert_success();
    let good = fs::read_to_string(&path).unwrap();
    fs::write(&path, good.replacen("\"position\"", "\"positron\"", 1)).unwrap();
    assert_refused_until_fixed(
        &mut rig,
        "corrupted",
        11,
        &["[checkpoint_damaged]", "walpost repair --adopt-slot --yes"],
        adopt,
    );
    let good = fs::read(&path).unwrap();
    fs::write(&path, &good[..good.len() / 2]).unwrap();
    assert_refused_until_fixed(
        &mut rig,
        "truncated",
        11,
        &["[checkpoint_damaged]", "walpost repair --adopt-slot --yes"],
        adopt,
    );
    let (other, elsewhere) = file_store_rig("damaged_other");
    let good = fs::read(&path).unwrap();
    fs::copy(&elsewhere, &path).unwrap();
    let other_name = other.database.name().to_owned();
    assert_refused_until_fixed(&mut rig, "foreign", 34, &["[checkpoint_of_other_relay]", &other_name], |_| {
        fs::write(&path, good).unwrap();
    });
}

#[test]
fn checkpoint_file_damaged_at_runtime_stops_the_relay_with_a_hint() {
    let (mut rig, path) = file_store_rig("damaged_now");
    let relay = start_ready(&mut rig);
    rig.insert("before", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    // Repeat the damage, because a concurrent checkpoint write can overwrite it.
    let mut seq = 0..;
    eventually("the relay to exit", || {
        fs::write(&path, "{").unwrap();
        rig.insert("after", seq.next().unwrap(), 1);
        !relay.is_running()
    });
    relay.wait(LIMIT).unwrap().assert_said(11, &["[checkpoint_damaged]", "walpost repair --adopt-slot --yes"]);
    rig.adopt_slot().assert_success();
    let relay = start_ready(&mut rig);
    rig.assert_delivered(Repeats::Allowed);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn locked_checkpoint_table_is_reported_and_a_dropped_one_needs_init() {
    let mut rig = Rig::ready("table", &["public.outbox"]);
    rig.configure(|config| config.set("checkpoint", "interval_ms", "200"));
    let relay = start_ready(&mut rig);
    std::thread::scope(|scope| {
        let database = rig.database.url();
        let lock = "BEGIN; LOCK TABLE walpost.checkpoint; SELECT pg_sleep(60); COMMIT";
        scope.spawn(move || Command::new("psql").args(["--no-psqlrc", "-qc", lock, &database]).output());
        let holder = "SELECT pid FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND granted AND relation = 'walpost.checkpoint'::regclass";
        eventually("the table to be locked", || rig.database.value(holder).is_ok());
        rig.insert("locked", 0, 10);
        // `walpost status` waits for the lock too, but only until its statement timeout.
        assert_reported(&rig, &relay, &UNSAVED);
        rig.assert_delivered(Repeats::Forbidden);
        assert!(value(&relay, "walpost_checkpoint_due_seconds", &[]) >= 1.0);
        rig.sql(&format!("SELECT pg_terminate_backend(({holder}))"));
    });
    assert_recovered(&rig, &relay);
    rig.sql("DROP TABLE walpost.checkpoint");
    rig.insert("dropped", 0, 10);
    relay.wait(LIMIT).unwrap().assert_said(4, &["walpost.checkpoint", "walpost init"]);
    rig.init();
    let relay = start_ready(&mut rig);
    assert_recovered(&rig, &relay);
    rig.assert_delivered(Repeats::Allowed);
    relay.stop(LIMIT).unwrap().assert_success();
}
