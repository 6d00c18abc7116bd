//! The SQL function `walpost.enqueue`.

use walpost_testkit::relay::toml_string;
use walpost_testkit::servers::shared_postgres;

use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, Rig, while_locked};

#[test]
fn migration_stores_every_argument_and_rejects_bad_ones() {
    let database = shared_postgres().fresh_database("enqueue_migration").unwrap();
    database.psql(include_str!("../../migrations/0009_polling_outbox.sql")).unwrap();
    database.psql(include_str!("../../migrations/0011_enqueue.sql")).unwrap();
    database.psql(include_str!("../../migrations/0023_enqueue_numbered.sql")).unwrap();
    let generated = Polling::ready("enqueue_generated");
    for database in [&database, &generated.database] {
        let id = "00000000-0000-0000-0000-000000000001";
        let call = format!(
            "SELECT walpost.enqueue('t', 'k', 'E', '1', '{{}}', 2, 'co', 'ca', '{id}', '2099-01-01 00:00Z', true)"
        );
        assert_eq!(database.value(&call).unwrap(), id);
        let columns = "concat_ws(' ', aggregate_type, aggregate_id, event_type, payload, headers, schema_version, \
                       correlation_id, causation_id, message_id, next_attempt_at = '2099-01-01 00:00Z')";
        assert_eq!(
            database.value(&format!("SELECT {columns} FROM outbox")).unwrap(),
            format!("t k E 1 {{}} 2 co ca {id} t")
        );
        for (arguments, error) in [
            ("NULL, 'k', 'E', '1'", "aggregate_type must not be NULL or empty"),
            ("'t', '', 'E', '1'", "aggregate_id must not be NULL or empty"),
            ("'t', 'k', NULL, '1'", "event_type must not be NULL or empty"),
            ("'t', 'k', 'E', NULL", "payload must not be NULL"),
            ("'t', 'k', 'E', '1', '[]'", "headers must be a JSON object"),
            ("'t', 'k', 'E', '1', not_before => 'infinity'", "finite"),
            ("'t', 'k', 'E', to_jsonb(repeat('é', 500000))", "1000004 bytes, but the limit is 990000"),
        ] {
            let failure = database.psql(&format!("SELECT walpost.enqueue({arguments})")).unwrap_err().to_string();
            assert!(failure.contains(error), "{arguments}: {failure}");
        }
        let large = "SET walpost.max_event_bytes = 2000000; \
            SELECT walpost.enqueue('t', 'k', 'E', to_jsonb(repeat('é', 500000)))";
        database.psql(large).unwrap();
    }
}

#[test]
fn lock_key_makes_only_writers_of_the_same_key_wait() {
    let rig = Polling::ready("enqueue_lock");
    let call = |key: &str| format!("SELECT walpost.enqueue('order', '{key}', 'E', '1', lock_key => true)");
    while_locked(&rig.database, &call("a"), || {
        rig.sql(&call("b"));
        let failure = rig.database.psql(&format!("SET lock_timeout = 50; {}", call("a"))).unwrap_err();
        assert!(failure.to_string().contains("lock timeout"), "{failure}");
        // The waiting writer has not drawn its ID yet.
        assert_eq!(rig.value("SELECT last_value FROM outbox_id_seq"), "2");
    });
}

