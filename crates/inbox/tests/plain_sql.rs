//! The SQL functions as other languages call them, and the SQL of `docs/consumers.md`.

use walpost_inbox::Message;

use crate::driver::{connect, installed};

#[test]
fn manual_works_with_the_documented_privileges() {
    let (database, _) = installed();
    let role = database.name();
    let page = include_str!("../../../docs/consumers.md").replace("inventory_service", role);
    let blocks = page.split("```sql\n").skip(1).filter_map(|rest| rest.split("\n```").next());
    let (grants, calls): (Vec<_>, Vec<_>) = blocks.partition(|block| block.starts_with("GRANT"));
    let reservations = "CREATE TABLE reservations (order_id text); GRANT INSERT ON reservations TO PUBLIC";
    database.psql(&format!("CREATE ROLE {role}; {reservations}; {}", grants.concat())).unwrap();
    let run = || database.psql(&format!("SET ROLE {role};\n{}", calls.join("\n"))).unwrap().concat();
    for delivery in ["first", "duplicate"] {
        let cells = run();
        assert_eq!(cells[..5], [delivery, delivery, "skipped", "0", delivery]);
        let [.., count, _p50, _p95, _p99, _max] = cells.as_slice() else { panic!("{cells:?}") };
        assert_eq!(count, "1");
    }
}

#[tokio::test]
async fn rejects_invalid_arguments_by_name() {
    let (_database, url) = installed();
    let client = connect(&url).await;
    let cases = [
        ("receive(NULL, 'a')", "consumer"),
        ("receive(repeat('c', 201), 'a')", "consumer"),
        ("receive('c', NULL)", "message_id"),
        ("receive('c', '\"\"')", "message_id"),
        ("receive('c', repeat('a', 2001))", "message_id"),
        ("receive('c', 'a', 'order', '1')", "sequence"),
        ("receive('c', 'a', sequence => 1)", "aggregate_id"),
        ("receive('c', 'a', '', '1', 1)", "aggregate_type"),
        ("receive('c', 'a', 'order', repeat('1', 2001), 1)", "aggregate_id"),
        ("receive('c', 'a', 'order', '1', -1)", "sequence"),
        ("receive('c', 'a', first_sequence => -1)", "first_sequence"),
        ("receive('c', 'a', on_gap => 'skip')", "on_gap"),
        ("receive('c', 'a', on_gap => NULL)", "on_gap"),
        ("receive('c', 'a', on_unknown_version => NULL)", "on_unknown_version"),
        ("receive('c', 'a', schema_version => 1, known_versions => '{}')", "known_versions"),
        ("prune(NULL, '1 day')", "consumer"),
        ("prune('c', NULL)", "older_than"),
        ("prune('c', '-1 day')", "older_than"),
        ("prune('c', '1 day', NULL)", "batch_rows"),
        ("record_latency(NULL, 'a', now())", "consumer"),
        ("record_latency('c', '', now())", "message_id"),
        ("record_latency('c', 'a', NULL)", "occurred_at"),
        ("record_latency('c', 'a', '-infinity')", "occurred_at"),
        ("latency('', '1 day')", "consumer"),
        ("latency('c', NULL)", "period"),
        ("latency('c', '-1 day')", "period"),
    ];
    for (call, name) in cases {
        let error = client.batch_execute(&format!("SELECT walpost_inbox.{call}")).await.unwrap_err();
        let error = error.as_db_error().unwrap();
        assert!(error.code().code() == "WP001" && error.message().contains(name), "{call}: {error}");
    }
}

#[test]
fn longest_incompressible_keys_fit_the_indexes() {
    let (database, _) = installed();
    let call = "SELECT walpost_inbox.receive(left(noise, 200), right(noise, 2000), substr(noise, 201, 255), \
                right(noise, 2000), 1) FROM \
                (SELECT string_agg(chr(40 + (random() * 80)::int), '') FROM generate_series(1, 3000)) AS t (noise)";
    assert_eq!(database.value(call).unwrap(), "first");
}

#[tokio::test]
async fn sql_and_rust_record_the_same_id() {
    let (_database, url) = installed();
    let client = connect(&url).await;
    for header in ["a", r#""a""#, r#""a"#, "\"", r#"""a"""#, r#""a\"b""#, r#""a\\""#, "\"a\nb\"", r#"{"id":"a"}"#] {
        client.execute("SELECT walpost_inbox.receive($1, $1)", &[&header]).await.unwrap();
        let row =
            client.query_one("SELECT message_id FROM walpost_inbox.message WHERE consumer = $1", &[&header]).await;
        assert_eq!(row.unwrap().get::<_, &str>(0), Message::from_headers([("id", Some(header))]).unwrap().id());
    }
}
