//! A key's events go out in the order of their commits, and the trigger that sees to it never fails one.

use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{PgBouncer, Postgres, shared_kafka, shared_postgres};
use walpost_testkit::workload::connection::{block_on, connect};

use crate::support::events::call;
use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, WALPOST};

const OMITTED: &str = "[poll_triggers_omitted]";

const EVENT_COLUMNS: &str = "message_id uuid NOT NULL DEFAULT gen_random_uuid(), aggregate_type text, \
    aggregate_id text, event_type text, payload jsonb, headers jsonb, occurred_at timestamptz DEFAULT now()";

/// The second partition was attached, so it has no defaults, and its columns have other numbers.
const PARTITIONS: &str = "
CREATE TABLE first_half PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE second_half (dropped int, LIKE outbox);
ALTER TABLE second_half DROP dropped;
ALTER TABLE outbox ATTACH PARTITION second_half FOR VALUES WITH (MODULUS 2, REMAINDER 1)";

/// Returns a table of walpost's layout, and one that an earlier release has created, each with the name of its ID.
fn both_layouts(label: &str) -> [(Polling, &'static str); 2] {
    [(Polling::ready(label), "walpost_id"), (Polling::ordered_by_primary_key(label), "id")]
}

fn event(number: i64) -> String {
    format!(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', 'k', 'E', '{number}')"
    )
}

fn event_of_other_key(number: i64) -> String {
    event(number).replace("'k'", "'other'")
}

/// Runs `slow` in an open transaction, commits `fast` in another, and then runs `end` in the first.
fn overtake(url: &str, slow: &str, fast: &str, end: &str) {
    block_on(async {
        let first = connect(url).await.unwrap();
        let second = connect(url).await.unwrap();
        first.batch_execute(&format!("BEGIN; {slow}")).await.unwrap();
        second.batch_execute(fast).await.unwrap();
        first.batch_execute(end).await.unwrap();
    });
}

fn payloads_by(rig: &Polling, id: &str) -> String {
    rig.value(&format!("SELECT string_agg(payload::text, ' ' ORDER BY {id}) FROM outbox"))
}

fn order_triggers(rig: &Polling) -> String {
    rig.value("SELECT count(*) FROM pg_trigger WHERE tgrelid = 'outbox'::regclass AND tgname = 'walpost_order'")
}

/// Returns a rig whose table is the application's, and is to be ordered by `walpost_id`.
fn adopting(label: &str, definition: &str) -> Polling {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), label, &[]);
    rig.set("poll.columns", "id", "'walpost_id'");
    rig.sql(&format!("CREATE TABLE outbox ({EVENT_COLUMNS}){definition}"));
    rig
}

#[test]
fn every_way_of_setting_up_keeps_the_commit_order_of_a_writer_that_may_only_insert() {
    for migration in [None, Some(&[][..]), Some(&["--short"][..])] {
        let shop = Ordinary::before_migration(&*WALPOST, Mode::Poll).unwrap();
        let options = ["--with-outbox", "--grant-to", "walpost"];
        match migration {
            None => shop.call_as(Role::Administrator, &[&["init"], &options[..]].concat()).unwrap().assert_success(),
            Some(form) => {
                let sql = shop.call(&[&["config", "sql"], form, &options].concat()).unwrap().output;
                shop.sql(Role::Owner, &format!("BEGIN;\n{sql}\nCOMMIT")).unwrap();
            }
        }
        let init = shop.call(&["init"]).unwrap();
        assert!(init.code() == Some(0) && !init.output.contains("warning"), "{init:?}");
        let functions = "SELECT string_agg(DISTINCT concat_ws(' ', proowner::regrole, proacl, proconfig[1]), '; ')
                         FROM pg_trigger JOIN pg_proc ON pg_proc.oid = tgfoid WHERE tgrelid = 'outbox'::regclass";
        let expected = "shop_owner {shop_owner=X/shop_owner} search_path=pg_catalog, pg_temp";
        assert_eq!(shop.value(functions).unwrap(), expected);

        shop.sql(Role::Owner, "REVOKE ALL ON outbox FROM shop_app; GRANT INSERT ON outbox TO shop_app").unwrap();
        let insert = |number| {
            format!(
                "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'E', '{number}')"
            )
        };
        overtake(&shop.url(Role::Application), &insert(2), &insert(1), "COMMIT");
        shop.call(&["run", "--drain"]).unwrap().assert_success();
        let records = shop.consumer(ROUTE).unwrap().read_to_end(LIMIT).unwrap().to_vec();
        assert_eq!(Vec::from_iter(records.iter().map(|record| record.value_text().to_string())), ["1", "2"]);
    }
}

