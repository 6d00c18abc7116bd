//! The contracts workload, which measures the cost of validating, encoding and redacting one backlog.

use std::fs;

use anyhow::Result;
use rdkafka::Message as _;
use rdkafka::message::{BorrowedMessage, Headers as _};
use serde_json::Value;
use walpost_testkit::relay::{Config, toml_string};
use walpost_testkit::servers::{Schema, Scratch, StubRegistry};

use crate::contestant::Contestant;
use crate::outbox;

/// SQL expressions for the columns of event `n`. The payload has ten fields in about 200 bytes.
pub(crate) const ROW: &str = "'order0', 'order-' || n % 10000, 'OrderPlaced', jsonb_build_object(
    'n', n, 'sku', 'SKU-' || n % 5000, 'paid', n % 3 = 0, 'email', 'customer' || n % 977 || '@example.com',
    'total', round(n % 20000 / 100.0, 2), 'status', 'PLACED', 'country', 'DE', 'currency', 'EUR', 'quantity', n % 9 + 1,
    'placed_at', to_char(timestamp '2026-01-01' + n * interval '1 second', 'YYYY-MM-DD\"T\"HH24:MI:SS\"Z\"'))";

const JSON_SCHEMA: &str = r#"{
    "type": "object",
    "additionalProperties": false,
    "required": ["n", "sku", "paid", "email", "total", "status", "country", "currency", "quantity", "placed_at"],
    "properties": {
        "n": {"type": "integer", "minimum": 0},
        "sku": {"type": "string", "pattern": "^SKU-[0-9]+$"},
        "paid": {"type": "boolean"},
        "email": {"type": "string", "format": "email"},
        "total": {"type": "number", "minimum": 0},
        "status": {"enum": ["PLACED", "SHIPPED"]},
        "country": {"type": "string", "maxLength": 2},
        "currency": {"type": "string", "maxLength": 3},
        "quantity": {"type": "integer", "minimum": 1},
        "placed_at": {"type": "string", "format": "date-time"}
    }
}"#;

const AVRO: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "n", "type": "long"},
    {"name": "sku", "type": "string"},
    {"name": "paid", "type": "boolean"},
    {"name": "email", "type": ["null", "string"]},
    {"name": "total", "type": {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 2}},
    {"name": "status", "type": {"type": "enum", "name": "Status", "symbols": ["PLACED", "SHIPPED"]}},
    {"name": "country", "type": "string"},
    {"name": "currency", "type": "string"},
    {"name": "quantity", "type": "int"},
    {"name": "placed_at", "type": {"type": "long", "logicalType": "timestamp-millis"}}
]}"#;

/// `n` is optional so that the number 0 is written too.
const PROTOBUF: &str = r#"syntax = "proto3";
    import "google/protobuf/timestamp.proto";
    message Order {
        enum Status { UNKNOWN = 0; PLACED = 1; SHIPPED = 2; }
        optional int64 n = 1;
        string sku = 2;
        bool paid = 3;
        string email = 4;
        double total = 5;
        Status status = 6;
        string country = 7;
        string currency = 8;
        int32 quantity = 9;
        google.protobuf.Timestamp placed_at = 10;
    }"#;

const BODY: &str =
    r#"{ id = "{id}", type = "{type}", key = "{aggregateid}", time = "{created_at}", data = "{payload}", rev = 1 }"#;

/// The registry and the files that the contestants need.
pub(crate) struct Fixtures {
    registry: StubRegistry,
    directory: Scratch,
}

impl Fixtures {
    pub(crate) fn create() -> Result<Self> {
        let (registry, directory) = (StubRegistry::start()?, Scratch::new("contracts")?);
        registry.register("avro", &Schema::avro(AVRO));
        registry.register("protobuf", &Schema::protobuf(PROTOBUF));
        registry.register("json", &Schema::json(JSON_SCHEMA));
        fs::write(directory.path().join("OrderPlaced.v1.json"), JSON_SCHEMA)?;
        fs::write(directory.path().join("bench.key"), "5a".repeat(32))?;
        Ok(Self { registry, directory })
    }

