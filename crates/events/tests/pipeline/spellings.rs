//! A rule finds its value in every spelling that an encoder accepts.
//!
//! Each seed builds a schema, a payload and a rule from the inside out. The innermost object has a marker at the rule's
//! path, and a second value that must survive. The formats' libraries decode the record.

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use prost_reflect::{DescriptorPool, DynamicMessage};
use protox::file::File;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::*;

const SEEDS: u64 = 300;
const MARKER: &str = "the marker";
const KEPT: &str = "the kept value";

struct Case {
    random: StdRng,
    payload: Value,
    /// The rule's path from `payload` on.
    path: String,
}

impl Case {
    fn new(seed: u64) -> Self {
        Self { random: StdRng::seed_from_u64(seed), payload: MARKER.into(), path: String::new() }
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())].clone()
    }

    fn prepend_step(&mut self, choices: &[&str]) {
        let step = self.pick(choices);
        self.path.insert_str(0, step);
    }

    /// Puts the payload into a field. The payload and the rule each use any of its names.
    fn enter_field(&mut self, names: &[String]) {
        let member = self.pick(names);
        self.payload = json!({member: self.payload, "kept": KEPT});
        let name = self.pick(names);
        self.prepend_step(&[&format!(".{name}"), &format!("['{name}']"), &format!("..{name}")]);
    }

    fn enter_array(&mut self) {
        self.payload = json!([self.payload]);
        self.prepend_step(&["[*]", "[0]"]);
    }

    fn enter_map(&mut self) {
        self.payload = json!({"home": self.payload});
        self.prepend_step(&[".*", ".home"]);
    }

    /// Perhaps makes an Avro type nullable, and perhaps wraps the payload in one of these names.
    fn enter_union(&mut self, schema: Value, names: &[&str]) -> Value {
        if self.random.random_bool(0.3) {
            return schema;
        }
        if self.random.random_bool(0.6) {
            let wrapper = self.pick(names);
            self.payload = json!({wrapper: self.payload});
        }
        if schema["type"] == "record" {
            let wrapper = format!("['{}']", self.pick(names));
            self.prepend_step(&["", "", &wrapper]);
        }
        json!(["null", schema])
    }

    /// Asserts that the marker is published without the rule, and never with it. Returns whether the event is published
    /// with the rule.
    fn check(mut self, mut pipeline: Pipeline<OneSchema>, decode: impl Fn(&[u8]) -> Value) -> bool {
        let underscore = self.pick(&["_", r"\u005f"]);
        let payload = self.payload.to_string().replace('_', underscore);
        let decoded = |record: Record| decode(&record.value.unwrap()[5..]).to_string();
        assert!(decoded(publish(&pipeline, &payload, &[]).expect(&payload)).contains(MARKER));
        let action = self.pick(&[Action::Drop, Action::Mask, Action::Hash(key()), Action::Encrypt(key())]);
        pipeline.redactor = rule(&format!("${}", self.path), action);
        let Ok(text) = publish(&pipeline, &payload, &[]).map(decoded) else { return false };
        assert!(!text.contains(MARKER), "${} misses the marker in {payload}", self.path);
        assert_eq!(text.matches(KEPT).count(), payload.matches(KEPT).count(), "${} in {payload}", self.path);
        true
    }
}

fn avro_case(seed: u64) -> bool {
    let mut case = Case::new(seed);
    let mut schema = case.enter_union(json!("string"), &["string"]);
    for level in 0..case.pick(&[1, 2, 3]) {
        match case.pick(&["array", "map", ""]) {
            "array" if level > 0 => {
                case.enter_array();
                schema = case.enter_union(json!({"type": "array", "items": schema}), &["array"]);
            }
            "map" if level > 0 => {
                case.enter_map();
                schema = case.enter_union(json!({"type": "map", "values": schema}), &["map"]);
            }
            _ => {}
        }
        let names = [format!("field_{level}"), format!("alias_{level}")];
        case.enter_field(&names);
        let field = json!({"name": names[0], "aliases": [names[1]], "type": schema});
        let name = format!("shop.R{level}");
        schema = json!({"type": "record", "name": name, "fields": [field, {"name": "kept", "type": "string"}]});
        schema = case.enter_union(schema, &[&name, &format!("R{level}")]);
    }
    let parsed = Schema::parse_str(&schema.to_string()).unwrap();
    let reader = GenericDatumReader::builder(&parsed).build().unwrap();
    case.check(encoding("AVRO", &schema.to_string()), |mut bytes| {
        reader.read_value(&mut bytes).unwrap().try_into().unwrap()
    })
}

