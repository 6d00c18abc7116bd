//! What `config new`, `init` and `check` can see in the rows and the neighbours of an existing table.

use walpost_testkit::ordinary::{Mode, Ordinary, Role};
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Postgres, shared_kafka};

use crate::support::generated::generate;
use crate::support::rig::{Rig, WALPOST};

const EVENT: &str = "aggregatetype text, aggregateid text, payload text";

#[test]
fn a_second_outbox_gets_its_own_slot_and_cannot_take_the_first_ones() {
    let postgres = Postgres::start().unwrap();
    let rig = Rig::empty_on(postgres.endpoint(), shared_kafka(), "second_outbox");
    rig.sql(&format!("CREATE TABLE a_outbox (id uuid, {EVENT}); CREATE TABLE b_outbox (id uuid, {EVENT})"));
    let init = |file: &str| {
        rig.walpost.configure_as(file).unwrap();
        rig.call(&["init"])
    };
    let [first, too_early] = ["a_outbox", "b_outbox"].map(|table| generate(&rig, &["--table", table]).file);
    init(&first).assert_success();
    init(&too_early).assert_said(4, &["[slot_of_other_outbox]", "init --retire public.a_outbox"]);
    assert_eq!(rig.value("SELECT count(*) FROM pg_publication_tables"), "1");

    assert!(!generate(&rig, &["--table", "a_outbox"]).file.contains("slot ="));
    init(&generate(&rig, &["--table", "b_outbox"]).file).assert_success();
    assert_eq!(rig.value("SELECT count(DISTINCT pubname) FROM pg_publication_tables"), "2");
    assert_eq!(rig.value("SELECT count(*) FROM pg_replication_slots"), "2");
}

#[test]
fn the_status_of_nearly_all_old_rows_is_proposed_as_published() {
    let rig = Rig::empty("old_status");
    for (kind, old, new) in [("integer", "2", "0"), ("integer", "3", "1"), ("text", "ENVIADO", "PENDENTE")] {
        rig.sql(&format!(
            "DROP TABLE IF EXISTS outbox; CREATE TABLE outbox (id bigserial PRIMARY KEY, {EVENT}, state {kind} NOT NULL);
             INSERT INTO outbox (aggregateid, payload, state)
             SELECT n, '{{}}', CASE WHEN n <= 500 THEN '{old}' ELSE '{new}' END::{kind} FROM generate_series(1, 502) n"
        ));
        let expected = [format!("pending = \"{new}\""), format!("sent = \"{old}\"")];
        generate(&rig, &["--poll"]).assert_has(&[&expected[0], &expected[1], "DECIDE status"]);
    }
}

