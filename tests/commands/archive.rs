//! Encrypted archives, and `walpost archive read`.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use walpost_testkit::relay::{Says as _, toml_string};
use walpost_testkit::servers::Scratch;

use crate::support::events::events_rig;
use crate::support::rig::WALPOST;

/// Made from the format's description with Python's `cryptography` package. It holds two chunks, with the rows
/// `{"id":1}` to `{"id":1500}` in a gzip stream without compression.
const FORMAT_1: &[u8] = include_bytes!("../fixtures/formats/archive-1.jsonl.gz.enc");
const FORMAT_1_KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\n";

/// Writes a file that only its owner can read, and returns its path.
fn write(directory: &Path, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = directory.join(name);
    fs::write(&path, content).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Runs `walpost archive read` without a configuration, and returns its exit code, output and errors.
fn run(arguments: &[&str]) -> (Option<i32>, String, String) {
    let mut command = Command::new(&*WALPOST);
    let ended = command.args(["archive", "read"]).args(arguments).env_remove("WALPOST_CONFIG").output().unwrap();
    (ended.status.code(), String::from_utf8(ended.stdout).unwrap(), String::from_utf8(ended.stderr).unwrap())
}

#[track_caller]
fn read(arguments: &[&str]) -> String {
    let (code, output, errors) = run(arguments);
    assert_eq!((code, errors.as_str()), (Some(0), ""));
    output
}

#[track_caller]
fn assert_fails(arguments: &[&str], message: &str) {
    let (code, output, errors) = run(arguments);
    assert!(code == Some(2) && errors.says(message) && !errors.contains("abababab"), "{code:?}: {errors}");
    assert!(output.lines().all(|line| line.ends_with('}')), "a part of a row was printed");
}

fn files_in(directory: &Path) -> Vec<String> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path().to_str().unwrap().to_owned()).collect()
}

#[test]
#[ignore = "slow: runs many commands"]
fn prune_encrypts_its_archives_and_read_restores_them_across_a_key_rotation() {
    const MARKER: &str = "marker-5f1c9a";
    let (mut rig, _) = events_rig("archive_encrypted");
    let directory = rig.walpost.folder().join("archive");
    fs::create_dir(&directory).unwrap();
    let keys =
        [("old.key", "ab"), ("new.key", "cd")].map(|(name, byte)| write(rig.walpost.folder(), name, byte.repeat(32)));
    rig.init();
    rig.sql(&format!(
        "INSERT INTO events (aggregateid, payload, created_at) SELECT 'a', '{MARKER} ' || md5(n::text), \
         now() - interval '10 days' * (1 + n % 3) FROM generate_series(1, 3000) AS n"
    ));
    rig.catch_up();
    for (age, key) in [("25d", None), ("15d", keys.first()), ("5d", keys.last())] {
        if let Some(key) = key {
            rig.configure(|config| config.set("retention", "archive_key_file", &toml_string(key)));
        }
        let prune = ["prune", "--older-than", age, "--archive", directory.to_str().unwrap(), "--yes"];
        rig.call(&prune).assert_said(0, &["removed 1000 rows"]);
    }
    let files = files_in(&directory);
    let encrypted: Vec<_> = files.iter().filter(|path| path.ends_with(".v1.jsonl.gz.enc")).collect();
    assert_eq!((files.len(), encrypted.len()), (3, 2), "{files:?}");
    for path in encrypted {
        // Compression alone would hide the marker too, so also look for a gzip header.
        let bytes = fs::read(path).unwrap();
        for plain in [MARKER.as_bytes(), b"\x1f\x8b\x08\0\0\0\0\0"] {
            assert!(!bytes.windows(plain.len()).any(|window| window == plain), "{path}");
        }
    }
    let mut arguments: Vec<&str> = files.iter().map(String::as_str).collect();
    arguments.extend(["--key-file", &keys[0]]);
    assert_fails(&arguments, "[archive_key_missing] … \"new\"");
    arguments.extend(["--key-file", &keys[1]]);
    let printed = read(&arguments);
    let rows = printed.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let marked = rows.filter(|row| row["payload"].as_str().unwrap().starts_with(MARKER));
    let mut ids: Vec<i64> = marked.map(|row| row["id"].as_i64().unwrap()).collect();
    ids.sort_unstable();
    assert_eq!(ids, (1..=3000).collect::<Vec<_>>());
}

#[test]
fn read_prints_format_1_without_a_configuration_and_explains_each_failure() {
    let scratch = Scratch::new("archive_read").unwrap();
    let directory = scratch.path();
    let (archive, renamed_key) = (write(directory, "a.enc", FORMAT_1), write(directory, "renamed.key", FORMAT_1_KEY));
    let printed = read(&[&archive, "--key-file", &renamed_key]);
    assert!(printed.lines().eq((1..=1500).map(|id| format!("{{\"id\":{id}}}"))), "{printed:?}");

    assert_fails(&[&archive], "[archive_key_missing] … \"2026-12\" … --key-file");
    for (key, code) in [("ab".repeat(32), "[archive_key_wrong]"), ("ab".repeat(20), "[key_file_invalid]")] {
        assert_fails(&[&archive, "--key-file", &write(directory, "2026-12.key", key)], code);
    }
    assert_fails(&["no such file"], "[archive_unreadable] … no such file");
    let mut plain = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    plain.write_all(printed.as_bytes()).unwrap();
    let plain = plain.finish().unwrap();
    for (content, code) in [
        (&FORMAT_1[..FORMAT_1.len() - 1], "[archive_damaged]"),
        (&FORMAT_1[..20], "[archive_damaged]"),
        (&[FORMAT_1, b"\n"].concat(), "[archive_damaged]"),
        (&plain[..plain.len() / 2], "[archive_damaged]"),
        (b"WALPOSTE\x02", "[archive_format_newer]"),
        (b"", "[archive_unreadable]"),
    ] {
        assert_fails(&[&write(directory, "damaged", content), "--key-file", &renamed_key], code);
    }
}
