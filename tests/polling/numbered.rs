//! Numbered events, and the replacement of `walpost.enqueue`.

use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, Rig};

#[test]
fn numbers_have_commit_order_and_no_gaps_under_concurrency_and_rollbacks() {
    const WRITER: &str = "DO $$ BEGIN FOR n IN 1..90 LOOP
        BEGIN
            PERFORM walpost.enqueue('order', 'k' || n % 2, 'Undone', '0', numbered => true);
            RAISE 'undo';
        EXCEPTION WHEN raise_exception THEN END;
        PERFORM walpost.enqueue('order', 'k' || n % 2, 'Changed', '0', '{\"a\": 1}', numbered => true);
        PERFORM pg_sleep(0.001);
        IF n % 3 = 0 THEN ROLLBACK; ELSE COMMIT; END IF;
    END LOOP; END $$";
    for mode in [r#""poll""#, r#""wal""#] {
        let mut rig = Polling::ready("numbered");
        rig.configure(|config| config.set("source", "mode", mode).outbox_key("layout", r#""walpost""#));
        rig.init();
        let _relay = rig.start();
        let database = &rig.database;
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| database.psql(WRITER).unwrap());
            }
        });
        let records = rig.consumer().read_count(240, LIMIT).unwrap().to_vec();
        for key in ["k0", "k1"] {
            let of_key = records.iter().filter(|record| record.key_text() == key && record.header("a") == Some("1"));
            assert!(
                of_key.map(|record| record.header("sequence").unwrap().parse::<u32>().unwrap()).eq(1..=120),
                "{mode}"
            );
        }
    }
}

#[test]
fn upgrade_keeps_grants_numbers_and_old_calls() {
    let rig = Polling::ready("numbered_upgrade");
    let writer = rig.database.name();
    rig.sql("DROP SCHEMA walpost CASCADE");
    let first_form = include_str!("../../migrations/0011_enqueue.sql");
    rig.sql(first_form);
    rig.sql(include_str!("../fixtures/formats/sequence-1.sql"));
    let second_form = first_form.replace("aggregate_type text", "aggregate_type bpchar");
    let second_form = second_form.replace("payload        jsonb", "payload json");
    rig.sql(&second_form.replace("DEFAULT false", "DEFAULT false, tombstone bool DEFAULT false"));
    rig.sql(&format!(
        "CREATE ROLE {writer}; GRANT INSERT ON outbox TO {writer}; GRANT USAGE ON SCHEMA walpost TO {writer};
         REVOKE ALL ON ALL FUNCTIONS IN SCHEMA walpost FROM PUBLIC;
         GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA walpost TO {writer} WITH GRANT OPTION;
         UPDATE pg_proc SET proconfig = ARRAY['search_path=public, pg_temp'] WHERE proname = 'enqueue'"
    ));
    let settings = "SELECT proacl, proowner, proconfig FROM pg_proc WHERE proname = 'enqueue'";
    let before = rig.sql(settings);
    rig.call(&["init", "--with-enqueue"]).assert_success();
    assert_eq!(rig.sql(settings), before);
    rig.sql(first_form);
    let with_enqueue = ["init", "--with-enqueue"];
    rig.sql("CREATE VIEW caller AS SELECT 'walpost.enqueue(text,text,text,jsonb,jsonb,int,text,text,uuid,timestamptz,bool)'::regprocedure");
    rig.call(&with_enqueue).assert_said(4, &["cannot replace walpost.enqueue: view … caller depends"]);
    rig.sql("DROP VIEW caller");
    rig.call(&with_enqueue).assert_success();
    rig.call(&["check"]).assert_success();
    for arguments in [
        "'1'",
        "'1'::jsonb, lock_key => 'true'",
        "'1'::json",
        "NULL, tombstone => true",
        "'1', NULL, '1', NULL, NULL, NULL, NULL, 'false'",
        "NULL, NULL, NULL, NULL, NULL, NULL, NULL, 'false', 'true'",
        "'1', numbered => true",
        "NULL, tombstone => true, numbered => true",
    ] {
        rig.sql(&format!("SET ROLE {writer}; SELECT walpost.enqueue('order', '42', 'Changed', {arguments})"));
    }
    let rows = "SELECT string_agg(concat(payload, ':', headers->>'sequence'), ' ' ORDER BY id) FROM outbox";
    assert_eq!(rig.value(rows), "1: 1: 1: : 1: : 1:7 :8");
    for (arguments, error) in [("not_before => now()", "not_before"), (r#"'{"sequence": 1}'"#, "has a sequence")] {
        let call = format!("SELECT walpost.enqueue('order', '42', 'Changed', '1', {arguments}, numbered => true)");
        assert!(rig.database.psql(&call).unwrap_err().to_string().contains(error));
    }
}

#[test]
fn table_without_headers_is_refused_with_the_remedy() {
    let mut rig = Rig::empty("numbered_no_headers");
    rig.add_table("public.outbox", "events", &[]);
    rig.call(&["init", "--with-outbox", "--with-enqueue"]).assert_success();
    let call = "SELECT walpost.enqueue('order', '42', 'Changed', '1', numbered => true)";
    assert!(rig.database.psql(call).unwrap_err().to_string().contains("headers_column"));
    rig.sql("ALTER TABLE outbox ADD headers jsonb");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.call(&["init", "--with-enqueue"]).assert_success();
    rig.sql(call);
    assert_eq!(rig.value("SELECT headers->>'sequence' FROM outbox"), "1");
}
