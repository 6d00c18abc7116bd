//! The newest PostgreSQL.

use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::servers::{Postgres, postgres_of, shared_kafka};

use crate::support::rig::{LIMIT, WALPOST};

#[test]
#[ignore = "slow: installs PostgreSQL 19"]
fn postgres_19_decodes_at_the_default_wal_level_and_an_excepted_outbox_is_refused() {
    let postgres = Postgres::builder().programs(&postgres_of(19).unwrap()).setting("wal_level", "replica");
    let mut shop = Ordinary::prepare_on(WALPOST.as_ref(), Mode::Wal, postgres, shared_kafka()).unwrap();
    assert_eq!(shop.value("SHOW wal_level").unwrap(), "replica");
    // The server then warns at each login.
    shop.sql(
        Role::Administrator,
        &format!("ALTER ROLE walpost VALID UNTIL '{}'", shop.value("SELECT now() + '2 days'").unwrap()),
    )
    .unwrap();
    shop.insert(ROUTE, "1", "1").unwrap();
    for command in [&["check"][..], &["run", "--drain"], &["remove", "--yes"]] {
        shop.call(command).unwrap().assert_success();
    }
    assert_eq!(shop.consumer(ROUTE).unwrap().read_to_end(LIMIT).unwrap().len(), 1);

    shop.sql(Role::Administrator, "CREATE PUBLICATION most FOR ALL TABLES WITH (publish = 'insert')").unwrap();
    shop.configure(|config| config.set("source", "publication", "'most'")).unwrap();
    shop.call(&["init", "--older-rows", "leave"]).unwrap().assert_success();
    let except_another = "CREATE TABLE other (); ALTER PUBLICATION most SET ALL TABLES EXCEPT (TABLE other)";
    shop.sql(Role::Administrator, except_another).unwrap();
    shop.call(&["check"]).unwrap().assert_said(0, &["[publication_has_exceptions]"]);
    shop.sql(Role::Administrator, "ALTER PUBLICATION most SET ALL TABLES").unwrap();
    assert!(!shop.call(&["check"]).unwrap().output.contains("[publication_has_exceptions]"));
    shop.sql(Role::Administrator, "ALTER PUBLICATION most SET ALL TABLES EXCEPT (TABLE outbox)").unwrap();
    for (command, code) in [("check", 5), ("run", 4), ("init", 4)] {
        shop.call(&[command]).unwrap().assert_said(code, &["[outbox_not_published]"]);
    }
}
