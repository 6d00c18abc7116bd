//! Decryption and key loading. The fixture was made from the specification with Python's `cryptography` package.

use std::fs;
use std::os::unix::fs::symlink;
use std::sync::LazyLock;

use walpost_inbox::{Decryptor, Error, ErrorKind, Keyring};
use walpost_testkit::servers::Scratch;

static FIXTURE: LazyLock<serde_json::Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../../../tests/fixtures/formats/encrypted-record-1.json")).unwrap()
});

fn fixture(name: &str) -> &'static str {
    FIXTURE[name].as_str().unwrap()
}

fn headers() -> [(&'static str, Option<&'static str>); 3] {
    [("id", Some("1")), ("walpost.key_id", Some(fixture("key_id"))), ("walpost.salt", Some(fixture("salt")))]
}

fn decryptor_with(key: &str) -> Decryptor {
    let mut keyring = Keyring::new();
    keyring.insert(fixture("key_id"), key).unwrap();
    keyring.decryptor(headers()).unwrap()
}

#[track_caller]
fn assert_decrypts(decryptor: &Decryptor) {
    let decrypted = decryptor.payload(fixture("payload").as_bytes()).unwrap();
    assert_eq!(str::from_utf8(&decrypted).unwrap(), fixture("decrypted_payload"));
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, Error>, kind: ErrorKind, part: &str) {
    let error = result.unwrap_err();
    assert!(error.kind() == kind && error.to_string().contains(part), "{error:?}");
    for secret in ["ada@example.com", &fixture("key_base64")[..12], &fixture("key_hex")[..12]] {
        assert!(!format!("{error:?}").contains(secret), "{error:?}");
    }
}

#[test]
fn decrypts_format_1_and_keeps_all_other_bytes() {
    let decryptor = decryptor_with(fixture("key_base64"));
    assert_decrypts(&decryptor);
    assert_eq!(*decryptor.value(fixture("header").as_bytes()).unwrap(), *b"\x00\xff203.0.113.7");
    assert_eq!(*decryptor.value(fixture("field").as_bytes()).unwrap(), *br#""ada@example.com""#);
    for unchanged in ["", "plain", fixture("value_of_another_record")] {
        assert_eq!(decryptor.value(unchanged.as_bytes()).unwrap(), unchanged.as_bytes());
        assert_eq!(decryptor.payload(unchanged.as_bytes()).unwrap(), unchanged.as_bytes());
    }
    let whole_document = format!("\"{}\"", fixture("field"));
    assert_eq!(*decryptor.payload(whole_document.as_bytes()).unwrap(), *br#""ada@example.com""#);
}

#[test]
fn record_without_the_headers_is_unchanged() {
    let decryptor = Keyring::new().decryptor([("id", Some("1")), ("walpost.salt", None)]).unwrap();
    assert_eq!(decryptor.payload(fixture("payload").as_bytes()).unwrap(), fixture("payload").as_bytes());
    assert_eq!(decryptor.value(fixture("header").as_bytes()).unwrap(), fixture("header").as_bytes());
}

#[test]
fn rejects_an_unknown_key_and_incomplete_headers() {
    let mut keyring = Keyring::new();
    keyring.insert("older", fixture("key_hex")).unwrap();
    assert_fails(
        keyring.decryptor(headers()),
        ErrorKind::UnknownKey,
        r#""2026-12", but the keyring has only ["older"]"#,
    );
    let [_, id, salt] = headers();
    for headers in [&[id][..], &[salt], &[id, ("walpost.salt", Some("short"))]] {
        assert_fails(keyring.decryptor(headers.iter().copied()), ErrorKind::InvalidInput, "walpost.salt");
    }
}

#[test]
fn rejects_every_altered_or_truncated_value_and_a_wrong_key() {
    const FAILED: &str = "[inbox_decryption_failed]";
    let (decryptor, value) = (decryptor_with(fixture("key_hex")), fixture("field").as_bytes());
    for at in "enc:v1:".len() + fixture("salt").len()..value.len() {
        let mut altered = value.to_vec();
        altered[at] = if value[at] == b'A' { b'B' } else { b'A' };
        for damaged in [&altered, &value[..at]] {
            assert_fails(decryptor.value(damaged), ErrorKind::Undecryptable, FAILED);
            assert_fails(decryptor.payload(&[b"[\"", damaged, b"\"]"].concat()), ErrorKind::Undecryptable, FAILED);
        }
    }
    assert_fails(decryptor_with(&"00".repeat(32)).value(value), ErrorKind::Undecryptable, FAILED);
}

#[test]
fn rejects_a_value_that_is_not_a_whole_string() {
    const EMBEDDED: &str = "[inbox_ciphertext_embedded]";
    let (decryptor, value) = (decryptor_with(fixture("key_hex")), fixture("field"));
    let double_encoded = serde_json::to_string(fixture("payload")).unwrap();
    for payload in [double_encoded, format!("\"see {value}\""), format!("\0\0\0\0\x01{value}")] {
        assert_fails(decryptor.payload(payload.as_bytes()), ErrorKind::Undecryptable, EMBEDDED);
        assert_fails(decryptor.value(payload.as_bytes()), ErrorKind::Undecryptable, EMBEDDED);
    }
}

#[test]
fn loads_a_kubernetes_secret_with_keys_as_editors_save_them() {
    let scratch = Scratch::new("keyring").unwrap();
    let (mount, base64, hex) = (scratch.path(), fixture("key_base64"), fixture("key_hex"));
    fs::create_dir(mount.join("..2026_12_01")).unwrap();
    symlink("..2026_12_01", mount.join("..data")).unwrap();
    symlink("..data/2026-12.key", mount.join("2026-12.key")).unwrap();
    for ignored in ["README", "._2026-12.key"] {
        fs::write(mount.join(ignored), "not a key").unwrap();
    }
    let url_safe = base64.replace('+', "-").replace('/', "_").replace('=', "");
    for text in [format!("{base64}\n"), format!("\u{feff} {hex}\r\n"), hex.to_uppercase(), url_safe] {
        fs::write(mount.join("..data/2026-12.key"), text).unwrap();
        let keyring = Keyring::from_directory(mount).unwrap();
        let decryptor = keyring.decryptor(headers()).unwrap();
        assert_decrypts(&decryptor);
        let expected = r#"Keyring { ids: ["2026-12"], .. } Decryptor { key_id: Some("2026-12"), .. }"#;
        assert_eq!(format!("{keyring:?} {decryptor:?}"), expected);
    }
}

#[test]
fn rejects_missing_and_malformed_keys_without_showing_them() {
    let scratch = Scratch::new("keyring_bad").unwrap();
    let directory = scratch.path().join("keys");
    assert_fails(Keyring::from_directory(&directory), ErrorKind::InvalidKey, "No such file");
    fs::create_dir(&directory).unwrap();
    assert_fails(Keyring::from_directory(&directory), ErrorKind::InvalidKey, "no *.key file");
    for text in ["", &fixture("key_hex")[..62], &fixture("key_base64")[..40], &"é".repeat(32)] {
        fs::write(directory.join("a.key"), text).unwrap();
        assert_fails(Keyring::from_directory(&directory), ErrorKind::InvalidKey, "a.key: it is not 32 bytes");
        assert_fails(Keyring::new().insert(fixture("key_hex"), text), ErrorKind::InvalidKey, "not 32 bytes");
    }
}
