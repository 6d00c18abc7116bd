//! What `init --grant-to` and the migrations do with a set-up that has changed since it was made.

use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::Config;

use super::routines::{LONG, call_as, says, suggested_sql};
use super::short_migration::{DOWN, MODES, UP, assert_published, call, empty, migrate, set_up, write};
use crate::support::rig::LIMIT;

const REPAIR: &str = "init --grant-to walpost";
const TRIGGERS: &str = "SELECT count(*) FROM pg_trigger WHERE tgrelid = 'outbox'::regclass";
const DROP_TRIGGERS: &str = "DROP TRIGGER walpost_order ON outbox; DROP TRIGGER walpost_deleted ON outbox;
                             DROP TRIGGER walpost_truncated ON outbox";

fn index_ids(shop: &Ordinary) -> String {
    shop.value("SELECT array_agg(indexrelid ORDER BY indexrelid) FROM pg_index WHERE indrelid = 'outbox'::regclass")
        .unwrap()
}

fn in_poll_mode(config: Config) -> Config {
    config.set("source", "mode", "'poll'").set("poll.columns", "id", "'walpost_id'")
}

#[test]
fn functions_that_a_restore_has_opened_to_everyone_are_closed() {
    const OPEN: &str = "SELECT count(*) FROM pg_proc WHERE pronamespace = 'walpost'::regnamespace AND prosecdef
                        AND has_function_privilege('public', oid, 'EXECUTE')";
    // This leaves the privileges as `pg_restore --no-privileges` does.
    const RESTORE: &str = "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA walpost TO PUBLIC;
                           REVOKE ALL ON ALL FUNCTIONS IN SCHEMA walpost FROM walpost";
    let shop = empty(Mode::Wal);
    migrate(&shop, &[&LONG[..], &["--partitioned"]].concat()).unwrap();
    call(&shop, "init").assert_success();
    for repair in [REPAIR, "init"] {
        assert!(!says(&call(&shop, "check"), "[function_exposed]"));
        shop.sql(Role::Owner, RESTORE).unwrap();
        assert_ne!(shop.value(OPEN).unwrap(), "0");
        for command in ["check", "init"] {
            let ended = call(&shop, command);
            assert!(says(&ended, "warning: [function_exposed]") && !says(&ended, "already set up"), "{ended:?}");
        }
        call_as(&shop, Role::Owner, repair).assert_success();
        assert_eq!(shop.value(OPEN).unwrap(), "0");
        let relay_may_run = "SELECT has_function_privilege('walpost', 'walpost.add_partitions'::regproc, 'EXECUTE')";
        assert_eq!(shop.value(relay_may_run).unwrap(), "t");
    }
}

#[test]
#[ignore = "slow: runs many commands"]
fn outdated_indexes_are_replaced_unless_an_instance_needs_them() {
    let mut shop = set_up(Mode::Poll);
    let before = index_ids(&shop);
    let relay = shop.start_instance().unwrap();
    shop.configure(|config| config.outbox_key("key_column", "'type'")).unwrap();
    let beside = call_as(&shop, Role::Owner, REPAIR);
    beside.assert_said(0, &["warning: [poll_index_unused]"]);
    assert!(!says(&beside, "already set up"), "{beside:?}");
    assert_eq!(index_ids(&shop), before);

    relay.stop(LIMIT).unwrap().assert_success();
    call(&shop, "init").assert_said(0, &["[poll_index_unused]", "shop_owner", "CREATE INDEX CONCURRENTLY"]);
    call_as(&shop, Role::Owner, REPAIR).assert_said(0, &["Dropping the outdated index"]);
    assert!(!says(&call(&shop, "check"), "[poll_index_unused]"));
    call_as(&shop, Role::Owner, REPAIR).assert_said(0, &["already set up"]);
}

#[test]
#[ignore = "slow: starts two servers"]
fn a_role_that_may_not_grant_prints_the_sql_and_who_can_run_it() {
    for mode in MODES {
        let shop = set_up(mode);
        shop.sql(Role::Administrator, "CREATE ROLE second LOGIN REPLICATION").unwrap();
        let refused = call(&shop, "init --grant-to second");
        refused.assert_said(4, &["[grant_needs_owner]", "shop_owner"]);
        shop.sql(Role::Owner, &suggested_sql(&refused, "GRANT ")).unwrap();
        assert_eq!(shop.value("SELECT has_table_privilege('second', 'outbox', 'SELECT')").unwrap(), "t");
    }
}