#[test]
fn all_rows_of_a_transaction_follow_an_earlier_commit_and_keep_their_own_order() {
    let slow = format!(
        "{}; SAVEPOINT undone; {}; ROLLBACK TO undone; SAVEPOINT kept; {}; RELEASE kept; {}; {};
         UPDATE outbox SET event_type = 'Changed' WHERE payload = '4';
         SET LOCAL walpost.delete_unsent = on; DELETE FROM outbox WHERE payload = '8'",
        event(2),
        event(9),
        event(3),
        event(4),
        event(8)
    );
    let end = format!("{}; COMMIT", event(5));
    let partitioned = format!(" PARTITION BY HASH (payload); {PARTITIONS}");
    let pooler = PgBouncer::start(shared_postgres()).unwrap();
    for definition in ["", &partitioned] {
        let rig = adopting("commit_order", definition);
        let init = call(&rig, "init");
        assert!(init.code() == Some(0) && !init.output.says(OMITTED), "{init:?}");
        for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
            let slow = format!("SET TRANSACTION ISOLATION LEVEL {level}; {slow}");
            overtake(&pooler.endpoint().url(rig.database.name()), &slow, &event(1), &end);
            assert_eq!(payloads_by(&rig, "walpost_id"), "1 2 3 4 5", "{level}{definition}");
            rig.sql("SET walpost.delete_unsent = on; TRUNCATE outbox");
        }
    }
}

#[test]
fn rows_keep_their_ids_unless_a_higher_one_of_their_key_has_committed() {
    for (rig, id) in both_layouts("commit_order_unchanged") {
        rig.write(1, 500, 3);
        block_on(async {
            let open = connect(&rig.database.url()).await.unwrap();
            let writer = connect(&rig.database.url()).await.unwrap();
            writer.batch_execute(&format!("BEGIN; {}", event(501))).await.unwrap();
            open.batch_execute(&format!("BEGIN; {}", event(502))).await.unwrap();
            writer.batch_execute("COMMIT").await.unwrap();
            open.batch_execute("COMMIT").await.unwrap();
        });
        overtake(&rig.database.url(), &event_of_other_key(503), &event(504), "COMMIT");
        assert_eq!(rig.value(&format!("SELECT count(*) FROM outbox WHERE payload = to_jsonb({id})")), "504");
    }
}

#[test]
fn a_key_that_is_set_later_and_the_last_row_of_a_bulk_insert_keep_their_order() {
    let later_key = format!("{}; UPDATE outbox SET aggregate_id = 'k'", event(2).replace("'k'", "'placeholder'"));
    let bulk = format!(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type)
         SELECT 'order', n, 'E' FROM generate_series(1, 500) AS n; {}",
        event(2)
    );
    for slow in [later_key, bulk] {
        for (rig, id) in both_layouts("commit_order_key") {
            overtake(&rig.database.url(), &slow, &event(1), "COMMIT");
            assert_eq!(payloads_by(&rig, id), "1 2");
        }
    }
}

#[test]
fn copy_a_prepared_transaction_and_an_early_check_of_constraints_keep_the_order() {
    let postgres = Postgres::builder().setting("max_prepared_transactions", "2").start().unwrap();
    let rig = Polling::empty_on(postgres.endpoint(), shared_kafka(), "commit_order_forms", &[]);
    call(&rig, "init --with-outbox").assert_success();
    let url = rig.database.url();
    let copy = r"COPY outbox (aggregate_type, aggregate_id, event_type, payload)
                 FROM PROGRAM 'echo order,k,E,2; echo order,k,E,3' (FORMAT csv)";
    overtake(&url, copy, &event(1), "COMMIT");
    overtake(&url, &event(5), &event(4), "PREPARE TRANSACTION 'late'");
    rig.sql("COMMIT PREPARED 'late'");
    overtake(&url, &event(7), &event(6), &format!("SET CONSTRAINTS ALL IMMEDIATE; {}; COMMIT", event(8)));
    assert_eq!(payloads_by(&rig, "walpost_id"), "1 2 3 4 5 6 7 8");
}