#[test]
fn works_with_the_debezium_table_in_wal_mode() {
    let mut rig = Rig::empty("enqueue_wal");
    rig.add_table("public.outbox", "events", &[]);
    rig.call(&["init", "--with-outbox", "--with-enqueue", "--dry-run"]).assert_said(0, &[r#""aggregateid""#]);
    rig.call(&["init", "--with-outbox", "--with-enqueue"]).assert_success();
    let id = rig.value(r#"SELECT walpost.enqueue('order', '7', 'Placed', '{"a": 1}')"#);
    let failure = rig.database.psql("SELECT walpost.enqueue('order', '7', 'E', '1', not_before => now())").unwrap_err();
    assert!(failure.to_string().contains("no column for not_before"), "{failure}");
    let _relay = rig.start_streaming();
    let mut consumer = rig.consumer();
    let record = &consumer.read_count(1, LIMIT).unwrap()[0];
    assert_eq!((record.id(), &*record.key_text(), &*record.value_text()), (Some(&*id), "7", r#"{"a": 1}"#));
}

#[test]
fn default_message_ids_are_time_ordered_uuids() {
    let rig = Polling::ready("enqueue_uuid");
    rig.write(1, 1, 1);
    rig.sql("SELECT walpost.enqueue('order', 'k', 'E', '2')");
    for row in rig.sql("SELECT message_id, (extract(epoch FROM occurred_at) * 1000)::bigint FROM outbox") {
        let (id, inserted) = (row[0].replace('-', ""), row[1].parse::<i64>().unwrap());
        assert!(&id[12..13] == "7" && "89ab".contains(&id[16..17]), "{id}");
        assert!((0..60_000).contains(&(i64::from_str_radix(&id[..12], 16).unwrap() - inserted)), "{row:?}");
    }
}

#[test]
fn second_outbox_gets_its_own_function_and_never_redirects_the_first() {
    let mut rig = Polling::ready("enqueue_second");
    rig.sql("CREATE SCHEMA old; ALTER TABLE outbox SET SCHEMA old");
    rig.call(&["init", "--with-outbox"]).assert_said(0, &["replaces the function"]);
    let mut second = Rig::empty("enqueue_other");
    second.add_table("public.invoices", "events", &[]);
    let url = toml_string(&rig.database.url());
    second.configure(|config| config.set("source", "url", &url).set("source", "mode", r#""poll""#));
    second.call(&["init", "--with-outbox"]).assert_said(0, &["[enqueue_exists] … public.outbox"]);
    second.call(&["init", "--with-enqueue"]).assert_said(4, &["[enqueue_exists] … enqueue_function"]);
    second.configure(|config| config.outbox_key("enqueue_function", r#""enqueue_invoice""#));
    second.call(&["init", "--with-enqueue"]).assert_success();
    rig.sql("SELECT walpost.enqueue('order', 'k', 'E', '1'), walpost.enqueue_invoice('invoice', 'k', 'E', '2')");
    assert_eq!(rig.value("SELECT (SELECT payload FROM outbox) || (SELECT payload FROM invoices)"), "[1, 2]");
    rig.configure(|config| config.outbox_key("enqueue_function", r#""json_text""#));
    rig.call(&["check"]).assert_said(3, &["starts with enqueue"]);
}

#[test]
fn takes_json_and_tombstones_and_rejects_what_could_not_be_published() {
    let rig = Polling::ready("enqueue_forms");
    rig.sql(
        r#"SELECT walpost.enqueue('order', 'k', 'E', json_build_object('a', 1));
           SELECT walpost.enqueue('order'::varchar, 'k'::varchar, 'E'::varchar, '2');
           SELECT walpost.enqueue(aggregate_type => 'order'::text, aggregate_id => 'k', event_type => 'E', payload => '3');
           SELECT walpost.enqueue('order', 'k', 'E', NULL, tombstone => true);
           SELECT walpost.enqueue('order', 'k', 'E', '5', '{"event_type": "E", "correlation_id": "c"}')"#,
    );
    let stored = rig.value("SELECT json_agg(json_build_array(payload, headers) ORDER BY id)::jsonb FROM outbox");
    assert_eq!(stored, r#"[[{"a": 1}, null], [2, null], [3, null], [null, null], [5, {"correlation_id": "c"}]]"#);
    // Drivers encode a parameter by the type that the server infers for it.
    let prepared = "PREPARE call AS SELECT walpost.enqueue($1, $2, $3, $4); \
                    SELECT parameter_types FROM pg_prepared_statements";
    assert_eq!(rig.value(prepared), "{text,text,text,jsonb}");
    for (arguments, error) in [
        ("'Shop::Order', 'k', 'E', '1'", "part of a topic name"),
        ("'order', 'k', 'E', NULL::json", "payload must not be NULL"),
        ("'order', 'k', 'E', '1', tombstone => true", "must have the payload NULL"),
        (r#"'order', 'k', 'E', '1', '{"event_type": "F"}'"#, "contradicts the argument event_type"),
    ] {
        let failure = rig.database.psql(&format!("SELECT walpost.enqueue({arguments})")).unwrap_err().to_string();
        assert!(failure.contains(error), "{arguments}: {failure}");
    }
}

#[test]
fn replaced_function_keeps_its_security_settings() {
    let rig = Polling::ready("enqueue_definer");
    for form in rig.sql("SELECT oid::regprocedure FROM pg_proc WHERE proname = 'enqueue'").concat() {
        rig.sql(&format!("ALTER FUNCTION {form} SECURITY DEFINER SET search_path = pg_catalog, pg_temp"));
        rig.sql(&format!("REVOKE ALL ON FUNCTION {form} FROM PUBLIC"));
    }
    let settings = "SELECT prosecdef, proconfig, proacl FROM pg_proc WHERE proname = 'enqueue' ORDER BY oid";
    let before = rig.sql(settings);
    rig.call(&["init", "--with-enqueue"]).assert_success();
    assert_eq!(rig.sql(settings), before);
    rig.sql(&rig.call(&["config", "sql", "--with-enqueue"]).output);
    assert_eq!(rig.sql(settings), before);
}

/// Sets up an outbox in WAL mode whose function can number events.
fn with_headers(label: &str) -> Rig {
    let mut rig = Rig::empty(label);
    rig.sql(&format!("{} ALTER TABLE outbox ADD headers jsonb", include_str!("../../migrations/0002_outbox.sql")));
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]).outbox_key("headers_column", "'headers'"));
    rig.call(&["init", "--with-enqueue"]).assert_success();
    rig
}

#[test]
fn function_is_not_replaced_by_one_that_fills_fewer_columns() {
    let rig = with_headers("enqueue_fewer");
    rig.walpost.configure_as(&rig.config.to_string().replace("headers_column", "# headers_column")).unwrap();
    rig.call(&["init", "--with-enqueue"]).assert_said(4, &["[enqueue_exists] … outbox.headers"]);
    rig.sql("SELECT walpost.enqueue('order', '1', 'E', '{}', numbered => true)");
    rig.sql("ALTER TABLE outbox DROP headers");
    rig.call(&["init", "--with-enqueue"]).assert_success();
}

#[test]
fn renamed_function_continues_the_numbers() {
    let rig = with_headers("enqueue_renamed");
    let write = |name: &str, cast: &str| {
        rig.sql(&format!("SELECT walpost.{name}('order', '1', 'E', '1'::{cast}, numbered => true)"))
    };
    let rename = |name: &str| {
        rig.walpost.configure(&rig.config.clone().outbox_key("enqueue_function", &toml_string(name))).unwrap();
        rig.call(&["init", "--with-enqueue"])
    };
    let drop_functions = |name: &str| {
        let forms = rig
            .value(&format!("SELECT string_agg(oid::regprocedure::text, ',') FROM pg_proc WHERE proname = '{name}'"));
        rig.sql(&format!("DROP FUNCTION {forms}"));
    };
    write("enqueue", "jsonb");
    rename("enqueue_order").assert_success();
    write("enqueue_order", "json");
    write("enqueue", "jsonb");
    drop_functions("enqueue");
    rename("enqueue_order").assert_success();
    write("enqueue_order", "jsonb");
    drop_functions("enqueue_order");
    rename("enqueue_third").assert_said(4, &["[enqueue_exists] … walpost.enqueue"]);
    rig.sql("UPDATE walpost.sequence SET function_name = 'walpost.enqueue_third'");
    rename("enqueue_third").assert_success();
    write("enqueue_third", "jsonb");
    assert_eq!(rig.value("SELECT string_agg(headers->>'sequence', ' ' ORDER BY created_at) FROM outbox"), "1 2 3 4 5");
}

#[test]
fn new_table_may_be_routed_by_its_type() {
    let mut rig = Rig::empty("enqueue_by_type");
    rig.configure(|config| {
        config
            .stdout()
            .set("source", "mode", "'poll'")
            .outbox("public.outbox", &[])
            .outbox_key("route_column", "'event_type'")
    });
    rig.call(&["init", "--with-outbox"]).assert_success();
    rig.sql("SELECT walpost.enqueue('any text', '1', 'Placed', '{}')");
    assert!(rig.database.psql("SELECT walpost.enqueue('order', '1', 'no topic', '{}')").is_err());
    assert_eq!(rig.call(&["run", "--drain"]).records().unwrap()[0].topic, "outbox.event.Placed");
}

#[test]
fn renamed_table_with_a_new_function_does_not_restart_the_numbers() {
    let rig = with_headers("enqueue_moved");
    rig.sql("SELECT walpost.enqueue('order', '1', 'E', '1', numbered => true); ALTER TABLE outbox RENAME TO events");
    let file = rig.config.clone().outbox_key("enqueue_function", "'enqueue_event'").to_string();
    rig.walpost.configure_as(&file.replace("public.outbox", "public.events")).unwrap();
    rig.call(&["init", "--with-enqueue"]).assert_said(4, &["[enqueue_exists] … walpost.sequence"]);
}

#[test]
fn function_fills_the_configured_type_column() {
    let mut rig = Rig::empty("enqueue_type");
    rig.sql("CREATE TABLE outbox (id uuid, aggregatetype text, aggregateid text, type text, name text, payload text)");
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]).outbox_key("type_column", "'name'"));
    rig.call(&["init", "--with-enqueue"]).assert_success();
    rig.sql("SELECT walpost.enqueue('order', '1', 'Placed', '1')");
    assert_eq!(rig.value("SELECT name FROM outbox"), "Placed");
}