    /// Adds the contestant's step to the outbox, if it has one.
    pub(crate) fn configure(&self, config: Config, contestant: Contestant) -> Config {
        let path = |file: &str| toml_string(&self.directory.path().join(file).to_string_lossy());
        let url = self.registry.url();
        let registry =
            |name| ("registry", format!(r#"{{ url = "{url}", subject = "record", record_name = "{name}" }}"#));
        let cloudevents = |mode| ("cloudevents", format!(r#"{{ mode = "{mode}" }}"#));
        let redact = |action| ("redact", format!(r#"[{{ path = "$.email", action = "{action}" }}]"#));
        let (key, value) = match contestant {
            Contestant::Validation => ("contract", format!("{{ directory = {} }}", path(""))),
            Contestant::Avro => registry("avro"),
            Contestant::Protobuf => registry("protobuf"),
            Contestant::JsonSchema => registry("json"),
            Contestant::CloudeventsBinary => cloudevents("binary"),
            Contestant::CloudeventsStructured => cloudevents("structured"),
            Contestant::Body => ("body", BODY.to_owned()),
            Contestant::Mask => redact("mask"),
            Contestant::Hash => redact("hash"),
            Contestant::Encrypt => redact("encrypt"),
            _ => return config,
        };
        let config = config.outbox_key(key, &value);
        match contestant {
            Contestant::Hash => config.set("redaction", "hash_key_file", &path("bench.key")),
            Contestant::Encrypt => config.set("redaction", "encryption_key_file", &path("bench.key")),
            _ => config,
        }
    }
}

/// Returns the number of the event in a record, unless the record lacks the form that the contestant must give it.
pub(crate) fn number_of(contestant: Contestant, record: &BorrowedMessage<'_>) -> Option<usize> {
    let has_type = || record.headers().is_some_and(|all| all.iter().any(|header| header.key == "ce_type"));
    number_in(contestant, record.payload()?).filter(|_| contestant != Contestant::CloudeventsBinary || has_type())
}

fn number_in(contestant: Contestant, value: &[u8]) -> Option<usize> {
    let unframed = || value.strip_prefix(&[0])?.get(4..);
    let number = |payload: &Value| usize::try_from(payload["n"].as_u64()?).ok();
    let redacted = |is_redacted: fn(&str) -> bool| {
        let payload: Value = serde_json::from_slice(value).ok()?;
        number(&payload).filter(|_| payload["email"].as_str().is_some_and(is_redacted))
    };
    match contestant {
        // Avro doubles a positive number.
        Contestant::Avro => Some(varint(unframed()?)? / 2),
        // The index of the first message, and the tag of its first field.
        Contestant::Protobuf => varint(unframed()?.strip_prefix(&[0, 8])?),
        Contestant::JsonSchema => outbox::number_of(unframed()?),
        Contestant::CloudeventsStructured | Contestant::Body => {
            number(&serde_json::from_slice::<Value>(value).ok()?["data"])
        }
        Contestant::Mask => redacted(|email| email == "***"),
        Contestant::Hash => redacted(|email| email.len() == 64),
        Contestant::Encrypt => redacted(|email| email.starts_with("enc:v1:")),
        _ => outbox::number_of(value),
    }
}

/// Reads a base-128 number, which starts with its lowest digit.
fn varint(bytes: &[u8]) -> Option<usize> {
    let digits = bytes.get(..=bytes.iter().take(4).position(|byte| *byte < 0x80)?)?;
    Some(digits.iter().rfold(0, |number, digit| number << 7 | usize::from(digit & 0x7f)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_the_form_of_each_contestant() {
        let hashed = format!(r#"{{"n":300,"email":"{}"}}"#, "f".repeat(64));
        let forms: [(_, &[u8]); 8] = [
            (Contestant::Kafka, br#"{"n": 300, "email": "a@b"}"#),
            (Contestant::Avro, b"\0\0\0\0\x01\xd8\x04"),
            (Contestant::Protobuf, b"\0\0\0\0\x01\0\x08\xac\x02"),
            (Contestant::JsonSchema, b"\0\0\0\0\x01{\"n\": 300, \"email\": \"a@b\"}"),
            (Contestant::CloudeventsStructured, br#"{"data": {"n": 300}}"#),
            (Contestant::Mask, br#"{"n":300,"email":"***"}"#),
            (Contestant::Hash, hashed.as_bytes()),
            (Contestant::Encrypt, br#"{"n":300,"email":"enc:v1:x"}"#),
        ];
        for (contestant, _) in forms {
            for (author, value) in forms {
                assert_eq!(number_in(contestant, value) == Some(300), contestant == author, "{contestant}, {author}");
            }
        }
    }
}