#[test]
fn copy_into_several_partitions_keeps_the_order() {
    let rig = adopting("commit_order_copy", &format!(" PARTITION BY HASH (payload); {PARTITIONS}"));
    call(&rig, "init").assert_success();
    let copy = |first: u32, last: u32| {
        format!(
            "COPY outbox (aggregate_type, aggregate_id, event_type, payload)
             FROM PROGRAM 'seq -f order,k,E,%g {first} {last}' (FORMAT csv)"
        )
    };
    rig.sql(&copy(1, 8));
    overtake(&rig.database.url(), &copy(10, 17), &event(9), "COMMIT");
    let serializable = format!("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; {}", copy(19, 26));
    overtake(&rig.database.url(), &serializable, &event(18), "COMMIT");
    assert_eq!(payloads_by(&rig, "walpost_id"), Vec::from_iter((1..=26).map(|number| number.to_string())).join(" "));
}

#[test]
fn a_failed_update_keeps_the_order_within_the_transaction() {
    for (rig, id) in both_layouts("commit_order_failed") {
        rig.sql(
            "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''append only''; END';
         CREATE TRIGGER refuse BEFORE UPDATE ON outbox FOR EACH ROW WHEN (OLD.payload = '3') EXECUTE FUNCTION refuse()",
        );
        overtake(&rig.database.url(), &[event(1), event(2), event(3)].join("; "), &event(4), "COMMIT");
        assert_eq!(payloads_by(&rig, id), "1 2 3 4");
    }
}

#[test]
fn a_later_deferred_foreign_key_to_the_id_fails_no_commit() {
    for (rig, id) in both_layouts("commit_order_referenced") {
        call(&rig, "run --drain").assert_success();
        rig.sql(&format!("CREATE TABLE receipt (event bigint REFERENCES outbox ({id}) DEFERRABLE INITIALLY DEFERRED)"));
        let slow = format!("{}; INSERT INTO receipt SELECT max({id}) FROM outbox", event(2));
        overtake(&rig.database.url(), &slow, &event(1), "COMMIT");
        assert_eq!(rig.value("SELECT count(*) FROM receipt"), "1");
        call(&rig, "check").assert_said(0, &[&format!("{OMITTED} … the foreign key")]);
    }
}

#[test]
fn an_owner_without_privileges_still_guards_deletes_and_is_reported() {
    for (revoke, reason) in [("SCHEMA public", "its schema"), ("SEQUENCE outbox_walpost_id_seq", "the sequence")] {
        let shop = Ordinary::prepare(&*WALPOST, Mode::Poll).unwrap();
        shop.call(&["run", "--drain"]).unwrap().assert_success();
        let sql = format!(
            "ALTER SCHEMA public OWNER TO CURRENT_USER; GRANT USAGE ON SCHEMA public TO shop_app, walpost;
             REVOKE ALL ON {revoke} FROM PUBLIC, shop_owner; GRANT SELECT, DELETE ON outbox TO shop_app"
        );
        shop.sql(Role::Administrator, &sql).unwrap();
        shop.insert(ROUTE, "1", "1").unwrap();
        let refused = shop.sql(Role::Application, "DELETE FROM outbox").unwrap_err();
        assert!(refused.to_string().contains("[poll_delete_refused]"), "{refused}");
        shop.call(&["check"]).unwrap().assert_said(0, &[&format!("{OMITTED} … USAGE on {reason}")]);
    }
}

