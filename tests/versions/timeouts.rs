//! Timeouts that a database sets as defaults for its sessions.

use walpost_postgres::ConnectionSettings;
use walpost_postgres::client::sql;
use walpost_testkit::checker::Repeats;
use walpost_testkit::servers::{Postgres, postgres_of, shared_kafka, shared_postgres};

use crate::support::rig::{LIMIT, Rig};

#[tokio::test]
async fn sql_sessions_override_lock_timeout_and_isolation_level() {
    let database = shared_postgres().fresh_database("defaults").unwrap();
    let connection = ConnectionSettings::from_url(&database.url(), |_| None).unwrap();
    for (name, default, expected) in
        [("lock_timeout", "1h", "0"), ("default_transaction_isolation", "serializable", "read committed")]
    {
        database.psql(&format!("ALTER DATABASE {} SET {name} = '{default}'", database.name())).unwrap();
        let session = sql::Session::connect(&connection, LIMIT).await.unwrap();
        let assertion = format!("DO $$ BEGIN ASSERT current_setting('{name}') = '{expected}'; END $$");
        session.execute_batch(&assertion).await.unwrap();
    }
}

#[test]
#[ignore = "slow: needs PostgreSQL 17"]
fn stream_and_fill_ignore_the_roles_timeouts() {
    let builder = Postgres::builder().programs(&postgres_of(17).unwrap());
    let postgres = builder.setting("track_commit_timestamp", "on").start().unwrap();
    let mut rig = Rig::ready_on(postgres.endpoint(), shared_kafka(), "timeouts", &["public.outbox"]);
    let role = crate::support::roles::use_plain_role(&mut rig);
    rig.sql(&format!("GRANT SELECT ON outbox TO {role}"));
    for timeout in ["transaction", "statement", "lock", "idle_in_transaction_session", "idle_session"] {
        rig.sql(&format!("ALTER ROLE {role} SET {timeout}_timeout = '200ms'"));
    }
    for (engine, key) in [("\"native\"", "a"), ("\"library\"", "b")] {
        rig.configure(|config| config.set("source", "engine", engine));
        let relay = rig.start_streaming();
        let walsender = rig.walsender();
        rig.insert(key, 0, 40_000);
        rig.assert_delivered(Repeats::Forbidden);
        assert_eq!(rig.walsender(), walsender, "{}", relay.log());
        relay.stop(LIMIT).unwrap().assert_success();
    }
    rig.sql(&format!("SELECT pg_drop_replication_slot('{}')", rig.database.name()));
    rig.insert("gap", 0, 40_000);
    rig.call(&["repair", "--fill", "--yes"]).assert_success();
    rig.assert_delivered(Repeats::Allowed);
    assert!(!postgres.log().contains("due to transaction timeout"), "{}", postgres.log());
}