#[test]
fn further_names_of_the_type_and_the_time_are_recognised() {
    let rig = Rig::empty("other_names");
    rig.sql(r#"CREATE TABLE outbox (id uuid PRIMARY KEY, "EventTypeName" text, payload text, enqueued_at timestamptz NOT NULL)"#);
    generate(&rig, &[]).assert_has(&[r#"type_column = "EventTypeName""#, r#"time_column = "enqueued_at""#]);
    rig.sql("ALTER TABLE outbox ALTER enqueued_at DROP NOT NULL");
    assert!(!generate(&rig, &[]).file.contains("time_column"));
}

#[test]
fn a_new_file_for_walposts_own_tables_keeps_their_columns() {
    for (options, expected) in
        [(&["--poll"][..], "due_column = \"due_at\""), (&["--poll", "--layout", "debezium"], "id = \"walpost_id\"")]
    {
        let rig = Rig::empty("own_table");
        rig.walpost.configure_as(&generate(&rig, options).file).unwrap();
        rig.call(&["init", "--with-outbox"]).assert_success();
        let again = generate(&rig, options);
        again.assert_has(&[expected]);
        assert!(!again.file.contains("compression"), "{}", again.file);
        again.assert_decisions(&rig, &[]);
        assert!(!again.file.contains("does not use these columns"), "{}", again.file);
        rig.call(&["init"]).assert_said(0, &["already set up"]);
    }
}

#[test]
fn inserts_that_an_orm_has_sorted_by_id_cause_a_warning() {
    let rig = Rig::empty("sorted_inserts");
    rig.sql(&format!(
        "CREATE TABLE outbox (id uuid PRIMARY KEY, {EVENT}, occurred_at timestamptz, processed_at timestamptz)"
    ));
    let warns_after = |order: &str, then: &str| {
        let save = |key| {
            format!(
                "INSERT INTO outbox SELECT * FROM (SELECT gen_random_uuid() AS id, 'order', '{key}', '{{}}',
                     now() + step * interval '20 us' AS time FROM generate_series(1, 4) step) events ORDER BY {order};"
            )
        };
        rig.sql(&format!("TRUNCATE outbox; {} {then}", String::from_iter((0..30).map(save))));
        generate(&rig, &[]).log.says("warning: [rows_inserted_out_of_order]")
    };
    assert!(warns_after("id", ""));
    assert!(!warns_after("time", ""));
    // A previous relay's marks leave the rows in the order of their IDs too.
    assert!(!warns_after(
        "time",
        "SET enable_seqscan = off; SET enable_bitmapscan = off;
        UPDATE outbox SET processed_at = now() WHERE id > '00000000-0000-0000-0000-000000000000'; RESET ALL"
    ));
}

#[test]
fn local_times_that_are_hours_ahead_cause_a_warning() {
    let mut rig = Rig::empty("rows_ahead");
    rig.sql(&format!(
        "CREATE TABLE outbox (id int PRIMARY KEY, {EVENT}, created_at timestamp);
         INSERT INTO outbox VALUES (1, 'order', '1', '{{}}', now() AT TIME ZONE 'Asia/Seoul')"
    ));
    rig.configure(|config| config.stdout().outbox("public.outbox", &[("table.field.event.timestamp", "created_at")]));
    rig.configure(|config| config.outbox_key("time_zone", "'UTC'"));
    rig.init();
    rig.call(&["check"]).assert_said(0, &["warning: [rows_dated_ahead]", "set time_zone"]);
    rig.configure(|config| config.outbox_key("time_zone", "'Asia/Seoul'"));
    assert!(!rig.call(&["check"]).output.contains("rows_dated_ahead"));
}

#[test]
fn poll_mode_numbers_a_partitioned_table_for_every_writer() {
    for rows in [0, 2] {
        let shop = Ordinary::before_migration(&*WALPOST, Mode::Poll).unwrap();
        let create = format!(
            "CREATE TABLE outbox (id uuid DEFAULT gen_random_uuid(), {EVENT}, type text,
                 created_at timestamptz DEFAULT now(), PRIMARY KEY (id, created_at)) PARTITION BY RANGE (created_at);
             CREATE TABLE outbox_all PARTITION OF outbox FOR VALUES FROM (MINVALUE) TO (MAXVALUE);
             INSERT INTO outbox (aggregatetype, aggregateid, payload) SELECT 'order', '7', '1' FROM generate_series(1, {rows})"
        );
        shop.sql(Role::Owner, &create).unwrap();
        let init = ["init", "--grant-to", "walpost", "--older-rows", "send"];
        shop.call_as(Role::Administrator, &init).unwrap().assert_success();
        for table in ["outbox", "outbox_all"] {
            let insert =
                format!("INSERT INTO {table} (aggregatetype, aggregateid, payload) VALUES ('order', '7', '1')");
            shop.sql(Role::Application, &insert).unwrap();
        }
        let numbered = "SELECT count(DISTINCT walpost_id) FROM outbox WHERE walpost_id > 0";
        assert_eq!(shop.value(numbered).unwrap(), (rows + 2).to_string());
        let is_ordered =
            "SELECT array_agg(walpost_id ORDER BY created_at, walpost_id) = array_agg(walpost_id ORDER BY walpost_id)
                          FROM outbox";
        assert_eq!(shop.value(is_ordered).unwrap(), "t");
        let checked = shop.call(&["check"]).unwrap();
        assert!(checked.code() == Some(0) && !checked.output.contains("[poll_id_"), "{}", checked.output);
    }
}
