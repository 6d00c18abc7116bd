//! What relied on the column in which the previous relay marked its published rows: unique indexes, and that relay.

use walpost_testkit::relay::{Ended, Says as _};

use crate::support::events::{call, ids, records, stop};
use crate::support::generated::generate;
use crate::support::manual::{blocks, read};
use crate::support::rig::{LIMIT, Rig};
use crate::support::shell::section;

const CODE: &str = "[index_needs_marker]";

const TIME: &str = "published_at timestamptz";
const FLAG: &str = "processed boolean NOT NULL DEFAULT false";
const STATUS: &str = "status varchar(20) NOT NULL DEFAULT 'NEW'";
const ONE_WAITING_ROW: &str = "(aggregateid) WHERE published_at IS NULL";

/// Creates a configuration for the table `outbox`.
fn outbox_rig(label: &str) -> Rig {
    let mut rig = Rig::empty(label);
    rig.add_table("public.outbox", "events", &[]);
    rig.configure(|config| {
        config.outbox_key("layout", "'debezium'").outbox_key("ignored_columns", "['deleted_at', 'expires_at']")
    });
    rig
}

/// Replaces the table with one that has these further columns.
fn create_table(rig: &Rig, columns: &str) {
    rig.sql(&format!(
        "DROP TABLE IF EXISTS outbox;
         CREATE TABLE outbox (id bigserial PRIMARY KEY, aggregateid text NOT NULL, payload jsonb,
             created_at timestamptz NOT NULL DEFAULT now(), {columns})"
    ));
}

fn create_index(rig: &Rig, definition: &str) {
    rig.sql(&format!("CREATE UNIQUE INDEX suspect ON outbox {definition}"));
}

fn insert(rig: &Rig, key: &str) {
    rig.sql(&format!("INSERT INTO outbox (aggregateid, payload) VALUES ('{key}', '1')"));
}

fn mentions_index(ended: &Ended) -> bool {
    ended.output.says(CODE) || ended.log.says(CODE)
}

