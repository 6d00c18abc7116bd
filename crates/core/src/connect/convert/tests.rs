use std::sync::Arc;

use bytes::Bytes;

use super::{Converter, Prepared, Side};
use crate::connect::column::TextForm;
use crate::connect::{ConverterChoice, Decimal, Field, Schema, SchemaType, Value, logical};

fn choice(class: &str, options: &[(&str, &str)]) -> ConverterChoice {
    let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    ConverterChoice { class: class.to_owned(), options: options.iter().map(own).collect() }
}

fn prepared(class: &str, options: &[(&str, &str)], schema: Option<&Arc<Schema>>) -> Result<Prepared, String> {
    Converter::new(&choice(class, options), Side::Header).unwrap().prepare(schema)
}

/// Returns the converter's output as text, or `None` for null.
fn converted(class: &str, options: &[(&str, &str)], schema: &Arc<Schema>, value: &Value) -> Option<String> {
    let bytes = prepared(class, options, Some(schema)).unwrap().convert(value).unwrap();
    bytes.map(|bytes| String::from_utf8(bytes.to_vec()).unwrap())
}

const OFF: &[(&str, &str)] = &[("schemas.enable", "false")];
const ON: &[(&str, &str)] = &[];

fn field(name: &str, schema: Schema) -> Field {
    Field { name: Arc::from(name), schema: Arc::new(schema) }
}

fn of(kind: SchemaType) -> Arc<Schema> {
    Arc::new(Schema::of(kind))
}

fn text(text: &'static str) -> Value {
    Value::String(Bytes::from_static(text.as_bytes()))
}

fn bytes(bytes: &'static [u8]) -> Value {
    Value::Bytes(Bytes::from_static(bytes))
}

fn decimal(unscaled: i64, scale: i32) -> Value {
    Value::Decimal(Decimal { unscaled: unscaled.into(), scale })
}

fn decimal_schema(scale: i32) -> Schema {
    Schema::of(SchemaType::Bytes).named(logical::DECIMAL, 1).with_parameter("scale", scale.to_string())
}

/// Returns a struct schema that covers every kind of type, and a value for it.
fn everything() -> (Arc<Schema>, Value) {
    let default = Some(text("d\"e"));
    let nested = Schema {
        name: Some(Arc::from("n")),
        ..Schema::of(SchemaType::Struct(vec![
            field("t", Schema { default, ..Schema::of(SchemaType::String).optional() }),
            field("x", Schema::of(SchemaType::Int8).optional()),
        ]))
        .optional()
    };
    let optional_text = Arc::new(Schema::of(SchemaType::String).optional());
    let pairs = [
        ("b", Schema::of(SchemaType::Boolean), Value::Boolean(true)),
        ("f", Schema::of(SchemaType::Float32), Value::Float32(1.5)),
        ("d", Schema::of(SchemaType::Float64), Value::Float64(1e15)),
        ("nan", Schema::of(SchemaType::Float64), Value::Float64(f64::NAN)),
        ("t", Schema::of(SchemaType::String), text("a\"b\\c\nd😀")),
        ("by", Schema::of(SchemaType::Bytes), bytes(&[0, 0xFF])),
        ("dec", decimal_schema(10).with_parameter("connect.decimal.precision", "20").optional(), decimal(1, 10)),
        ("date", Schema::of(SchemaType::Int32).named(logical::CONNECT_DATE, 1), Value::Integer(19_756)),
        ("time", Schema::of(SchemaType::Int32).named(logical::CONNECT_TIME, 1), Value::Integer(14_706_789)),
        ("ts", Schema::of(SchemaType::Int64).named(logical::CONNECT_TIMESTAMP, 1), Value::Integer(1_706_933_106_789)),
        (
            "l",
            Schema::of(SchemaType::Array(optional_text.clone())),
            Value::Array(vec![text("x"), text("y \"q\""), Value::Null]),
        ),
        ("lb", Schema::of(SchemaType::Array(of(SchemaType::Bytes))), Value::Array(vec![bytes(&[1])])),
        (
            "m",
            Schema::of(SchemaType::Map(of(SchemaType::String), optional_text)),
            Value::Map(vec![(text("k"), text("v\\")), (text("z"), Value::Null)]),
        ),
        (
            "mi",
            Schema::of(SchemaType::Map(of(SchemaType::Int32), of(SchemaType::Int64))),
            Value::Map(vec![(Value::Integer(1), Value::Integer(2)), (Value::Integer(3), Value::Integer(4))]),
        ),
        ("n", nested.clone(), Value::Struct(vec![Value::Null, Value::Null])),
        ("none", nested, Value::Null),
        ("e\\", Schema::of(SchemaType::Struct(vec![])), Value::Struct(vec![])),
    ];
    let (fields, values) = pairs.into_iter().map(|(name, schema, value)| (field(name, schema), value)).unzip();
    let doc = Some(Arc::from("words \"here\""));
    (Arc::new(Schema { doc, ..Schema::of(SchemaType::Struct(fields)).named("s", 3) }), Value::Struct(values))
}

