//! Partitions, rules and triggers that keep outbox rows out of the stream.

use super::{COLUMNS, printing};
use crate::support::rig::{LIMIT, Rig};

fn partitioned(label: &str) -> Rig {
    let rig = printing(label);
    rig.sql(&format!(
        "CREATE TABLE outbox ({COLUMNS}) PARTITION BY LIST (id);
         CREATE TABLE middle PARTITION OF outbox FOR VALUES IN (1, 2) PARTITION BY LIST (id);
         CREATE TABLE leaf PARTITION OF middle FOR VALUES IN (1)"
    ));
    rig.init();
    rig
}

#[test]
fn every_command_refuses_an_outbox_that_certainly_loses_rows() {
    let rig = partitioned("losing");
    let cases = [
        ("ALTER TABLE leaf SET UNLOGGED", "outbox_partition_unlogged", "public.leaf", "ALTER TABLE leaf SET LOGGED"),
        (
            "CREATE FOREIGN DATA WRAPPER idle; CREATE SERVER nowhere FOREIGN DATA WRAPPER idle;
             CREATE FOREIGN TABLE remote PARTITION OF middle FOR VALUES IN (2) SERVER nowhere",
            "outbox_partition_foreign",
            "public.remote",
            "DROP FOREIGN TABLE remote",
        ),
        (
            "CREATE RULE swallow AS ON INSERT TO outbox DO INSTEAD NOTHING",
            "outbox_rule_replaces_inserts",
            "swallow",
            "ALTER TABLE outbox DISABLE RULE swallow",
        ),
    ];
    for (change, code, value, undo) in cases {
        rig.sql(change);
        rig.call(&["init"]).assert_said(4, &[value]);
        rig.call(&["check"]).assert_said(5, &[value]);
        rig.call(&["status"]).assert_said(10, &[value]);
        rig.call(&["run"]).assert_said(4, &[code, value]);
        rig.sql(undo);
    }
    rig.call(&["check"]).assert_success();
}

#[test]
fn relay_logs_partition_changes_and_exits_on_unlogged_partition() {
    let rig = partitioned("changing");
    let relay = rig.start_streaming();
    rig.sql("ALTER TABLE middle DETACH PARTITION leaf; CREATE UNLOGGED TABLE fast PARTITION OF outbox DEFAULT");
    let ended = relay.wait(LIMIT).unwrap();
    ended.assert_said(4, &["outbox_partition_unlogged", "outbox_partition_attached", "public.fast"]);
    ended.assert_said(4, &["outbox_partition_detached", "public.leaf"]);
}

#[test]
fn every_command_warns_of_rules_and_triggers_that_may_divert_rows() {
    let rig = printing("diverting");
    rig.sql(&format!(
        "CREATE TABLE outbox ({COLUMNS});
         CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN IF NEW.id < 0 THEN RETURN NULL; END IF; RETURN NEW; END';
         CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.id := 1; RETURN NEW; END';
         CREATE TRIGGER skipping BEFORE INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION skip();
         CREATE TRIGGER harmless_before BEFORE INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION keep();
         CREATE TRIGGER harmless_after AFTER INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION skip();
         CREATE RULE conditional AS ON INSERT TO outbox WHERE NEW.id = 0 DO INSTEAD NOTHING;
         CREATE RULE harmless_also AS ON INSERT TO outbox DO ALSO NOTIFY outbox"
    ));
    for command in ["init", "check"] {
        let ended = rig.call(&[command]);
        ended.assert_said(0, &["\"skipping\"", "\"conditional\""]);
        assert!(!ended.output.contains("harmless"), "{}", ended.output);
    }
    let relay = rig.start_streaming();
    rig.sql("CREATE TABLE late () INHERITS (outbox)");
    relay.wait_for_log("public.late", LIMIT).unwrap();
    let log = relay.stop(LIMIT).unwrap().log;
    for code in ["outbox_trigger_may_skip_rows", "outbox_rule_diverts_inserts"] {
        assert_eq!(log.matches(code).count(), 1, "{log}");
    }
}

#[test]
fn refuses_partition_whose_parent_is_in_another_publication() {
    let mut rig = printing("shadowed");
    rig.sql(&format!(
        "CREATE TABLE parent ({COLUMNS}) PARTITION BY LIST (id); CREATE TABLE outbox PARTITION OF parent DEFAULT;
         CREATE PUBLICATION own FOR TABLE outbox; CREATE PUBLICATION other WITH (publish_via_partition_root = true)"
    ));
    rig.configure(|config| config.set("source", "publication", r#"["own", "other"]"#));
    rig.init();
    rig.sql("ALTER PUBLICATION other ADD TABLE parent");
    rig.call(&["init"]).assert_said(4, &["public.parent"]);
    rig.call(&["check"]).assert_said(5, &["public.parent"]);
    rig.call(&["run"]).assert_said(4, &["outbox_published_as_ancestor", "public.parent"]);
}

#[test]
fn warns_that_an_update_of_the_partition_key_publishes_the_row_again() {
    let rig = printing("moving");
    rig.sql(&format!(
        "CREATE TABLE outbox ({COLUMNS}, flag boolean) PARTITION BY LIST (id);
         CREATE TABLE leaf PARTITION OF outbox FOR VALUES IN (1)"
    ));
    rig.init();
    rig.call(&["check"]).assert_said(0, &["note … [outbox_update_moves_row] … \"id\""]);
    rig.sql("CREATE TABLE middle PARTITION OF outbox FOR VALUES IN (2) PARTITION BY LIST ((NOT flag))");
    rig.call(&["init"]).assert_said(0, &["[outbox_update_moves_row] … \"flag\""]);
    rig.call(&["check"]).assert_said(0, &["warning … [outbox_update_moves_row] … \"flag\""]);
    rig.start_streaming().wait_for_log("outbox_update_moves_row", LIMIT).unwrap();
}

#[test]
fn suggests_a_table_name_with_its_quotes() {
    let rig = printing("quoted");
    rig.sql(&format!("CREATE TABLE \"Outbox\" ({COLUMNS})"));
    rig.call(&["check"]).assert_said(5, &["public.\"Outbox\""]);
    rig.call(&["init"]).assert_said(4, &["public.\"Outbox\""]);
}