/// Adds a row that the previous relay has published.
fn insert_marked(rig: &Rig) {
    rig.sql("INSERT INTO outbox (id, aggregateid, payload, published_at) VALUES (0, 'old', '1', now())");
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Report {
    Nothing,
    Warning,
    Refusal,
}

#[track_caller]
fn assert_report(rig: &Rig, expected: Report, case: &str) {
    let ended = rig.set_up(&["--dry-run"]);
    let code = if expected == Report::Refusal { 4 } else { 0 };
    assert_eq!((ended.code(), mentions_index(&ended)), (Some(code), expected != Report::Nothing), "{case}: {ended:?}");
}

#[test]
fn init_finds_each_kind_of_index_that_needs_a_marker() {
    let rig = outbox_rig("marker_kinds");
    rig.sql("CREATE TYPE phase AS ENUM ('open', 'done')");
    let generated = "published_at timestamptz, waiting_key text GENERATED ALWAYS AS \
                     (CASE WHEN published_at IS NULL THEN aggregateid END) STORED";
    for (columns, index) in [
        (TIME, ONE_WAITING_ROW),
        (TIME, "(aggregateid) INCLUDE (id) WHERE payload IS NOT NULL AND published_at IS NULL"),
        (TIME, "(aggregateid) WHERE published_at IS NULL OR published_at > '2100-01-01'"),
        (TIME, "(aggregateid, (published_at IS NULL))"),
        (TIME, "(aggregateid, coalesce(published_at, '-infinity'))"),
        (TIME, "((CASE WHEN published_at IS NULL THEN aggregateid END))"),
        (r#""ProcessedOnUtc" timestamp"#, r#"(aggregateid) WHERE "ProcessedOnUtc" IS NULL"#),
        ("sent_at timestamptz NOT NULL DEFAULT '-infinity'", "(aggregateid, sent_at)"),
        ("flushed timestamptz", "(aggregateid) WHERE flushed IS NULL"),
        ("pending_since timestamptz DEFAULT now()", "(aggregateid) WHERE pending_since IS NOT NULL"),
        (generated, "(waiting_key)"),
        (
            "published_at timestamptz, tenant uuid DEFAULT current_setting('app.tenant')::uuid",
            "(tenant, aggregateid) WHERE published_at IS NULL",
        ),
        (FLAG, "(aggregateid) WHERE NOT processed"),
        (FLAG, "(aggregateid) WHERE processed = false"),
        (FLAG, "(aggregateid) WHERE processed IS NOT TRUE"),
        ("is_pending boolean DEFAULT true", "(aggregateid) WHERE is_pending"),
        ("is_pending boolean DEFAULT true", "(aggregateid, is_pending)"),
        ("published smallint NOT NULL DEFAULT 0", "(aggregateid) WHERE published = 0"),
        ("processed smallint NOT NULL", "(aggregateid) WHERE processed = 0"),
        ("kafka_status text DEFAULT 'N'", "(aggregateid) WHERE kafka_status = 'N'"),
        (STATUS, "(aggregateid) WHERE status = 'NEW'"),
        (STATUS, "(aggregateid) WHERE status IN ('NEW', 'FAILED')"),
        (STATUS, "(aggregateid) WHERE status NOT IN ('SENT', 'FAILED')"),
        (STATUS, "(aggregateid) WHERE lower(status) = 'new'"),
        (STATUS, "(aggregateid, status)"),
        ("state phase NOT NULL", "(aggregateid) WHERE state = 'open'"),
        ("status int NOT NULL DEFAULT 0", "(aggregateid) WHERE status < 2"),
    ] {
        create_table(&rig, columns);
        create_index(&rig, index);
        assert_report(&rig, Report::Warning, index);
    }
    if rig.value("SHOW server_version_num").as_str() >= "150000" {
        create_table(&rig, TIME);
        create_index(&rig, "(aggregateid, published_at) NULLS NOT DISTINCT");
        assert_report(&rig, Report::Warning, "equal NULLs");
    }
    create_table(&rig, &format!("{TIME}, CONSTRAINT one EXCLUDE (aggregateid WITH =) WHERE (published_at IS NULL)"));
    insert_marked(&rig);
    call(&rig, "init").assert_said(4, &[CODE, "ALTER TABLE public.outbox DROP CONSTRAINT one"]);
    rig.sql(&format!(
        "DROP TABLE outbox;
         CREATE TABLE outbox (id bigserial, aggregateid text, payload jsonb, {TIME}) PARTITION BY HASH (aggregateid);
         CREATE TABLE part PARTITION OF outbox FOR VALUES WITH (MODULUS 1, REMAINDER 0);
         CREATE UNIQUE INDEX of_partition ON part {ONE_WAITING_ROW}"
    ));
    insert_marked(&rig);
    call(&rig, "init").assert_said(4, &[CODE, "DROP INDEX CONCURRENTLY public.of_partition"]);
    rig.sql("DROP INDEX of_partition");
    create_index(&rig, ONE_WAITING_ROW);
    call(&rig, "init").assert_said(4, &[CODE, "DROP INDEX public.suspect"]);
    assert_eq!(rig.value("SELECT count(*) FROM pg_publication"), "0");
}

#[test]
fn only_the_rows_or_the_file_turn_a_guess_into_a_refusal() {
    let mut rig = outbox_rig("marker_evidence");
    let business = "status text NOT NULL";
    for (columns, index, column, values, expected) in [
        (TIME, ONE_WAITING_ROW, "published_at", "(now()), (NULL)", Report::Refusal),
        (TIME, ONE_WAITING_ROW, "published_at", "(NULL::timestamptz)", Report::Warning),
        (FLAG, "(aggregateid) WHERE NOT processed", "processed", "(true)", Report::Refusal),
        (FLAG, "(aggregateid) WHERE NOT processed", "processed", "(false)", Report::Warning),
        (STATUS, "(aggregateid) WHERE status = 'NEW'", "status", "('SENT'), ('NEW')", Report::Refusal),
        (business, "(aggregateid) WHERE status = 'open'", "status", "('open'), ('paid'), ('done')", Report::Warning),
        (business, "(aggregateid, status)", "status", "('pending'), ('delivered')", Report::Warning),
        ("deleted_at timestamptz", "(aggregateid) WHERE deleted_at IS NULL", "deleted_at", "(now())", Report::Warning),
        ("is_test boolean NOT NULL", "(aggregateid) WHERE NOT is_test", "is_test", "(true), (false)", Report::Warning),
    ] {
        create_table(&rig, columns);
        create_index(&rig, index);
        rig.sql(&format!("INSERT INTO outbox (aggregateid, {column}) SELECT 'a', * FROM (VALUES {values}) AS given"));
        assert_report(&rig, expected, &format!("{index} with {values}"));
    }
    rig.set_up(&[]).assert_said(0, &[&format!("warning: {CODE}"), "COMMENT ON INDEX … otherwise … DROP INDEX"]);
    call(&rig, "check").assert_said(0, &[&format!("warning: {CODE}")]);

    rig = outbox_rig("marker_named");
    create_table(&rig, "deleted_at timestamptz");
    create_index(&rig, "(aggregateid) WHERE deleted_at IS NULL");
    rig.configure(|config| config.outbox_key("backfill", "{ order_by = 'id', where = 'deleted_at IS NULL' }"));
    assert_report(&rig, Report::Refusal, "a backfill's condition");
}

#[test]
fn harmless_indexes_are_not_reported() {
    let rig = outbox_rig("marker_harmless");
    let with_time = |columns: &str| format!("{TIME}, {columns}");
    for (columns, index) in [
        (with_time("dedupe_key text").as_str(), "(dedupe_key) WHERE dedupe_key IS NOT NULL"),
        (&with_time("dedupe_key text"), "(lower(dedupe_key)) INCLUDE (published_at)"),
        (&with_time("kind text"), "(aggregateid) WHERE kind = 'published_at IS NULL'"),
        (&with_time("deleted_at timestamptz"), "(aggregateid) WHERE deleted_at IS NULL"),
        (&with_time("order_status text NOT NULL"), "(aggregateid, order_status)"),
        (&with_time("token uuid DEFAULT gen_random_uuid()"), "(token) WHERE published_at IS NULL"),
        (&with_time("token text UNIQUE"), "(aggregateid, token) WHERE published_at IS NULL"),
        (TIME, "(id) WHERE published_at IS NULL"),
        (TIME, "(aggregateid, published_at)"),
        (TIME, "(aggregateid) WHERE published_at IS NOT NULL"),
        ("published_at timestamptz NOT NULL DEFAULT now()", "(aggregateid, published_at)"),
        ("is_snapshot boolean NOT NULL DEFAULT false", "(aggregateid) WHERE is_snapshot"),
        ("expires_at timestamptz", "(aggregateid) WHERE expires_at IS NULL"),
        (FLAG, "(aggregateid) WHERE processed"),
        (STATUS, "(status, id)"),
        (STATUS, "(aggregateid) WHERE status = 'PROCESSING'"),
        (STATUS, "(aggregateid) WHERE status <> 'CANCELLED'"),
        (STATUS, "(aggregateid) WHERE status IN ('NEW', 'SENT')"),
    ] {
        create_table(&rig, columns);
        create_index(&rig, index);
        assert_report(&rig, Report::Nothing, index);
    }
}

#[test]
fn poll_mode_accepts_only_an_index_that_its_own_marks_release() {
    let mut rig = outbox_rig("marker_poll");
    let base = rig.config.clone().set("source", "mode", "'poll'");
    let statuses =
        |sent: &str| base.clone().set("poll.statuses", "pending", "'NEW'").set("poll.statuses", "sent", sent);
    let both = format!("{TIME}, {FLAG}");
    for (config, columns, index, is_refused) in [
        (base.clone(), TIME, ONE_WAITING_ROW, true),
        (base.clone().set("poll.columns", "status", "'published_at'"), TIME, ONE_WAITING_ROW, false),
        (base.clone().set("poll.columns", "sent_at", "'published_at'"), TIME, ONE_WAITING_ROW, false),
        (base.clone().set("poll", "after_publish", "'delete'"), TIME, ONE_WAITING_ROW, false),
        (base.clone().set("poll.columns", "status", "'processed'"), &both, ONE_WAITING_ROW, true),
        (statuses("'DONE'"), STATUS, "(aggregateid) WHERE status <> 'DONE'", false),
        (statuses("'SENT'"), STATUS, "(aggregateid) WHERE status <> 'DONE'", true),
        (statuses("'SENT'"), STATUS, "(aggregateid) WHERE status = 'NEW'", false),
    ] {
        create_table(&rig, columns);
        create_index(&rig, index);
        rig.configure(|_| config.clone());
        if is_refused && columns != STATUS {
            insert_marked(&rig);
        }
        let expected = if is_refused { Report::Refusal } else { Report::Nothing };
        assert_report(&rig, expected, &format!("{index} with {config}"));
    }
}

#[test]
fn config_new_asks_about_the_index_unless_the_file_sets_its_marker() {
    let rig = Rig::empty("marker_decide");
    let brokers = ["--brokers", rig.kafka.bootstrap()];
    create_table(&rig, TIME);
    create_index(&rig, ONE_WAITING_ROW);
    let guessed = generate(&rig, &brokers);
    guessed.assert_has(&["CHECK the index public.suspect", "# [retention]"]);
    guessed.assert_decisions(&rig, &[]);
    insert_marked(&rig);
    let streaming = generate(&rig, &brokers);
    streaming.assert_has(&["DECIDE unique_index: the index public.suspect"]);
    streaming.assert_decisions(&rig, &["unique_index"]);
    let polling = [brokers.as_slice(), &["--poll"]].concat();
    generate(&rig, &polling).assert_decisions(&rig, &["status"]);

    create_table(&rig, &format!("{TIME}, {FLAG}, {STATUS}"));
    create_index(&rig, "(aggregateid) WHERE status = 'NEW'");
    rig.sql("INSERT INTO outbox (aggregateid, payload, published_at, status) VALUES ('old', '1', now(), 'SENT')");
    generate(&rig, &polling).assert_decisions(&rig, &["unique_index", "status"]);

    // This index relies on a relay that deletes its rows, or else each key has only one event.
    create_table(&rig, "CONSTRAINT one_row UNIQUE (aggregateid)");
    let deleting = generate(&rig, &brokers);
    deleting.assert_has(&["CHECK the index public.one_row"]);
    deleting.assert_decisions(&rig, &[]);
}

#[test]
fn after_the_first_event_the_index_is_a_lasting_finding_and_stops_nothing() {
    for mode in ["'wal'", "'poll'"] {
        let mut rig = outbox_rig("marker_later");
        rig.configure(|config| config.set("source", "mode", mode));
        create_table(&rig, TIME);
        insert_marked(&rig);
        rig.init();
        if mode == "'poll'" {
            rig.sql("UPDATE outbox SET status = 'sent'");
        }
        create_index(&rig, ONE_WAITING_ROW);
        call(&rig, "init").assert_said(4, &[CODE]);

        insert(&rig, "a");
        call(&rig, "run --drain").assert_success();
        call(&rig, "init").assert_said(0, &[CODE]);
        let relay = rig.start();
        relay.wait_for_log(CODE, LIMIT).unwrap();
        insert(&rig, "b");
        call(&rig, "wait").assert_success();
        assert_eq!(relay.get("/readyz", LIMIT).unwrap().status, 200);
        call(&rig, "check").assert_said(5, &[CODE, "public.suspect"]);
        rig.status_of(&relay, &[]).assert_said(10, &["unhealthy", CODE]);

        rig.sql("COMMENT ON INDEX suspect IS 'A job sets published_at. walpost: ignore'");
        let checked = call(&rig, "check");
        assert!(checked.code() == Some(0) && !mentions_index(&checked), "{checked:?}");
        stop(relay);
        assert_eq!(ids(&records(&rig)), ["1", "2"]);
    }
}

/// Returns the IDs of the rows that the previous poller would send.
fn unmarked(rig: &Rig) -> Vec<String> {
    rig.sql("SELECT id FROM outbox WHERE published_at IS NULL ORDER BY id").concat()
}

/// Returns the SQL of the manual's steps, in order.
fn way_back() -> Vec<String> {
    let page = read("docs/adopting.md").replace("\n   ", "\n");
    blocks(section(&page, "Go back to the previous relay"), "sql").into_iter().map(str::to_owned).collect()
}

#[test]
fn way_back_leaves_the_previous_poller_only_the_last_rows() {
    let rig = outbox_rig("way_back");
    let steps = way_back();
    create_table(&rig, TIME);
    rig.init();
    let relay = rig.start_streaming();
    insert(&rig, "a");
    // This transaction takes the ID 2, but commits after the switch back.
    rig.sql("SELECT nextval('outbox_id_seq')");
    insert(&rig, "b");
    rig.sql(&steps[0]);
    call(&rig, "wait").assert_success();
    stop(relay);
    rig.sql("INSERT INTO outbox (id, aggregateid) VALUES (2, 'late')");
    insert(&rig, "c");
    rig.sql(&steps[1]);
    call(&rig, "remove --accept-loss --yes").assert_success();
    assert_eq!(ids(&records(&rig)), ["1", "3"]);
    assert_eq!(unmarked(&rig), ["2", "4"]);
}

#[test]
fn way_back_without_a_working_relay_keeps_the_unpublished_rows() {
    let rig = outbox_rig("way_back_prune");
    create_table(&rig, TIME);
    rig.init();
    insert(&rig, "a");
    rig.catch_up();
    insert(&rig, "b");
    call(&rig, "prune --older-than published --yes").assert_success();
    assert_eq!(ids(&records(&rig)), ["1"]);
    assert_eq!(unmarked(&rig), ["2"]);
}

#[test]
fn way_back_from_poll_mode_copies_its_marks() {
    let mut rig = outbox_rig("way_back_poll");
    rig.configure(|config| config.set("source", "mode", "'poll'"));
    create_table(&rig, TIME);
    rig.init();
    insert(&rig, "a");
    call(&rig, "run --drain").assert_success();
    insert(&rig, "b");
    rig.sql(&way_back()[2]);
    assert_eq!(unmarked(&rig), ["2"]);
}