#[test]
fn string_converter_replaces_unpaired_surrogates_in_structs() {
    let fields = vec![field("a", Schema::of(SchemaType::String)), field("b", Schema::of(SchemaType::String))];
    let value = |bytes: &'static [u8]| Value::String(Bytes::from_static(bytes));
    let cases: [(&'static [u8], &str); 4] =
        [(b"\xED\xA0\x80", "?"), (b"x\xED\xBF\xBFy\xED\xA0\xBD", "x?y?"), (b"\xED\x9F\xBF", "\u{D7FF}"), (b"", "")];
    for (bytes, expected) in cases {
        let both = Value::Struct(vec![value(bytes), text("é")]);
        let converted = converted("StringConverter", &[], &of(SchemaType::Struct(fields.clone())), &both);
        assert_eq!(converted, Some(format!("Struct{{a={expected},b=é}}")));
    }
}

#[test]
fn json_without_schemas_matches_connect() {
    let (schema, value) = everything();
    let expected = concat!(
        r#"{"b":true,"f":1.5,"d":1.0E15,"nan":"NaN","t":"a\"b\\c\nd\uD83D\uDE00","by":"AP8=","dec":"AQ==","date":19756,"#,
        r#""time":14706789,"ts":1706933106789,"l":["x","y \"q\"",null],"lb":["AQ=="],"m":{"k":"v\\","z":null},"#,
        r#""mi":[[1,2],[3,4]],"n":{"t":"d\"e","x":null},"none":null,"e\\":{}}"#
    );
    assert_eq!(converted("JsonConverter", OFF, &schema, &value).unwrap(), expected);
    let numeric = [("schemas.enable", "false"), ("decimal.format", "numeric"), ("replace.null.with.default", "false")];
    let expected = expected.replace(r#""dec":"AQ==""#, r#""dec":1E-10"#).replace(r#""t":"d\"e""#, r#""t":null"#);
    assert_eq!(converted("JsonConverter", &numeric, &schema, &value).unwrap(), expected);
}

#[test]
fn json_with_schemas_matches_connect() {
    let (schema, value) = everything();
    let nested = concat!(
        r#"{"type":"struct","fields":[{"type":"string","optional":true,"default":"d\"e","field":"t"},"#,
        r#"{"type":"int8","optional":true,"field":"x"}],"optional":true,"name":"n","field":"#
    );
    let fields = [
        r#"{"type":"boolean","optional":false,"field":"b"}"#,
        r#"{"type":"float","optional":false,"field":"f"}"#,
        r#"{"type":"double","optional":false,"field":"d"}"#,
        r#"{"type":"double","optional":false,"field":"nan"}"#,
        r#"{"type":"string","optional":false,"field":"t"}"#,
        r#"{"type":"bytes","optional":false,"field":"by"}"#,
        r#"{"type":"bytes","optional":true,"name":"org.apache.kafka.connect.data.Decimal","version":1,"parameters":{"scale":"10","connect.decimal.precision":"20"},"field":"dec"}"#,
        r#"{"type":"int32","optional":false,"name":"org.apache.kafka.connect.data.Date","version":1,"field":"date"}"#,
        r#"{"type":"int32","optional":false,"name":"org.apache.kafka.connect.data.Time","version":1,"field":"time"}"#,
        r#"{"type":"int64","optional":false,"name":"org.apache.kafka.connect.data.Timestamp","version":1,"field":"ts"}"#,
        r#"{"type":"array","items":{"type":"string","optional":true},"optional":false,"field":"l"}"#,
        r#"{"type":"array","items":{"type":"bytes","optional":false},"optional":false,"field":"lb"}"#,
        r#"{"type":"map","keys":{"type":"string","optional":false},"values":{"type":"string","optional":true},"optional":false,"field":"m"}"#,
        r#"{"type":"map","keys":{"type":"int32","optional":false},"values":{"type":"int64","optional":false},"optional":false,"field":"mi"}"#,
        &format!(r#"{nested}"n"}}"#),
        &format!(r#"{nested}"none"}}"#),
        r#"{"type":"struct","fields":[],"optional":false,"field":"e\\"}"#,
    ]
    .join(",");
    let payload = converted("JsonConverter", OFF, &schema, &value).unwrap();
    let expected = format!(
        r#"{{"schema":{{"type":"struct","fields":[{fields}],"optional":false,"name":"s","version":3,"doc":"words \"here\""}},"payload":{payload}}}"#
    );
    assert_eq!(converted("JsonConverter", ON, &schema, &value).unwrap(), expected);
}

/// Bytes are the exception, because Java prints only an object description for them.
#[test]
fn string_converter_matches_java_to_string() {
    let (schema, value) = everything();
    let expected = concat!(
        "Struct{b=true,f=1.5,d=1.0E15,nan=NaN,t=a\"b\\c\nd😀,by=AP8=,dec=1E-10,date=Sat Feb 03 00:00:00 UTC 2024,",
        "time=Thu Jan 01 04:05:06 UTC 1970,ts=Sat Feb 03 04:05:06 UTC 2024,l=[x, y \"q\", null],lb=[AQ==],",
        "m={k=v\\, z=null},mi={1=2, 3=4},n=Struct{},e\\=Struct{}}"
    );
    assert_eq!(converted("StringConverter", &[], &schema, &value).unwrap(), expected);
}

#[test]
fn header_converter_matches_connect() {
    let (schema, value) = everything();
    let expected = concat!(
        r#"{"b":true,"f":1.5,"d":1.0E15,"nan":NaN,"t":"a\"b\\c"#,
        "\n",
        r#"d😀","by":"AP8=","dec":1E-10,"date":2024-02-03,"time":04:05:06.789Z,"ts":2024-02-03T04:05:06.789Z,"#,
        r#""l":["x","y \"q\"",null],"lb":["AQ=="],"m":{"k":"v\\","z":null},"mi":{1:2,3:4},"n":{"t":"d\"e","x":null},"#,
        r#""none":null,"e\\":{}}"#
    );
    assert_eq!(converted("SimpleHeaderConverter", &[], &schema, &value).unwrap(), expected);
}

#[test]
fn each_converter_formats_scalars() {
    let int32 = of(SchemaType::Int32);
    let date = Arc::new(Schema::of(SchemaType::Int32).named(logical::CONNECT_DATE, 1));
    let cases = [
        (of(SchemaType::String), text("say \"é\""), "say \"é\"", "say \"é\"", r#""say \"é\"""#),
        (of(SchemaType::Bytes), bytes(b"{}"), "{}", "e30=", r#""e30=""#),
        (int32, Value::Integer(-5), "-5", "-5", "-5"),
        (of(SchemaType::Boolean), Value::Boolean(false), "false", "false", "false"),
        (Arc::new(decimal_schema(2)), decimal(1230, 2), "12.30", "12.30", r#""BM4=""#),
        (date, Value::Integer(19_756), "Sat Feb 03 00:00:00 UTC 2024", "2024-02-03", "19756"),
    ];
    for (schema, value, as_text, as_header, as_json) in cases {
        assert_eq!(converted("StringConverter", &[], &schema, &value).as_deref(), Some(as_text));
        assert_eq!(converted("SimpleHeaderConverter", &[], &schema, &value).as_deref(), Some(as_header));
        assert_eq!(converted("JsonConverter", OFF, &schema, &value).as_deref(), Some(as_json));
    }
}

#[test]
fn strings_and_bytes_are_not_copied() {
    let original = Bytes::from_static(b"as it was");
    let cases = [
        ("StringConverter", SchemaType::String, Value::String(original.clone())),
        ("StringConverter", SchemaType::Bytes, Value::Bytes(original.clone())),
        ("SimpleHeaderConverter", SchemaType::String, Value::String(original.clone())),
        ("ByteArrayConverter", SchemaType::Bytes, Value::Bytes(original.clone())),
        ("BinaryDataConverter", SchemaType::Bytes, Value::Bytes(original.clone())),
    ];
    for (class, kind, value) in cases {
        let converted = prepared(class, &[], Some(&of(kind))).unwrap().convert(&value).unwrap().unwrap();
        assert_eq!(converted.as_ptr(), original.as_ptr(), "{class}");
    }
}

#[test]
fn null_becomes_kafka_null_except_in_json() {
    let optional = Arc::new(Schema::of(SchemaType::Bytes).optional());
    for class in ["StringConverter", "SimpleHeaderConverter", "ByteArrayConverter", "BinaryDataConverter"] {
        assert_eq!(converted(class, &[], &optional, &Value::Null), None, "{class}");
    }
    let default = Some(Value::Integer(7));
    let with_default = Arc::new(Schema { default: default.clone(), ..Schema::of(SchemaType::Int32) });
    let optional_with_default = Arc::new(Schema { default, ..Schema::of(SchemaType::Int32).optional() });
    let unreplaced = &[("schemas.enable", "false"), ("replace.null.with.default", "false")][..];
    let cases = [
        (&optional, OFF, "null"),
        (&optional, ON, r#"{"schema":{"type":"bytes","optional":true},"payload":null}"#),
        (&with_default, OFF, "7"),
        (&with_default, ON, r#"{"schema":{"type":"int32","optional":false,"default":7},"payload":7}"#),
        (&optional_with_default, OFF, "7"),
        (&optional_with_default, unreplaced, "null"),
    ];
    for (schema, options, expected) in cases {
        assert_eq!(converted("JsonConverter", options, schema, &Value::Null).as_deref(), Some(expected));
    }
}

#[test]
fn json_rejects_values_that_violate_the_schema() {
    let array = of(SchemaType::Array(of(SchemaType::String)));
    let cases = [
        (
            of(SchemaType::String),
            Value::Null,
            "the value is null, but its schema is not optional and no default applies",
        ),
        (
            array.clone(),
            Value::Array(vec![Value::Null]),
            "the value is null, but its schema is not optional and no default applies",
        ),
        (Arc::new(decimal_schema(2)), decimal(1, 3), "the decimal's scale does not match its schema"),
        (of(SchemaType::Int32), Value::Array(vec![]), "the value does not match its schema type int32"),
        (
            of(SchemaType::Struct(vec![])),
            Value::Struct(vec![Value::Null]),
            "the value does not match its schema type struct",
        ),
    ];
    for (schema, value, reason) in cases {
        let error = prepared("JsonConverter", OFF, Some(&schema)).unwrap().convert(&value).unwrap_err();
        assert_eq!(error.to_string(), reason);
    }
}

#[test]
fn schemaless_document_is_written_unchanged() {
    let document = Value::Json(Bytes::from_static(br#"{"big":12345678901234567890}"#));
    let cases = [
        ("JsonConverter", OFF, r#"{"big":12345678901234567890}"#),
        ("JsonConverter", ON, r#"{"schema":null,"payload":{"big":12345678901234567890}}"#),
        ("StringConverter", &[], r#"{"big":12345678901234567890}"#),
        ("SimpleHeaderConverter", &[], r#"{"big":12345678901234567890}"#),
    ];
    for (class, options, expected) in cases {
        let converted = prepared(class, options, None).unwrap().convert(&document).unwrap();
        assert_eq!(converted.as_deref(), Some(expected.as_bytes()), "{class}");
        assert_eq!(prepared(class, options, None).unwrap().convert(&Value::Null), Ok(None), "{class}");
    }
    let envelope = of(SchemaType::Struct(vec![field("payload", Schema::of(SchemaType::String))]));
    let enveloped = Value::Struct(vec![document]);
    let expected = r#"{"payload":{"big":12345678901234567890}}"#;
    assert_eq!(converted("JsonConverter", OFF, &envelope, &enveloped).as_deref(), Some(expected));
}

#[test]
fn primitive_converters_write_big_endian() {
    let cases: [(&str, SchemaType, Value, &[u8]); 9] = [
        ("ShortConverter", SchemaType::Int16, Value::Integer(-2), &[0xFF, 0xFE]),
        ("IntegerConverter", SchemaType::Int32, Value::Integer(258), &[0, 0, 1, 2]),
        ("LongConverter", SchemaType::Int64, Value::Integer(258), &[0, 0, 0, 0, 0, 0, 1, 2]),
        ("FloatConverter", SchemaType::Float32, Value::Float32(1.5), &[0x3F, 0xC0, 0, 0]),
        ("FloatConverter", SchemaType::Float32, Value::Float32(-f32::NAN), &[0x7F, 0xC0, 0, 0]),
        ("DoubleConverter", SchemaType::Float64, Value::Float64(-1.0), &[0xBF, 0xF0, 0, 0, 0, 0, 0, 0]),
        ("DoubleConverter", SchemaType::Float64, Value::Float64(-f64::NAN), &[0x7F, 0xF8, 0, 0, 0, 0, 0, 0]),
        ("BooleanConverter", SchemaType::Boolean, Value::Boolean(true), &[1]),
        ("BooleanConverter", SchemaType::Boolean, Value::Boolean(false), &[0]),
    ];
    for (class, kind, value, expected) in cases {
        let prepared = prepared(class, &[], Some(&of(kind))).unwrap();
        assert_eq!(prepared.convert(&value).unwrap().as_deref(), Some(expected), "{class}");
        assert_eq!(prepared.convert(&Value::Null), Ok(None), "{class}");
    }
}

#[test]
fn prepare_rejects_unsupported_types() {
    let date = Schema::of(SchemaType::Int32).named(logical::CONNECT_DATE, 1);
    let cases = [
        (
            "ByteArrayConverter",
            Schema::of(SchemaType::String),
            "the type is string, but ByteArrayConverter only accepts bytes",
        ),
        ("BinaryDataConverter", Schema::of(SchemaType::String), "set delegate.converter.type to a converter"),
        ("LongConverter", Schema::of(SchemaType::Int32), "the type is int32, which LongConverter does not accept"),
        ("IntegerConverter", date, "the type is int32 (org.apache.kafka.connect.data.Date), which"),
    ];
    for (class, schema, expected) in cases {
        let reason = prepared(class, &[], Some(&Arc::new(schema))).unwrap_err();
        assert!(reason.contains(expected), "{reason}");
    }
    for class in ["ByteArrayConverter", "BinaryDataConverter", "LongConverter"] {
        let reason = prepared(class, &[], None).unwrap_err();
        assert!(reason.starts_with("the type is a JSON document, "), "{reason}");
    }
}

#[test]
fn binary_data_converter_delegates_everything_but_bytes() {
    let options = [
        ("delegate.converter.type.schemas.enable", "false"),
        ("delegate.converter.type", "org.apache.kafka.connect.json.JsonConverter"),
    ];
    let converted = |kind, value: Value| {
        converted("io.debezium.converters.BinaryDataConverter", &options, &of(kind), &value).unwrap()
    };
    assert_eq!(converted(SchemaType::Bytes, bytes(b"{}")), "{}");
    assert_eq!(converted(SchemaType::String, text("{}")), r#""{}""#);
    let decimals = Arc::new(decimal_schema(2).optional());
    let prepared = prepared("BinaryDataConverter", &options, Some(&decimals)).unwrap();
    assert_eq!(prepared.convert(&Value::Null), Ok(None));
    assert_eq!(prepared.convert(&decimal(1230, 2)).unwrap().unwrap(), r#""BM4=""#);
}

#[test]
fn text_passes_through_when_output_would_be_identical() {
    let cases = [
        ("StringConverter", &[][..], SchemaType::String, [true, true, false]),
        ("SimpleHeaderConverter", &[], SchemaType::String, [true, true, false]),
        ("JsonConverter", OFF, SchemaType::Int64, [false, true, false]),
        ("JsonConverter", ON, SchemaType::Int64, [false, false, false]),
        ("LongConverter", &[], SchemaType::Int64, [false, false, false]),
        ("ByteArrayConverter", &[], SchemaType::Bytes, [false, false, false]),
        (
            "BinaryDataConverter",
            &[("delegate.converter.type", "StringConverter")],
            SchemaType::String,
            [true, true, false],
        ),
    ];
    for (class, options, kind, expected) in cases {
        let prepared = prepared(class, options, Some(&of(kind))).unwrap();
        let passes = [TextForm::Verbatim, TextForm::Digits, TextForm::Other].map(|form| prepared.passes(form));
        assert_eq!(passes, expected, "{class}");
    }
}

#[test]
fn accepts_only_known_classes_with_or_without_package() {
    for class in [
        "org.apache.kafka.connect.storage.StringConverter",
        "StringConverter",
        "io.debezium.converters.ByteBufferConverter",
    ] {
        assert!(Converter::new(&choice(class, &[]), Side::Value).is_ok(), "{class}");
    }
    let cases = [
        ("com.acme.StringConverter", "did you mean \"org.apache.kafka.connect.storage.StringConverter\"?"),
        (
            "org.apache.kafka.connect.json.JsonConvertor",
            "did you mean \"org.apache.kafka.connect.json.JsonConverter\"?",
        ),
        ("io.confluent.connect.avro.AvroConverter", "add [outbox.registry]"),
        ("io.confluent.connect.json.JsonSchemaConverter", "add [outbox.registry]"),
        ("io.debezium.converters.CloudEventsConverter", "add [outbox.cloudevents]"),
        ("xConverter.StringConverter", "did you mean"),
        ("nonsense", "choose one of StringConverter, JsonConverter, ByteArrayConverter,"),
        ("SimpleHeaderConverter", "SimpleHeaderConverter only converts headers"),
    ];
    for (class, expected) in cases {
        let error = Converter::new(&choice(class, &[]), Side::Value).unwrap_err();
        assert_eq!(error.option, "value.converter");
        assert!(error.reason.to_string().contains(expected), "{}", error.reason);
    }
}

#[test]
fn rejects_invalid_options_and_warns_about_unrelated_ones() {
    let cases = [
        ("JsonConverter", "schema.enable", "true", "did you mean \"schemas.enable\"?"),
        ("JsonConverter", "schemas.enable", "yes", "\"yes\" is not one of true, false"),
        ("JsonConverter", "schemas.cache.size", "many", "\"many\" is not an integer"),
        ("JsonConverter", "decimal.format", "text", "\"text\" is not one of BASE64, NUMERIC"),
        ("StringConverter", "converter.encoding", "ISO-8859-1", "text is always published as UTF-8"),
    ];
    for (class, name, value, expected) in cases {
        let error = Converter::new(&choice(class, &[(name, value)]), Side::Key).unwrap_err();
        assert_eq!(error.option, format!("key.converter.{name}"));
        assert!(error.reason.to_string().contains(expected), "{}", error.reason);
    }
    let accepted = [
        ("StringConverter", "converter.encoding", "utf8"),
        ("StringConverter", "converter.type", "key"),
        ("JsonConverter", "schemas.cache.size", "1000"),
        ("JsonConverter", "schemas.enable", " True "),
    ];
    for (class, name, value) in accepted {
        let converter = Converter::new(&choice(class, &[(name, value)]), Side::Key).unwrap();
        assert!(converter.warnings().is_empty(), "{name}");
    }
    let unrelated = Converter::new(&choice("JsonConverter", &[("schema.registry.url", "x")]), Side::Key).unwrap();
    let expected = "key.converter.schema.registry.url: JsonConverter has no such option, so it is ignored";
    assert_eq!(unrelated.warnings(), [expected]);
}

#[test]
fn delegate_errors_name_the_full_option() {
    let cases = [
        (&[("delegate.converter.type", "SimpleHeaderConverter")][..], "value.converter.delegate.converter.type"),
        (
            &[("delegate.converter.type", "JsonConverter"), ("delegate.converter.type.schemas.enabled", "true")],
            "value.converter.delegate.converter.type.schemas.enabled",
        ),
        (&[("delegate.convertor.type", "JsonConverter")], "value.converter.delegate.convertor.type"),
        (
            &[("delegate.converter.type.schemas.enable", "true")],
            "value.converter.delegate.converter.type.schemas.enable",
        ),
    ];
    for (options, expected) in cases {
        let error = Converter::new(&choice("BinaryDataConverter", options), Side::Value).unwrap_err();
        assert_eq!(error.option, expected);
    }
}

/// A decimal has a bytes schema in Connect, so a null decimal is treated as null bytes.
#[test]
fn byte_converters_reject_decimals_but_accept_null() {
    let schema = Arc::new(decimal_schema(2).optional());
    for class in ["ByteArrayConverter", "BinaryDataConverter"] {
        let prepared = prepared(class, &[], Some(&schema)).unwrap();
        assert_eq!(prepared.convert(&Value::Null), Ok(None), "{class}");
        let error = prepared.convert(&decimal(1230, 2)).unwrap_err();
        assert!(
            error.to_string().starts_with("the value is a decimal, but the converter only accepts bytes"),
            "{error}"
        );
    }
}