#[test]
#[ignore = "slow: starts a server"]
fn a_lost_status_column_is_still_refused() {
    let shop = set_up(Mode::Poll);
    write(&shop, 1);
    call(&shop, "run --drain").assert_success();
    shop.sql(Role::Owner, "ALTER TABLE outbox DROP status").unwrap();
    call_as(&shop, Role::Owner, REPAIR).assert_said(4, &["[poll_state_lost]"]);
}

#[test]
#[ignore = "slow: starts a server"]
fn the_long_form_adds_the_triggers_that_an_earlier_short_one_lacked() {
    let shop = set_up(Mode::Poll);
    shop.sql(Role::Owner, DROP_TRIGGERS).unwrap();
    call(&shop, "init").assert_said(0, &["[poll_triggers_omitted]"]);
    for _ in 0..2 {
        migrate(&shop, &LONG).unwrap();
        assert_eq!(shop.value(TRIGGERS).unwrap(), "3");
    }
    assert!(!says(&call(&shop, "check"), "[poll_triggers_omitted]"));
}

#[test]
#[ignore = "slow: starts a server"]
fn a_function_that_the_relay_already_owns_is_handed_over() {
    let shop = set_up(Mode::Wal);
    call_as(&shop, Role::Owner, "init --with-enqueue").assert_success();
    let give = "SELECT 'ALTER FUNCTION ' || oid::regprocedure || ' OWNER TO walpost'
                FROM pg_proc WHERE proname = 'enqueue'";
    shop.sql(Role::Administrator, &shop.value(give).unwrap()).unwrap();
    let checked = call(&shop, "check");
    checked.assert_said(0, &["warning: [function_of_other_role]"]);
    shop.sql(Role::Administrator, &suggested_sql(&checked, "ALTER FUNCTION")).unwrap();
    assert!(!says(&call(&shop, "check"), "[function_of_other_role]"));
}

#[test]
#[ignore = "slow: starts two servers"]
fn after_a_reset_of_the_schema_public_the_long_form_runs_again_and_the_short_one_has_a_way_down() {
    const RESET: &str = "DROP SCHEMA public CASCADE; CREATE SCHEMA public AUTHORIZATION shop_owner;
                         GRANT USAGE ON SCHEMA public TO PUBLIC";
    for mode in MODES {
        let shop = empty(mode);
        migrate(&shop, &UP).unwrap();
        shop.sql(Role::Administrator, RESET).unwrap();
        migrate(&shop, &DOWN).unwrap();

        migrate(&shop, &LONG).unwrap();
        call(&shop, "init").assert_success();
        shop.sql(Role::Administrator, RESET).unwrap();
        migrate(&shop, &LONG).unwrap();
        call(&shop, "init").assert_success();
        shop.sql(Role::Owner, "GRANT INSERT ON outbox TO shop_app").unwrap();
        write(&shop, 1);
        call(&shop, "run --drain").assert_success();
        assert_published(&shop, [1]);
    }
}

#[test]
#[ignore = "slow: starts a server"]
fn the_way_down_from_wal_mode_spares_the_unsent_rows_of_a_later_poller() {
    let mut shop = set_up(Mode::Wal);
    let in_wal_mode = shop.config();
    call(&shop, "remove --yes").assert_success();
    shop.configure(in_poll_mode).unwrap();
    call_as(&shop, Role::Owner, REPAIR).assert_success();
    call(&shop, "run --drain").assert_success();
    write(&shop, 1);
    shop.configure(|_| in_wal_mode).unwrap();
    assert!(migrate(&shop, &DOWN).unwrap_err().contains("first publish the unsent events"));
}

#[test]
#[ignore = "slow: starts a server"]
fn a_renamed_outbox_does_not_repeat_its_backfill() {
    let mut shop = empty(Mode::Wal);
    shop.configure(|config| config.outbox_key("backfill", "{ order_by = 'id' }")).unwrap();
    migrate(&shop, &UP).unwrap();
    write(&shop, 1);
    let init = call(&shop, "init");
    assert!(init.code() == Some(0) && !says(&init, "[outbox_rows_"), "{init:?}");
    call(&shop, "run --drain").assert_success();
    shop.sql(Role::Owner, "ALTER TABLE outbox RENAME TO messages").unwrap();
    shop.configure(|config| config.outbox_table("public.messages")).unwrap();
    call(&shop, "init").assert_success();
    call(&shop, "run --drain").assert_success();
    assert_eq!(shop.consumer(ROUTE).unwrap().read_to_end(LIMIT).unwrap().len(), 1);
}

