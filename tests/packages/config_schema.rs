//! Checks `walpost config schema` with Taplo, the validator that editors use.

use std::process::{Command, Output};

use walpost::config::raw;
use walpost_testkit::servers::Tool;

use crate::support::manual::{blocks, documents};
use crate::support::rig::WALPOST;
use crate::support::temp_dir::TempDir;

/// Unusual spellings that the relay accepts. Each follows an `[[outbox]]` section.
const VALID: &[&str] = &[
    "[limits]\nin_flight_records = ' +500 '\nin_flight_bytes = 16777216",
    "[limits]\nin_flight_records = '${RECORDS:-5000}'\nin_flight_bytes = '${env:MIB:-16}MiB'",
    "[limits]\nin_flight_records = 0x100\nin_flight_bytes = '16777216'",
    "[stop]\ntimeout_ms = '2000'",
    "[stop]\ntimeout_ms = ' 1m 1.5 S '",
    "[stop]\ntimeout_ms = '1w'",
    "[stop]\ntimeout_ms = '5 weeks'",
    "[stop]\ntimeout_ms = '0d0h0m1s1ms'",
    "[stop]\ntimeout_ms = '0day0hr0MIN1sec1msec'",
    "[stop]\ntimeout_ms = '0days0hour0mins1secs1millis'",
    "[stop]\ntimeout_ms = '0hours0minute1second1millisecond'",
    "[stop]\ntimeout_ms = '0minutes1Seconds1milliseconds'",
    "[log]\nformat = ' JSON '",
    "[log]\nformat = '${env:FORMAT:-text}'",
    "[outbox.router]\nroute.by.field = 'type'\n'table.expand'.json.payload = true",
    "[outbox.router]\n'table.fields.additional.placement' = ['type:header', 'seq:header']",
    "[outbox.router]\n'table.field.payload' = 'body'\n'route.topic.replacement' = '${routedByValue}'",
    "[outbox.connect]\n'value.converter' = 'JsonConverter'\n'value.converter.schemas.enable' = false",
    "[outbox.connect]\n'value.converter' = 'JsonConverter'\nvalue.converter.schemas.enable = false",
    "[outbox.backfill]\norder_by = ['created_at', 'id']",
];

const VALID_SIZES: &[&str] =
    &["9000000B", "9000kB", "9000 KiB", "9000ki", "9.25MB", "9mib", "9Mi", "1gb", "1GiB", "1Gi"];

const INVALID: &[&str] = &[
    "tabel = 'outbox'",
    "[limit]",
    "[limits]\nin_flight_record = 5",
    "[[limits]]",
    "[limits]\nin_flight_records = -1",
    "[limits]\nin_flight_records = 1.5",
    "[limits]\nin_flight_records = 'many'",
    "[limits]\nin_flight_records = '$RECORDS'",
    "[limits]\nin_flight_bytes = '16M'",
    "[stop]\ntimeout_ms = '5 months'",
    "[stop]\ntimeout_ms = '5M'",
    "[stop]\ntimeout_ms = true",
    "[log]\nformat = 'yaml'",
    "[log]\nformat = 'jsonl'",
    "[log]\nlevel = 3",
    "router = 'default'",
    "[outbox.router]\n'route.by.feild' = 'type'",
    "[outbox.connect]\n'value.convertor' = 'JsonConverter'",
];

/// A directory with the schema, as the reference page tells users to set it up.
struct Editor(TempDir);

impl Editor {
    fn new() -> Self {
        let (directory, output) =
            (TempDir::new(), Command::new(&*WALPOST).args(["config", "schema"]).output().unwrap());
        assert!(output.status.success(), "{output:?}");
        directory.write("walpost.schema.json", &String::from_utf8(output.stdout).unwrap());
        Self(directory)
    }

    fn validate(&self, files: &[String]) -> Output {
        let write = |(index, text)| {
            self.0.write(&format!("{index}.toml"), &format!("#:schema ./walpost.schema.json\n{text}\n"))
        };
        let paths: Vec<String> = files.iter().enumerate().map(write).collect();
        let mut taplo = Tool::TAPLO.command().unwrap();
        taplo.args(["check", "--no-auto-config"]).args(paths).current_dir(self.0.path()).output().unwrap()
    }

    #[track_caller]
    fn assert_accepts(&self, files: &[String]) {
        let output = self.validate(files);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    fn relay_accepts(&self, file: &str) -> bool {
        let path = self.0.write("walpost.toml", file);
        Command::new(&*WALPOST).args(["config", "check", "-c", &path]).output().unwrap().status.success()
    }
}

/// Returns a whole configuration with these lines under `[source]`, and these after the outbox.
fn file(source: &str, rest: &str) -> String {
    format!(
        "[source]\nurl = 'postgres://u@127.0.0.1/d'\n{source}\n[sink]\ntype = 'null'\n[[outbox]]\ntable = 't'\n{rest}"
    )
}

#[test]
#[ignore = "slow: installs Taplo"]
fn schema_accepts_the_documented_examples_and_every_key() {
    let mut files = Vec::new();
    for (_, text) in documents() {
        for block in blocks(&text, "toml") {
            let lacks_outbox = block.contains("[outbox.") && !block.contains("[[outbox]]");
            files.push(if lacks_outbox { format!("[[outbox]]\n{block}") } else { block.to_owned() });
        }
    }
    assert!(files.len() > 10, "only {} examples", files.len());
    for section in raw::manual() {
        let parent = if section.header.contains("[outbox.") { "[[outbox]]\n" } else { "" };
        for key in &section.keys {
            files.extend(key.samples.map(|value| format!("{parent}{}\n{} = {value}", section.header, key.name)));
        }
    }
    Editor::new().assert_accepts(&files);
}

#[test]
#[ignore = "slow: installs Taplo"]
fn schema_and_relay_agree_on_spellings_and_mistakes() {
    let editor = Editor::new();
    let mut valid: Vec<String> = VALID.iter().map(|rest| file("", rest)).collect();
    valid.extend(VALID_SIZES.iter().map(|size| file("", &format!("[dead_letter]\nparked_bytes = '{size}'"))));
    valid.extend(["create = 'True'", "create = '${CREATE:-false}'", "publication = ['a']"].map(|key| file(key, "")));
    for text in &valid {
        assert!(editor.relay_accepts(text), "the relay rejects:\n{text}");
    }
    editor.assert_accepts(&valid);

    let mut invalid: Vec<String> = INVALID.iter().map(|rest| file("", rest)).collect();
    invalid.extend(["create = 'yes'", "create = 1", "publication = [1]", "name = 'orders'"].map(|key| file(key, "")));
    invalid.push(file("", "").replace("[[outbox]]", "[outbox]"));
    for text in invalid {
        assert!(!editor.relay_accepts(&text), "the relay accepts:\n{text}");
        assert!(toml::de::DeTable::parse(&text).is_ok(), "a syntax error would not test the schema:\n{text}");
        // Only the exit code is reliable, because Taplo can exit before it has flushed its errors.
        assert_eq!(editor.validate(std::slice::from_ref(&text)).status.code(), Some(1), "{text}");
    }
}