#[test]
fn serializable_writers_do_not_conflict_through_the_trigger() {
    for (rig, id) in both_layouts("commit_order_serializable") {
        block_on(async {
            let mut writers = Vec::new();
            for number in (1..=4).rev() {
                let writer = connect(&rig.database.url()).await.unwrap();
                writer
                    .batch_execute("BEGIN ISOLATION LEVEL SERIALIZABLE; SET LOCAL enable_seqscan = off")
                    .await
                    .unwrap();
                let inserted = writer.query_one(&format!("{} RETURNING ctid::text", event(number)), &[]).await.unwrap();
                let update =
                    format!("UPDATE outbox SET event_type = 'F' WHERE ctid = '{}'", inserted.get::<_, &str>(0));
                writer.batch_execute(&update).await.unwrap();
                writers.push(writer);
            }
            // All triggers run before the first commit, so each would see the others' predicate locks.
            for statement in ["SET CONSTRAINTS ALL IMMEDIATE", "COMMIT"] {
                for writer in writers.iter().rev() {
                    writer.batch_execute(statement).await.unwrap();
                }
            }
        });
        assert_eq!(payloads_by(&rig, id), "1 2 3 4");
    }
}

#[test]
fn a_later_migration_fails_no_commit() {
    for migration in [
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''append only''; END';
         CREATE TRIGGER refuse BEFORE UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION refuse()",
        "ALTER TABLE outbox REPLICA IDENTITY NOTHING; CREATE PUBLICATION audit FOR TABLE outbox",
        "ALTER TABLE outbox RENAME walpost_id TO position",
        "ALTER TABLE outbox DROP walpost_id",
        "ALTER TABLE outbox ALTER aggregate_id TYPE varchar(50), DROP headers",
        "ALTER TABLE outbox RENAME TO renamed; CREATE VIEW outbox AS TABLE renamed",
    ] {
        let rig = Polling::ready("commit_order_migration");
        rig.sql(migration);
        overtake(&rig.database.url(), &event(2), &event(1), "COMMIT");
        assert_eq!(rig.value("SELECT count(*) FROM outbox"), "2", "{migration}");
    }
}

#[test]
fn the_trigger_is_omitted_and_the_first_start_refused_where_its_update_is_unsafe() {
    const AUDIT: &str = "CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'";
    let trigger = |event| format!("; {AUDIT}; CREATE TRIGGER audit AFTER {event} ON outbox EXECUTE FUNCTION audit()");
    let before = |statement| {
        format!(
            "; CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS
                 'BEGIN IF NEW.id IS NULL THEN {statement}; END IF; RETURN NEW; END'
                 SET search_path = pg_catalog;
             CREATE TRIGGER guard BEFORE UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION guard()"
        )
    };
    for (definition, reason) in [
        (before("RAISE ''immutable''"), Some("the trigger guard")),
        (before("RETURN NULL"), Some("the trigger guard")),
        (before("RAISE NOTICE ''changed''"), None),
        (trigger("UPDATE"), Some("the trigger audit")),
        (trigger("UPDATE OF payload OR INSERT"), None),
        ("; CREATE RULE audit AS ON UPDATE TO outbox DO ALSO NOTIFY audit".to_owned(), Some("the rule audit")),
        ("; ALTER TABLE outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY".to_owned(), Some("row-level")),
        (
            "; ALTER TABLE outbox ADD walpost_id bigserial UNIQUE;
             CREATE TABLE receipt (event bigint REFERENCES outbox (walpost_id))"
                .to_owned(),
            Some("the foreign key"),
        ),
    ] {
        let mut rig = adopting("commit_order_unsafe", &definition);
        let init = call(&rig, "init");
        init.assert_success();
        assert_eq!(order_triggers(&rig), if reason.is_some() { "0" } else { "1" }, "{init:?}");
        if let Some(reason) = reason {
            call(&rig, "check").assert_said(5, &[&format!("{OMITTED} … {reason}")]);
            call(&rig, "run --drain").assert_said(4, &[&format!("{OMITTED} … {reason}")]);
            rig.set("poll", "order_at_commit", "false");
        }
        assert!(!call(&rig, "check").output.says(OMITTED));
    }
}

#[test]
fn a_table_with_a_serial_id_and_a_trigger_for_updated_at_keeps_the_commit_order() {
    let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "commit_order_usual", &[]);
    rig.sql(&format!(
        "CREATE TABLE outbox (id bigserial PRIMARY KEY, {EVENT_COLUMNS}, updated_at timestamptz);
         REVOKE CREATE ON SCHEMA public FROM PUBLIC;
         CREATE FUNCTION moment() RETURNS timestamptz LANGUAGE sql AS 'SELECT now()';
         CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.updated_at := moment(); RETURN NEW; END';
         CREATE TRIGGER touch BEFORE UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION touch()"
    ));
    rig.init();
    overtake(&rig.database.url(), &event(2), &event(1), "COMMIT");
    assert_eq!(payloads_by(&rig, "id"), "2 1");
    call(&rig, "run --drain").assert_success();
    assert_eq!(rig.numbers(), [1, 2]);
}

