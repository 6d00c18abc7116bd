use aes_gcm::aead::Aead as _;
use aes_gcm::{Aes256Gcm, KeyInit as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use walpost_core::record::{Header, Headers};

use super::cipher::{KEY_ID_HEADER, SALT_HEADER};
use super::*;
use crate::volatile::stable_value;

fn key() -> Key {
    Key::parse("k1", &"0b".repeat(32)).unwrap()
}

fn redactor(rules: &[(&str, Action)]) -> Redactor {
    Redactor::new(rules.iter().map(|(path, action)| (path.parse().unwrap(), action.clone())).collect(), Vec::new())
}

fn redact(rules: &[(&str, Action)], payload: &str) -> Result<String, String> {
    redactor(rules)
        .start(&Spellings::default())
        .payload(payload.as_bytes())
        .map(Option::unwrap)
        .map_err(|error| error.to_string())
}

fn decrypt(value: &str) -> String {
    let (start, rest) = value.split_at(31);
    let bytes = URL_SAFE_NO_PAD.decode(rest).unwrap();
    let nonce: [u8; 12] = [&[0; 8], &bytes[..4]].concat().try_into().unwrap();
    let cipher = Aes256Gcm::new(&key().derive(start.as_bytes()).into());
    String::from_utf8(cipher.decrypt(&nonce.into(), &bytes[4..]).unwrap()).unwrap()
}

#[test]
fn paths_select_members_elements_and_descendants() {
    let payload = r#"{"a": {"e": 1, "b.c": [{"e": 2}, {"e": null}, {"f": {"e": [3]}}]}, "e": "x"}"#;
    for (path, action, expected) in [
        ("$.e", Action::Drop, r#"{"a":{"e": 1, "b.c": [{"e": 2}, {"e": null}, {"f": {"e": [3]}}]}}"#),
        ("$.a.*", Action::Mask, r#"{"a":{"e":"***","b.c":"***"},"e":"x"}"#),
        ("$.a['b.c'][*]", Action::Drop, r#"{"a":{"e":1,"b.c":[]},"e":"x"}"#),
        ("$.a[\"b.c\"][1]", Action::Drop, r#"{"a":{"e":1,"b.c":[{"e": 2},{"f": {"e": [3]}}]},"e":"x"}"#),
        ("$..e", Action::Mask, r#"{"a":{"e":"***","b.c":[{"e":"***"},{"e":null},{"f":{"e":"***"}}]},"e":"***"}"#),
        ("$..e", Action::Drop, r#"{"a":{"b.c":[{},{},{"f":{}}]}}"#),
        ("$..f.e[0]", Action::Mask, r#"{"a":{"e":1,"b.c":[{"e":2},{"e":null},{"f":{"e":["***"]}}]},"e":"x"}"#),
    ] {
        assert_eq!(redact(&[(path, action)], payload).as_deref(), Ok(expected), "{path}");
    }
}

#[test]
fn untouched_values_keep_their_text() {
    let kept = r#""n":123456789012345678901234567890.10,"x":1E999,"z":-0,"s\u0021":"\ud800\/,""#;
    assert_eq!(redact(&[("$..e", Action::Drop)], &format!(r#"{{{kept},"e":1}}"#)), Ok(format!("{{{kept}}}")));
}

#[test]
fn escaped_and_duplicate_names_do_not_evade_a_rule() {
    assert_eq!(redact(&[("$.e", Action::Drop)], r#"{"e":1,"\u0065":2,"e":3}"#).as_deref(), Ok("{}"));
}

#[test]
fn a_payload_of_another_shape_fails_without_showing_it() {
    for payload in [r#"{"a":[{"e":"secret"}]}"#, r#"{"a":"secret"}"#, r#"["secret"]"#, r#""secret""#, "secret"] {
        let reason = redact(&[("$.a.e", Action::Mask)], payload).unwrap_err();
        assert!(!reason.contains("secret"), "{reason}");
    }
    assert!(redact(&[("$.a[0].e", Action::Mask)], r#"{"a":{}}"#).unwrap_err().contains("an array at $.a, but"));
    assert!(redact(&[("$..e", Action::Mask)], r#""{\"e\": 1}""#).is_err());
    assert!(redact(&[("$..e", Action::Mask)], r#"{"\ud800": {"e": 1}}"#).is_err());
    for payload in [r#"{"a":null}"#, "{}", "null"] {
        assert_eq!(redact(&[("$.a.e", Action::Mask)], payload).as_deref(), Ok(payload));
    }
}

#[test]
fn hash_is_the_hmac_of_the_unquoted_value() {
    // printf 42 | openssl dgst -sha256 -mac HMAC -macopt hexkey:0b0b…
    let hash = "\"9bd31e296d7062917019111cfde2a3bc4bc59b54ac6017da46a1b1ae273552db\"";
    let redacted = redact(&[("$[*]", Action::Hash(key()))], r#"[42, "42", "\u00342"]"#);
    assert_eq!(redacted, Ok(format!("[{hash},{hash},{hash}]")));
}

#[test]
fn the_strongest_rule_wins_and_applies_inside_ciphertext() {
    let rules = [("$.*", Action::Encrypt(key())), ("$..b", Action::Mask), ("$.a.c", Action::Drop)];
    let redacted = redact(&rules, r#"{"a": {"b": 1, "c": 2, "d": 1.50}, "b": 3}"#).unwrap();
    let redacted: serde_json::Value = serde_json::from_str(&redacted).unwrap();
    assert_eq!(redacted["b"], MASK);
    assert_eq!(decrypt(redacted["a"].as_str().unwrap()), r#"{"b":"***","d":1.50}"#);
}

#[test]
fn each_value_and_each_record_gets_its_own_ciphertext() {
    let rule = Action::Encrypt(key());
    let headers = vec![("Ip".to_owned(), rule.clone()), ("gone".to_owned(), Action::Drop)];
    let redactor = Redactor::new(vec![("$[*]".parse().unwrap(), rule)], headers);
    let record = || {
        let spellings = Spellings::default();
        let mut redaction = redactor.start(&spellings);
        let payload = redaction.payload(br#"["same", "same"]"#).unwrap().unwrap();
        let header = |name: &str| Header { name: name.into(), value: Some("text".into()) };
        let mut headers: Headers = ["iP", "GONE", SALT_HEADER].map(header).into_iter().collect();
        redaction.finish(&mut headers).unwrap();
        (payload, headers)
    };
    let ((one, headers), (other, other_headers)) = (record(), record());
    let values: Vec<String> = serde_json::from_str(&one).unwrap();
    assert!(one != other && values[0] != values[1] && decrypt(&values[1]) == "\"same\"", "{one} {other}");
    assert_eq!(Vec::from_iter(headers.iter().map(|header| &*header.name)), ["iP", KEY_ID_HEADER, SALT_HEADER]);
    assert_eq!(decrypt(std::str::from_utf8(headers[0].value.as_ref().unwrap()).unwrap()), "text");
    let stable = |payload: &str, headers: &Headers| {
        stable_value(payload.as_bytes(), &[(SALT_HEADER, headers[2].value.as_deref())]).into_owned()
    };
    assert_eq!(stable(&one, &headers), stable(&other, &other_headers));
    assert_eq!(stable(&one, &other_headers), one.as_bytes(), "only the record's own ciphertext is ignored");
}

#[test]
fn descendants_include_json_inside_a_string() {
    let payload = r#"{"a": "{\"e\": 1, \"b\": \"[{\\\"e\\\": 2}]\"}", "c": "{ \"f\": 3 }", "d": "{e"}"#;
    let expected = r#"{"a":"{\"b\":\"[{}]\"}","c":"{ \"f\": 3 }","d":"{e"}"#;
    assert_eq!(redact(&[("$..e", Action::Drop)], payload).as_deref(), Ok(expected));
    let encrypted = redact(&[("$..e", Action::Encrypt(key())), ("$..b", Action::Drop)], payload).unwrap();
    let encrypted: serde_json::Value = encrypted.parse().unwrap();
    assert_eq!(decrypt(encrypted["a"].as_str().unwrap()), r#""{\"e\":1}""#);
    assert_eq!(encrypted["c"], r#"{ "f": 3 }"#);
}

#[test]
fn each_rule_counts_its_matches() {
    let redactor = redactor(&[("$..e", Action::Drop), ("$.x", Action::Mask)]);
    redactor.start(&Spellings::default()).payload(br#"{"e": 1, "a": [{"e": 2}]}"#).unwrap();
    assert_eq!(Vec::from_iter(redactor.matches().counts()), [("$..e", 2), ("$.x", 0)]);
}

#[test]
fn display_masks_only_what_a_rule_matches() {
    let masked = redactor(&[("$.a.birth_date", Action::Drop)]).masked(br#"{"a": {"birth_date": 1, "birthDate": 2}}"#);
    assert_eq!(masked.unwrap(), br#"{"a":{"birth_date":"***","birthDate":2}}"#);
}

#[test]
fn previews_leave_no_streak_and_kinds_are_bounded() {
    let redactor = redactor(&[("$.e", Action::Mask)]);
    let counted = redactor.matches();
    matches::without_streaks(|| counted.add_event("topic", None, &[true]));
    assert!(counted.streaks().is_empty());
    for topic in 0..2 * matches::MAX_KINDS {
        counted.add_event(&topic.to_string(), None, &[true]);
    }
    assert_eq!(counted.streaks().len(), matches::MAX_KINDS);
}