#[test]
#[ignore = "slow: starts a server"]
fn no_column_of_a_published_row_says_pending() {
    let mut shop = empty(Mode::Poll);
    let table = "CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, type text,
                     payload jsonb, published_at timestamptz)";
    shop.sql(Role::Owner, table).unwrap();
    shop.configure(|config| config.set("poll.columns", "status", "'published_at'")).unwrap();
    call_as(&shop, Role::Owner, REPAIR).assert_success();
    write(&shop, 1);
    call(&shop, "run --drain").assert_success();
    assert_published(&shop, [1]);
    assert_eq!(shop.value("SELECT walpost_status FROM outbox WHERE published_at IS NOT NULL").unwrap(), "ok");
}

#[test]
#[ignore = "slow: starts two servers"]
fn old_rows_are_noted_until_a_retention_is_set() {
    for mode in MODES {
        let mut shop = set_up(mode);
        let insert = |age: &str| {
            let rows = format!(
                "INSERT INTO outbox (aggregatetype, aggregateid, type, created_at)
                 SELECT 'order', n, 'Old', now() - interval '{age}' FROM generate_series(1, 15000) AS n"
            );
            shop.sql(Role::Owner, &rows).unwrap();
        };
        insert("1 day");
        assert!(!says(&call(&shop, "check"), "[outbox_never_cleaned]"));
        insert("1 year");
        assert!(says(&call(&shop, "check"), "note: [outbox_never_cleaned] … [retention]"));
        shop.configure(|config| config.set("retention", "older_than", "'7d'")).unwrap();
        assert!(!says(&call(&shop, "check"), "[outbox_never_cleaned]"));
        assert_eq!(shop.value("SELECT count(*) FROM outbox").unwrap(), "30000");
    }
}

#[test]
#[ignore = "slow: starts a server"]
fn a_dropped_index_names_its_owner_and_a_dropped_dlq_table_is_a_gap() {
    let shop = set_up(Mode::Wal);
    write(&shop, 1);
    call(&shop, "run --drain").assert_success();
    shop.sql(Role::Relay, "DROP INDEX walpost.dead_letter_open").unwrap();
    call_as(&shop, Role::Owner, REPAIR).assert_said(4, &["[role_not_table_owner] … the role \"walpost\""]);
    call(&shop, "init").assert_success();

    shop.sql(Role::Relay, "DROP TABLE walpost.dead_letter").unwrap();
    call_as(&shop, Role::Owner, REPAIR).assert_said(0, &["failed or deferred events went with them"]);
    assert!(says(&call(&shop, "check"), "[outbox_rows_maybe_skipped]"));
}

#[test]
#[ignore = "slow: starts a server"]
fn dropped_triggers_are_added_again() {
    let shop = empty(Mode::Poll);
    migrate(&shop, &LONG).unwrap();
    shop.sql(Role::Owner, DROP_TRIGGERS).unwrap();
    assert!(!says(&call_as(&shop, Role::Owner, REPAIR), "already set up"));
    assert_eq!(shop.value(TRIGGERS).unwrap(), "3");
}

#[test]
fn role_with_which_no_relay_can_start_is_not_called_set_up() {
    let shop = set_up(Mode::Poll);
    for (damage, code) in [
        ("ALTER TABLE outbox ENABLE ROW LEVEL SECURITY", "[outbox_update_denied]"),
        ("ALTER ROLE walpost NOLOGIN", "[role_cannot_log_in]"),
    ] {
        shop.sql(Role::Administrator, damage).unwrap();
        let warned = call_as(&shop, Role::Owner, REPAIR);
        assert!(says(&warned, &format!("warning: {code}")) && !says(&warned, "already set up"), "{warned:?}");
        shop.sql(Role::Administrator, "ALTER ROLE walpost LOGIN BYPASSRLS").unwrap();
        call_as(&shop, Role::Owner, REPAIR).assert_said(0, &["already set up"]);
    }
}

#[test]
fn restore_without_its_last_section_is_refused() {
    for mode in MODES {
        let shop = set_up(mode);
        shop.sql(Role::Administrator, "ALTER TABLE walpost.publisher DROP CONSTRAINT publisher_pkey").unwrap();
        for ended in [call_as(&shop, Role::Owner, REPAIR), call(&shop, "check")] {
            assert!(says(&ended, "error: [restore_unfinished]") && !says(&ended, "already set up"), "{ended:?}");
        }
    }
}
