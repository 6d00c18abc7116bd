//! A filter names any column or JSON field, and every command agrees with it.

use walpost_testkit::ordinary::{Mode, Ordinary, Role};

use super::{call, prepare, values};

fn with_columns() -> Ordinary {
    let shop = prepare(Mode::Wal);
    shop.sql(Role::Owner, "ALTER TABLE outbox ADD version int, ADD is_test bool, ADD meta jsonb, ADD price numeric")
        .unwrap();
    shop
}

#[test]
fn stream_reconcile_replay_and_prune_select_the_same_rows() {
    let mut shop = with_columns();
    shop.configure(|config| {
        let config = config.outbox_key("json_fields", "{ region = 'meta:$.region', is_new = 'meta:$.new' }");
        let config = config.outbox_key("include", "{ version = [2, 3], region = 'eu', is_new = true }");
        config.outbox_key("exclude", "{ is_test = true }")
    })
    .unwrap();
    call(&shop, "tail --last 1 --no-follow").assert_said(4, &["[json_function_missing]"]);
    shop.call_as(Role::Administrator, &["init", "--grant-to", Role::Relay.name()]).unwrap().assert_success();
    shop.start_instances().unwrap();
    let rows = [
        "2, false, 'eu', true",
        "3, NULL, 'eu', true",
        "1, false, 'eu', true",
        "NULL, false, 'eu', true",
        "2, true, 'eu', true",
        "2, false, 'us', true",
        "2, false, 'eu', false",
    ];
    let rows = Vec::from_iter(rows.iter().enumerate().map(|(number, row)| format!("({number}, {row})")));
    let insert = format!(
        "INSERT INTO outbox ({}, version, is_test, meta) \
         SELECT 'order', 'a', 'T', to_jsonb(n), version, is_test, jsonb_build_object('region', region, 'new', is_new) \
         FROM (VALUES {}) AS rows (n, version, is_test, region, is_new)",
        shop.columns,
        rows.join(", ")
    );
    shop.sql(Role::Application, &insert).unwrap();
    call(&shop, "wait").assert_success();
    assert_eq!(values(&shop, "order"), ["0", "1"]);
    call(&shop, "reconcile --since 1h").assert_success();
    call(&shop, "replay --key a --yes").assert_success();
    assert_eq!(values(&shop, "order"), ["0", "1", "0", "1"]);
    let explained = shop.call(&["explain", "--key", "a", "--json", "--url", &shop.url(Role::Relay)]).unwrap().output;
    assert_eq!(explained.lines().filter(|line| line.contains(r#""filtered""#)).count(), 5, "{explained}");

    // Another order of the same filters leaves the rows proven.
    shop.configure(|config| config.outbox_key("include", "{ is_new = true, region = 'eu', version = [3, 2] }"))
        .unwrap();
    shop.call_as(Role::Administrator, &["prune", "--older-than", "0s", "--yes"]).unwrap().assert_success();
    assert_eq!(shop.value("SELECT string_agg(payload::text, '' ORDER BY payload::text) FROM outbox").unwrap(), "23456");
}

#[test]
fn filter_that_could_miss_its_rows_is_refused() {
    let mut shop = with_columns();
    shop.call_as(Role::Administrator, &["init", "--grant-to", Role::Relay.name()]).unwrap().assert_success();
    for (filter, error) in [
        ("{ price = 1 }", "expected text-like types, uuid, integers or boolean"),
        ("{ version = '02' }", "leading zero"),
        ("{ is_test = 'true' }", "without quotes"),
        ("{ regoin = 'eu' }", "[column_missing] … no column \"regoin\""),
        ("{ version = 1.5 }", "expected a string, an integer or a boolean"),
        ("{ version = [] }", "list 1 to"),
        ("{ payload = '1' }", "[config_conflict] … json_fields"),
    ] {
        shop.configure(|config| config.outbox_key("include", filter)).unwrap();
        let checked = call(&shop, "check");
        checked.assert_said(checked.code().filter(|code| *code != 0).expect(filter), &[error]);
    }
}