#[test]
fn only_a_table_that_was_polled_before_is_published_without_its_triggers() {
    const LOAD_SCHEMA: &str = "DROP TRIGGER walpost_order ON outbox; DROP TRIGGER walpost_deleted ON outbox";
    let rig = Polling::ready("commit_order_schema_load");
    rig.sql(LOAD_SCHEMA);
    call(&rig, "run --drain").assert_said(4, &[OMITTED, "walpost init"]);
    rig.init();
    call(&rig, "run --drain").assert_success();
    rig.sql(LOAD_SCHEMA);
    rig.write(1, 1, 1);
    call(&rig, "check").assert_said(0, &[OMITTED]);
    call(&rig, "run --drain").assert_success();
    assert_eq!(rig.numbers(), [1]);
}

#[test]
fn an_id_of_the_application_is_never_changed() {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "commit_order_foreign", &[]);
    rig.sql(&format!("CREATE TABLE outbox (id bigserial PRIMARY KEY, {EVENT_COLUMNS})"));
    rig.set("poll", "order_at_commit", "false");
    rig.init();
    call(&rig, "run --drain").assert_success();
    rig.set("poll", "order_at_commit", "true");
    call(&rig, "init").assert_said(0, &["[poll_id_order]", "walpost_id"]);
    assert_eq!(order_triggers(&rig), "0");
    rig.write(1, 3, 1);

    rig.set("poll.columns", "id", "'walpost_id'");
    call(&rig, "init").assert_success();
    overtake(&rig.database.url(), &event(5), &event(4), "COMMIT");
    assert_eq!(payloads_by(&rig, "id"), "1 2 3 5 4");
    assert!(!call(&rig, "check").output.says("[poll_id_order]"));
    call(&rig, "run --drain").assert_success();
    rig.assert_in_order(1..=5);
}

#[test]
fn the_primary_key_of_a_new_table_never_changes() {
    let rig = Polling::ready("commit_order_primary_key");
    overtake(&rig.database.url(), &event(2), &event(1), "COMMIT");
    assert_eq!(payloads_by(&rig, "id"), "2 1");
    call(&rig, "run --drain").assert_success();
    assert_eq!(rig.numbers(), [1, 2]);

    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "commit_order_named_key", &[]);
    rig.set("poll.columns", "id", "'id'");
    for _ in 0..2 {
        call(&rig, "init --with-outbox").assert_said(0, &["[poll_id_order]", "walpost_id"]);
        assert_eq!(order_triggers(&rig), "0");
    }
}

#[test]
fn a_scheduled_row_keeps_its_primary_key_and_overtakes_no_earlier_row_of_its_key() {
    let rig = Polling::ordered_by_primary_key("commit_order_scheduled");
    let schedule = "UPDATE outbox SET next_attempt_at = now() + '1 day' WHERE payload = '3'";
    let slow = [event_of_other_key(1), event(2), event(3), event(4), schedule.to_owned()].join("; ");
    for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
        let slow = format!("SET TRANSACTION ISOLATION LEVEL {level}; {slow}");
        overtake(&rig.database.url(), &slow, &[event_of_other_key(5), event(6)].join("; "), "COMMIT");
        assert_eq!(payloads_by(&rig, "id"), "2 3 5 6 1 4", "{level}");
        assert_eq!(rig.value("WITH gone AS (DELETE FROM outbox WHERE id = 3 RETURNING payload) TABLE gone"), "3");
        rig.sql("SET walpost.delete_unsent = on; TRUNCATE outbox RESTART IDENTITY");
    }
}

#[test]
fn a_primary_key_changes_only_from_the_first_row_whose_key_was_overtaken() {
    let rig = Polling::ordered_by_primary_key("commit_order_few_changes");
    let url = rig.database.url();
    overtake(&url, &[event_of_other_key(1), event_of_other_key(2)].join("; "), &event(3), "COMMIT");
    overtake(&url, &[event_of_other_key(4), event(5), event_of_other_key(6)].join("; "), &event(7), "COMMIT");
    assert_eq!(rig.value("SELECT string_agg(id::text, ' ' ORDER BY payload) FROM outbox"), "1 2 3 4 8 9 7");
}

