//! Fuzzes the conversion from JSON to Avro, with its number, time and UUID parsers. The Avro library must be able to
//! read every result.
#![no_main]

use std::sync::LazyLock;

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use libfuzzer_sys::fuzz_target;
use walpost_events::registry::Encoder;

const SCHEMA: &str = r#"{"type": "record", "name": "R", "fields": [
    {"name": "a", "type": ["null", "boolean", "int", "long", "float", "string", "R", {"type": "map", "values": "R"}]},
    {"name": "b", "type": ["null", {"type": "array", "items": ["bytes", "double"]}]},
    {"name": "c", "type": ["null", {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 4}]},
    {"name": "d", "type": ["null", {"type": "int", "logicalType": "date"}]},
    {"name": "e", "type": ["null", {"type": "long", "logicalType": "timestamp-nanos"}]},
    {"name": "f", "type": ["null", {"type": "int", "logicalType": "time-millis"}]},
    {"name": "g", "type": ["null", {"type": "string", "logicalType": "uuid"}]}
]}"#;

static CODECS: LazyLock<(Encoder, Schema)> =
    LazyLock::new(|| (Encoder::new(1, "AVRO", SCHEMA, &[]).unwrap(), Schema::parse_str(SCHEMA).unwrap()));

fuzz_target!(|payload: &[u8]| {
    let (encoder, schema) = &*CODECS;
    let Ok(framed) = encoder.encode(payload, "") else { return };
    let mut rest = &framed[5..];
    GenericDatumReader::builder(schema).build().unwrap().read_value(&mut rest).unwrap();
    assert!(rest.is_empty());
});