fn protobuf_case(seed: u64) -> bool {
    let mut case = Case::new(seed);
    let mut messages = String::new();
    let mut kind = "string".to_owned();
    for level in 0..case.pick(&[1, 2, 3]) {
        match case.pick(&["repeated", "map", ""]) {
            "repeated" => {
                case.enter_array();
                kind = format!("repeated {kind}");
            }
            "map" => {
                case.enter_map();
                kind = format!("map<string, {kind}>");
            }
            _ => {}
        }
        let custom = (format!("custom{level}"), format!(r#"[json_name = "custom{level}"]"#));
        let (json_name, option) = case.pick(&[(format!("birthDate{level}"), String::new()), custom]);
        case.enter_field(&[format!("birth_date{level}"), json_name]);
        messages = format!("message M{level} {{ {kind} birth_date{level} = 1 {option}; string kept = 2; }} {messages}");
        kind = format!("M{level}");
    }
    let schema = format!(r#"syntax = "proto3"; {messages}"#);
    let mut pool = DescriptorPool::new();
    pool.add_file_descriptor_proto(File::from_source("case.proto", &schema).unwrap().into()).unwrap();
    case.check(encoding("PROTOBUF", &schema), |bytes| {
        json!(DynamicMessage::decode(pool.get_message_by_name(&kind).unwrap(), &bytes[1..]).unwrap())
    })
}

#[test]
fn no_avro_spelling_evades_a_rule() {
    // The others are dead letters, mostly because the rule drops a required field.
    let published = (0..SEEDS).filter(|seed| avro_case(*seed)).count();
    assert!(published >= 250, "only {published} events were published");
}

#[test]
fn no_protobuf_spelling_evades_a_rule() {
    assert!((0..SEEDS).all(protobuf_case));
}

#[test]
fn rule_that_ends_at_a_branch_refuses_a_value_without_its_wrapper() {
    let card = json!({"type": "record", "name": "Card", "fields": [{"name": "number", "type": "string"}]});
    let schema = json!({"type": "record", "name": "E", "fields": [{"name": "pay", "type": ["string", card]}]});
    let mut pipeline = encoding("AVRO", &schema.to_string());
    for (path, pay) in [
        ("$.pay.Card", json!({"number": MARKER})),
        ("$..Card", json!({"number": MARKER})),
        ("$..string", json!(MARKER)),
        ("$.pay.string", json!(MARKER)),
    ] {
        pipeline.redactor = rule(path, Action::Mask);
        let error = publish(&pipeline, &json!({"pay": pay}).to_string(), &[]).unwrap_err();
        assert!(error.to_string().starts_with("[redaction_failed]"), "{path}: {error:?}");
    }
    let wrapped = publish(&pipeline, &json!({"pay": {"string": MARKER}}).to_string(), &[]).unwrap();
    assert!(wrapped.value.unwrap().ends_with(b"***"));
}

#[test]
fn rule_finds_a_branch_that_shares_its_name_with_a_field_and_a_padded_map_key() {
    let card = json!({"type": "record", "name": "Card", "fields": [{"name": "number", "type": "string"}]});
    let avro = json!({"type": "record", "name": "E", "fields": [{"name": "Card", "type": ["null", card]}]});
    let protobuf = r#"syntax = "proto3"; message M { map<int32, string> m = 1; }"#;
    for (mut pipeline, path, payload) in [
        (encoding("AVRO", &avro.to_string()), "$.Card.Card.number", json!({"Card": {"number": MARKER}})),
        (encoding("PROTOBUF", protobuf), "$.m['1']", json!({"m": {"01": MARKER}})),
    ] {
        pipeline.redactor = rule(path, Action::Mask);
        assert!(publish(&pipeline, &payload.to_string(), &[]).unwrap().value.unwrap().ends_with(b"***"), "{path}");
    }
}