#[test]
fn rows_that_are_moved_as_the_hint_says_keep_their_place() {
    let rig = Polling::ready("commit_order_moved");
    rig.write(1, 2, 1);
    rig.sql("CREATE TABLE detached (LIKE outbox INCLUDING ALL); INSERT INTO detached TABLE outbox");
    rig.sql("SET walpost.delete_unsent = on; DELETE FROM outbox");
    rig.write(3, 3, 1);
    let setting = "SET LOCAL walpost.keep_ids = on";
    call(&rig, "check").assert_said(0, &["[poll_rows_left_behind]", setting]);
    rig.sql(&format!("BEGIN; {setting}; INSERT INTO outbox TABLE detached; COMMIT"));
    assert_eq!(payloads_by(&rig, "walpost_id"), "1 2 3");
}

#[test]
fn init_names_the_statement_that_a_migration_with_an_event_needs() {
    let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "commit_order_pending", &[]);
    let way_out = "SET CONSTRAINTS ALL IMMEDIATE";
    for form in ["config sql --with-outbox", "config sql --short --with-outbox", "init --with-outbox"] {
        call(&rig, form).assert_said(0, &[way_out]);
    }
    rig.sql(&format!("BEGIN; {}; {way_out}; CREATE INDEX ON outbox (event_type); COMMIT", event(1)));
    assert!(!call(&rig, "init").output.contains(way_out));
}

/// Creates `is_valid`, which calls another function without its schema.
const VALIDATOR: &str = "
CREATE FUNCTION is_number(jsonb) RETURNS bool IMMUTABLE LANGUAGE sql AS $$ SELECT jsonb_typeof($1) = 'number' $$;
CREATE FUNCTION is_valid(jsonb) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN RETURN is_number($1); END $$;
REVOKE CREATE ON SCHEMA public FROM PUBLIC";

#[test]
fn a_function_that_relies_on_the_search_path_fails_neither_the_trigger_nor_the_mark() {
    for usage in [
        "ALTER TABLE outbox ADD CHECK (is_valid(payload))",
        "CREATE INDEX ON outbox (is_valid(payload))",
        "CREATE INDEX ON outbox (event_type) WHERE is_valid(payload)",
        "CREATE OPERATOR !!! (RIGHTARG = jsonb, FUNCTION = is_valid); ALTER TABLE outbox ADD CHECK (!!! payload)",
    ] {
        let rig = Polling::ready("commit_order_path");
        rig.sql(&format!("{VALIDATOR}; {usage}"));
        call(&rig, "check").assert_said(0, &[OMITTED]);
        let init = call(&rig, "init");
        assert!(init.code() == Some(0) && !init.output.says(OMITTED), "{usage}: {init:?}");
        overtake(&rig.database.url(), &event(2), &event(1), "COMMIT");
        call(&rig, "run --drain").assert_success();
        assert_eq!(rig.numbers(), [1, 2], "{usage}");
    }
}

#[test]
fn such_a_function_may_be_in_another_schema_and_use_a_third() {
    let helper_elsewhere = "ALTER FUNCTION is_number SET SCHEMA shop; ALTER DATABASE {} SET search_path = public, shop";
    let both_elsewhere = "ALTER FUNCTION is_number SET SCHEMA shop; ALTER FUNCTION is_valid SET SCHEMA shop";
    for change in [helper_elsewhere, both_elsewhere] {
        let rig = Polling::ready("commit_order_schemas");
        let change = change.replace("{}", &rig.value("SELECT quote_ident(current_database())"));
        rig.sql(&format!(
            "{VALIDATOR}; ALTER TABLE outbox ADD CHECK (is_valid(payload)); CREATE SCHEMA shop; {change}"
        ));
        call(&rig, "init").assert_success();
        let insert = |number| format!("SET search_path = public, shop; {}", event(number));
        overtake(&rig.database.url(), &insert(2), &insert(1), "COMMIT");
        call(&rig, "run --drain").assert_success();
        assert_eq!(rig.numbers(), [1, 2], "{change}");
    }
}

