//! Validation against JSON Schemas, in the relay and with `walpost contract check`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use walpost_testkit::relay::{Config, Says as _, Walpost, toml_string};

use crate::support::dlq::{open, wait_for_open};
use crate::support::events::stop;
use crate::support::rig::{LIMIT, Rig, WALPOST};

const VALID: &str = r#"{"order_id": 1, "items": [], "total": {"cents": 12345678901234567890123, "currency": "EUR"}}"#;

/// Copies the example directory of the manual.
fn example(parent: &Path, name: &str) -> PathBuf {
    let directory = parent.join(name);
    let status = Command::new("cp").arg("-r").arg("examples/contracts").arg(&directory).status();
    assert!(status.unwrap().success());
    directory
}

fn replace(path: &Path, old: &str, new: &str) {
    let text = fs::read_to_string(path).unwrap();
    assert!(text.contains(old), "{text}");
    fs::write(path, text.replace(old, new)).unwrap();
}

#[test]
fn violations_become_dead_letters_and_replay_with_a_corrected_schema() {
    let mut rig = Rig::empty("contracts");
    rig.sql(
        "CREATE TABLE events (id serial PRIMARY KEY, aggregateid text, type text DEFAULT 'OrderCreated', \
         schema_version int, payload text)",
    );
    rig.add_table("public.events", "events", &[]);
    let directory = example(rig.walpost.folder(), "contracts");
    let contract = |more: &str| format!("{{ directory = {}{more} }}", toml_string(directory.to_str().unwrap()));
    rig.configure(|config| config.outbox_key("contract", &contract("")));
    rig.init();
    let (coupon, free) =
        (VALID.replace("[]", r#"[], "coupon": 7"#), VALID.replace("[]", r#"[{"sku": "opal", "quantity": 0}]"#));
    rig.sql(&format!(
        "INSERT INTO events (aggregateid, schema_version, payload) VALUES ('a', NULL, '{coupon}'), ('b', 2, '{coupon}'), \
         ('c', 1, '{free}'), ('d', 3, '{VALID}'), ('e', 1, 'opal'), ('f', 1, repeat('[', 1000000)), \
         ('g', 1, repeat(' ', 9000000) || '{VALID}'), ('h', 9, NULL)"
    ));
    let relay = rig.start_streaming();
    wait_for_open(&rig, 6);
    let expected = [
        r#"[contract_violated] … OrderCreated.v2.json: $.coupon fails the rule "type""#,
        r#"[contract_violated] … $.items[0].quantity fails the rule "minimum" (1)"#,
        "[contract_missing] … OrderCreated.v3.json",
        "[payload_not_json]",
        "[payload_too_large] … nesting",
        "[payload_too_large] … 8 MiB",
    ];
    for (entry, expected) in open(&rig, &[]).iter().zip(expected) {
        let reason = entry["reason"].as_str().unwrap();
        assert!(reason.says(expected) && !reason.contains("opal"), "{reason}");
    }
    let values = |count| {
        let mut records = rig.consumer().read_count(count, LIMIT).unwrap().to_vec();
        records.sort_by_key(|record| record.key.clone());
        records
            .into_iter()
            .map(|record| record.value.map(|value| String::from_utf8(value).unwrap()))
            .collect::<Vec<_>>()
    };
    assert_eq!(values(2), [Some(coupon), None]);
    stop(relay);

    replace(&directory.join("OrderCreated.v1.json"), r#""minimum": 1"#, r#""minimum": 0"#);
    rig.configure(|config| config.outbox_key("contract", &contract(r#", on_missing_schema = "publish""#)));
    let relay = rig.start_streaming();
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    wait_for_open(&rig, 4);
    assert_eq!(rig.consumer().read_count(4, LIMIT).unwrap().len(), 4);
    stop(relay);
    rig.sql("ALTER TABLE events RENAME type TO kind");
    rig.call(&["check"]).assert_said(5, &["[column_missing] … type"]);
}

/// Runs `walpost contract check`, and returns its standard output. The patterns may also match standard error.
#[track_caller]
fn assert_check(directory: &Path, flags: &[&str], (code, pattern): (i32, &str)) -> String {
    let ended = Command::new(&*WALPOST).args(["contract", "check"]).arg(directory).args(flags).output().unwrap();
    let [output, log] = [ended.stdout, ended.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert!(ended.status.code() == Some(code) && (output.says(pattern) || log.says(pattern)), "{output}{log}");
    output
}

#[test]
fn check_reports_samples_and_breaking_changes() {
    let walpost = Walpost::new(&*WALPOST, &Config::default()).unwrap();
    let [released, directory] = ["released", "new"].map(|name| example(walpost.folder(), name));
    let against = ["--against", released.to_str().unwrap(), "--json"];
    assert_check(&directory, &against[..2], (0, "check passed: 2 schemas and 1 sample"));

    replace(
        &directory.join("OrderCreated.v2.json"),
        r#""sku": { "type": "string" }"#,
        r#""sku": { "type": "integer" }"#,
    );
    assert_check(&directory, &[], (5, "[contract_field_retyped] … $.items[*].sku changed from string to integer"));
    fs::remove_file(directory.join("OrderCreated.v2.json")).unwrap();
    replace(&directory.join("common/money.json"), "cents", "amount");
    fs::write(directory.join("samples/Unknown.v1.json"), "{}").unwrap();
    fs::write(directory.join("OrderPaid.json"), "{}").unwrap();
    let output = assert_check(&directory, &against, (5, "OrderPaid.json"));
    let codes = output.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["code"].clone());
    let expected = [
        "contract_unused",
        "contract_violated",
        "contract_missing",
        "contract_field_required",
        "contract_field_removed",
        "contract_removed",
    ];
    assert_eq!(codes.collect::<Vec<_>>(), expected);
}

#[test]
fn links_work_within_the_directory_only() {
    let walpost = Walpost::new(&*WALPOST, &Config::default()).unwrap();
    let mounted = walpost.folder().join("mounted");
    fs::create_dir(&mounted).unwrap();
    // Kubernetes mounts a ConfigMap like this.
    example(&mounted, "..data");
    for name in ["OrderCreated.v1.json", "common"] {
        std::os::unix::fs::symlink(Path::new("..data").join(name), mounted.join(name)).unwrap();
    }
    assert_check(&mounted, &[], (0, "1 schema"));
    let outside = example(walpost.folder(), "outside");
    std::os::unix::fs::symlink(outside.join("OrderCreated.v2.json"), mounted.join("OrderCreated.v2.json")).unwrap();
    assert_check(&mounted, &[], (2, "[contract_unreadable] … leaves the contract directory"));
}
