//! A release's plain and encrypted archives still give back every pruned row.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use walpost_testkit::relay::toml_string;
use walpost_testkit::servers::Scratch;

use super::{fixture_paths, save};
use crate::support::rig::{Rig, WALPOST};

/// The key of the encrypted archives. It protects nothing else.
const KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\n";

/// The file beside the archives that lists their rows, as PostgreSQL's `row_to_json` wrote them before the prune.
const ROWS_FILE: &str = "rows.jsonl";

const OUTBOX: &str = "CREATE TABLE outbox (id int PRIMARY KEY, aggregatetype text DEFAULT 'order', aggregateid text, \
                      payload jsonb, created_at timestamptz)";

const ROWS: &str = r#"
INSERT INTO outbox (id, aggregateid, payload, created_at)
SELECT n, nullif(n % 3, 0), jsonb_build_object('text', E'größer "\n', 'n', n), now() - interval '1 day' * (10 - n)
FROM generate_series(1, 8) AS n"#;

fn write_key(directory: &Path) -> PathBuf {
    let path = directory.join("compat.key");
    fs::write(&path, KEY).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn sorted_lines(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

/// Prunes half of the rows into a plain archive and half into an encrypted one.
fn record(directory: &Path) {
    let mut rig = Rig::empty("compat_archives");
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]));
    rig.sql(OUTBOX);
    rig.init();
    rig.sql(ROWS);
    let rows = rig.sql("SELECT row_to_json(outbox) FROM outbox ORDER BY id").concat();
    fs::write(directory.join(ROWS_FILE), rows.join("\n") + "\n").unwrap();
    rig.catch_up();
    let archive = directory.to_str().unwrap();
    rig.call(&["prune", "--older-than", "132h", "--archive", archive, "--yes"]).assert_success();
    let key = write_key(rig.walpost.folder());
    rig.configure(|config| config.set("retention", "archive_key_file", &toml_string(key.to_str().unwrap())));
    rig.call(&["prune", "--older-than", "1d", "--archive", archive, "--yes"]).assert_success();
}

fn assert_opens(directory: &Path) {
    let mut archives = files_in(directory);
    archives.retain(|path| !path.ends_with(ROWS_FILE));
    for extension in ["gz", "enc"] {
        assert!(archives.iter().any(|path| path.extension().unwrap() == extension), "{archives:?}");
    }
    let scratch = Scratch::new("compat_key").unwrap();
    let mut command = Command::new(&*WALPOST);
    command.args(["archive", "read"]).args(archives).arg("--key-file").arg(write_key(scratch.path()));
    let read = command.output().unwrap();
    assert!(read.status.success(), "{read:?}");
    let printed = String::from_utf8(read.stdout).unwrap();
    let expected = fs::read_to_string(directory.join(ROWS_FILE)).unwrap();
    assert_eq!(sorted_lines(&printed), sorted_lines(&expected));
}

#[test]
fn released_archives_give_back_every_row() {
    for directory in fixture_paths("archives") {
        assert_opens(&directory);
    }
}

#[test]
#[ignore = "slow: records a fixture; run it with WALPOST_RECORD set to keep it"]
fn archives_recorded_from_this_build_give_back_every_row() {
    let scratch = Scratch::new("compat_archives").unwrap();
    record(scratch.path());
    for path in files_in(scratch.path()) {
        save(&format!("archives/{}", path.file_name().unwrap().display()), fs::read(&path).unwrap());
    }
    assert_opens(scratch.path());
}
