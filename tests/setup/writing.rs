//! Runs the SQL of `docs/writing.md`.

use crate::support::manual::blocks;
use crate::support::rig::Rig;

const PAGE: &str = include_str!("../../docs/writing.md");

/// Returns the page's first SQL block that contains `text`.
fn sql_with(text: &str) -> &'static str {
    let block = blocks(PAGE, "sql").into_iter().find(|block| block.contains(text));
    block.unwrap_or_else(|| panic!("no SQL block contains {text}"))
}

/// Creates an outbox, `walpost.enqueue` and the application's table.
fn order_service(mode: &str) -> Rig {
    let mut rig = Rig::empty("writing");
    rig.configure(|config| config.set("source", "mode", &format!("{mode:?}")));
    rig.add_table("public.outbox", "orders", &[]);
    rig.call(&["init", "--with-outbox", "--with-enqueue"]).assert_success();
    rig.sql("CREATE TABLE orders (id bigint PRIMARY KEY, status text, total bigint, note text)");
    rig
}

#[test]
fn insert_fits_the_reference_table() {
    let rig = order_service("wal");
    rig.sql(sql_with("INSERT INTO outbox"));
    assert_eq!(rig.sql("SELECT aggregateid, type FROM outbox"), [["41", "OrderPlaced"]]);
}

#[test]
fn enqueue_returns_the_message_id() {
    for (mode, column) in [("wal", "id"), ("poll", "message_id")] {
        let rig = order_service(mode);
        let id = rig.value(sql_with("SELECT walpost.enqueue"));
        assert_eq!(rig.value(&format!("SELECT {column} FROM outbox")), id);
    }
}

#[test]
fn trigger_writes_an_event_for_each_committed_change() {
    for (mode, columns) in [("wal", "aggregateid, type"), ("poll", "aggregate_id, event_type")] {
        let rig = order_service(mode);
        let role = rig.database.name();
        rig.sql(&format!("CREATE ROLE {role}; GRANT ALL ON orders TO {role}"));
        rig.sql(&sql_with("GRANT USAGE").replace("order_service", role));
        rig.sql(sql_with("CREATE TRIGGER"));
        for statement in [
            "INSERT INTO orders VALUES (1, 'placed', 5)",
            "UPDATE orders SET note = 'not published'",
            "BEGIN; UPDATE orders SET status = 'rolled back'; ROLLBACK",
            "UPDATE orders SET status = 'paid'",
            "DELETE FROM orders",
        ] {
            rig.sql(&format!("SET ROLE {role}; {statement}"));
        }
        let expected = [
            ["1", "OrderChanged", r#"{"total": 5, "status": "paid"}"#],
            ["1", "OrderDeleted", r#"{"total": 5, "status": "paid"}"#],
            ["1", "OrderPlaced", r#"{"total": 5, "status": "placed"}"#],
        ];
        assert_eq!(rig.sql(&format!("SELECT {columns}, payload FROM outbox ORDER BY {columns}")), expected, "{mode}");
    }
}
