//! The relay encrypts, and `walpost-inbox` decrypts.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use walpost_inbox::{ErrorKind, Keyring};
use walpost_testkit::consumer::Received;
use walpost_testkit::relay::toml_string;

use crate::support::rig::{LIMIT, Rig};

const PAYLOAD: &str =
    r#"{"card":{"number":123456789012345678901234567890.10,"name":"Zoë \"Z\""},"id":98765432109876543210987654321}"#;
const CLIENT_IP: &str = "203.0.113.7";
const RULES: &str = r#"[{ path = "$.card.*", action = "encrypt" }, { header = "client_ip", action = "encrypt" }]"#;

fn headers(record: &Received) -> impl Iterator<Item = (&String, Option<&Vec<u8>>)> {
    record.headers.iter().map(|(name, value)| (name, value.as_ref()))
}

#[test]
fn inbox_decrypts_fields_and_headers_from_before_and_after_a_key_rotation() {
    let mut rig = Rig::empty("decryption");
    rig.sql("CREATE TABLE events (id serial PRIMARY KEY, aggregateid text, payload json, headers json)");
    rig.add_table("public.events", "events", &[]);
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#).outbox_key("redact", RULES));
    let (directory, mut keyrings) = (rig.walpost.folder().join("keys"), Vec::new());
    fs::create_dir(&directory).unwrap();
    for (name, key) in [("old.key", "ab".repeat(32)), ("new.key", format!("{}=\n", "A".repeat(43)))] {
        let path = directory.join(name);
        fs::write(&path, key).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        keyrings.push(Keyring::from_directory(&directory).unwrap());
        rig.configure(|config| config.set("redaction", "encryption_key_file", &toml_string(path.to_str().unwrap())));
        rig.init();
        rig.sql(&format!(r#"INSERT INTO events VALUES (DEFAULT, 'a', '{PAYLOAD}', '{{"client_ip": "{CLIENT_IP}"}}')"#));
        rig.catch_up();
    }
    let records = rig.consumer().read_to_end(LIMIT).unwrap().to_vec();
    let key_ids: Vec<_> = records.iter().map(|record| record.header("walpost.key_id")).collect();
    assert_eq!(key_ids, [Some("old"), Some("new")]);
    assert_eq!(keyrings[0].decryptor(headers(&records[1])).unwrap_err().kind(), ErrorKind::UnknownKey);
    for record in &records {
        let (payload, client_ip) = (record.value_text(), record.header("client_ip").unwrap());
        assert!(!payload.contains("Zoë") && !payload.contains("1234567890") && client_ip != CLIENT_IP, "{record:?}");
        let decryptor = keyrings[1].decryptor(headers(record)).unwrap();
        assert_eq!(str::from_utf8(&decryptor.payload(payload.as_bytes()).unwrap()).unwrap(), PAYLOAD);
        assert_eq!(decryptor.value(client_ip.as_bytes()).unwrap(), CLIENT_IP.as_bytes());
    }
}
