//! Column values reach the record unchanged, or the relay reports the change.

use serde_json::Value;

use crate::support::rig::{LIMIT, Rig};
use crate::support::telemetry::wait_for_value;

#[test]
fn an_explicit_null_becomes_the_default_only_with_a_converter() {
    let mut rig = Rig::empty("null_default");
    rig.sql(
        "CREATE TABLE plain (id serial, aggregatetype text, aggregateid text DEFAULT 'k', payload jsonb DEFAULT '{}');
         CREATE TABLE converted (LIKE plain INCLUDING DEFAULTS)",
    );
    rig.configure(|config| {
        let config = config.stdout().outbox("public.plain", &[]);
        config.outbox("public.converted", &[]).connect(&[("value.converter", "StringConverter")])
    });
    rig.init();
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO plain VALUES (1, 'a', NULL, NULL); INSERT INTO converted VALUES (2, 'a', NULL, NULL)");
    let records = relay.wait_for_output(2, LIMIT).unwrap();
    assert_eq!((&records[0].key, &records[0].value), (&None, &None));
    assert_eq!((records[1].key_text(), records[1].value_text()), ("k".to_owned(), "{}".to_owned()));
}

#[test]
fn lost_values_are_counted_and_each_column_is_named_once() {
    let mut rig = Rig::empty("lossy");
    rig.sql(
        "CREATE TABLE outbox (id serial, aggregatetype text, aggregateid text, payload jsonb, at timestamp, day date)",
    );
    rig.configure(|config| {
        let placement = ("table.fields.additional.placement", "at:header,day:header");
        config.stdout().outbox("public.outbox", &[placement]).connect(&[("time.precision.mode", "nanoseconds")])
    });
    rig.init();
    let relay = rig.start_streaming();
    wait_for_value(&relay, "walpost_lossy_values_total", &[], 0.0);
    rig.sql(
        "INSERT INTO outbox SELECT n, 'a', 'k', '1', '2300-01-01', 'infinity' FROM generate_series(1, 50) AS n;
         INSERT INTO outbox VALUES (51, 'a', 'k', '1', '2020-01-01', NULL)",
    );
    let records = relay.wait_for_output(51, LIMIT).unwrap();
    assert_eq!((records[0].header("at"), records[0].header("day")), (None, Some("-2147472692")));
    wait_for_value(&relay, "walpost_lossy_values_total", &[], 100.0);
    let log = relay.stop(LIMIT).unwrap().log;
    let warnings: Vec<&str> = log.lines().filter(|line| line.contains(r#"code="value_lost""#)).collect();
    assert_eq!(warnings.len(), 2, "{log}");
    assert!(warnings[0].contains(r#"column="at""#) && warnings[1].contains(r#"column="day""#), "{log}");
}

#[test]
fn a_new_enum_label_is_in_the_schema_of_the_first_record_that_uses_it() {
    let mut rig = Rig::empty("enum_label");
    rig.sql(
        "CREATE TYPE mood AS ENUM ('sad'); CREATE TYPE tag AS ENUM ('x');
         CREATE TABLE outbox (id serial, aggregatetype text, aggregateid mood, payload tag[])",
    );
    rig.configure(|config| {
        let converters = [("key.converter", "JsonConverter"), ("value.converter", "JsonConverter")];
        config.stdout().outbox("public.outbox", &[]).connect(&converters)
    });
    rig.init();
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO outbox VALUES (1, 'a', 'sad', '{x}')");
    relay.wait_for_output(1, LIMIT).unwrap();
    rig.sql("ALTER TYPE mood ADD VALUE 'happy'");
    rig.sql("INSERT INTO outbox VALUES (2, 'a', 'sad', '{x}'), (3, 'a', 'happy', '{x}'), (4, 'a', 'sad', '{x}')");
    relay.wait_for_output(4, LIMIT).unwrap();
    rig.sql("ALTER TYPE tag ADD VALUE 'y'");
    rig.sql("INSERT INTO outbox VALUES (5, 'a', 'sad', '{x,y}')");
    relay.wait_for_output(5, LIMIT).unwrap();
    // The catalog never lists this label, and the row must still pass.
    rig.sql("ALTER TYPE mood ADD VALUE 'brief'");
    rig.sql("BEGIN; INSERT INTO outbox VALUES (6, 'a', 'brief', '{x}'); ALTER TYPE mood RENAME VALUE 'brief' TO 'z'; COMMIT");
    let records = relay.wait_for_output(6, LIMIT).unwrap();

    assert_eq!(records.iter().map(|record| record.id().unwrap()).collect::<Vec<_>>(), ["1", "2", "3", "4", "5", "6"]);
    let json = |text: String| serde_json::from_str::<Value>(&text).unwrap();
    assert_eq!(json(records[2].key_text())["schema"]["parameters"]["allowed"], "sad,happy");
    assert_eq!(json(records[4].value_text())["schema"]["items"]["parameters"]["allowed"], "x,y");
    assert_eq!(json(records[5].key_text())["payload"], "brief");
}