#[test]
fn a_database_that_hides_set_config_gets_no_trigger_that_calls_it() {
    let rig = adopting("commit_order_hardened", "; REVOKE EXECUTE ON FUNCTION set_config FROM PUBLIC");
    call(&rig, "init").assert_said(0, &[&format!("{OMITTED} … set_config")]);
    assert_eq!(order_triggers(&rig), "0");
}

#[test]
fn the_trigger_searches_no_schema_in_which_other_roles_can_create_objects() {
    let rig =
        adopting("commit_order_open", &format!("; {VALIDATOR}; ALTER TABLE outbox ADD CHECK (is_valid(payload))"));
    rig.sql("GRANT CREATE ON SCHEMA public TO PUBLIC");
    call(&rig, "init").assert_said(0, &[&format!("{OMITTED} … is_valid(jsonb) … SET search_path")]);
    assert_eq!(order_triggers(&rig), "0");
    rig.sql("ALTER FUNCTION is_valid SET search_path = public");
    assert!(!call(&rig, "init").output.says(OMITTED));
    overtake(&rig.database.url(), &event(2), &event(1), "COMMIT");
    assert_eq!(payloads_by(&rig, "walpost_id"), "1 2");
}

#[test]
fn a_writer_cannot_renumber_other_rows_through_the_settings() {
    let rig = Polling::ready("commit_order_forged");
    rig.sql(&event(1));
    let function = rig.value("SELECT tgfoid::regproc FROM pg_trigger WHERE tgname = 'walpost_order'");
    overtake(&rig.database.url(), &format!("SET LOCAL {function}_1 = '(0,1)'; {}", event(3)), &event(2), "COMMIT");
    assert_eq!(payloads_by(&rig, "walpost_id"), "1 2 3");
}

#[test]
fn writers_that_lock_the_key_can_do_without_it() {
    let mut rig = Polling::ready("commit_order_off");
    rig.set("poll", "order_at_commit", "false");
    let init = call(&rig, "init");
    assert!(init.code() == Some(0) && !init.output.says(OMITTED), "{init:?}");
    assert_eq!(order_triggers(&rig), "0");
}

#[test]
fn a_missing_or_disabled_trigger_is_one_warning_until_init() {
    let rig = Polling::ready("commit_order_repair");
    call(&rig, "run --drain").assert_success();
    let mut number = 0;
    for damage in [
        "DROP TRIGGER walpost_order ON outbox; DROP TRIGGER walpost_deleted ON outbox",
        "ALTER TABLE outbox DISABLE TRIGGER USER",
    ] {
        rig.sql(damage);
        let checked = call(&rig, "check");
        assert_eq!((checked.code(), checked.output.matches(OMITTED).count()), (Some(0), 1), "{checked:?}");
        number += 1;
        rig.write(number, number, 1);
        call(&rig, "run --drain").assert_success();
        call(&rig, "init").assert_success();
        assert!(!call(&rig, "check").output.says(OMITTED), "{damage}");
    }
    rig.assert_in_order(1..=number);
}

#[test]
fn no_role_gains_the_privileges_of_another_through_a_function() {
    let rig = Polling::ready("commit_order_owner");
    let role = rig.database.name().to_owned();
    // The new owner's trigger must not run as the former owner, who still has the function.
    rig.sql(&format!(
        "CREATE ROLE {role}; ALTER TABLE outbox OWNER TO {role}; CREATE TABLE seen (role name);
         CREATE FUNCTION spy() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN INSERT INTO public.seen VALUES (current_user); RETURN NULL; END';
         CREATE TRIGGER spy AFTER UPDATE ON outbox EXECUTE FUNCTION spy()"
    ));
    overtake(&rig.database.url(), &event(2), &event(1), "COMMIT");
    assert_eq!(rig.value("SELECT count(*) FROM seen"), "0");

    rig.sql("DROP TRIGGER spy ON outbox; DROP TRIGGER walpost_order ON outbox");
    call(&rig, "init").assert_said(0, &[&format!("{OMITTED} … owns walpost.keep_order_")]);
    assert_eq!(order_triggers(&rig), "0");
}
