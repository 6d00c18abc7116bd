//! A poller's kept plans survive migrations and poolers.

use walpost_testkit::destinations::{Server as _, Webhook};
use walpost_testkit::ordinary::{Mode, Role};
use walpost_testkit::relay::{Says as _, toml_string};
use walpost_testkit::servers::PgBouncer;

use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::Shop;

#[test]
fn migrations_and_a_reset_of_the_pool_fail_no_read() {
    for is_pooled in [false, true] {
        let receiver = Webhook::start().unwrap();
        let mut shop = Shop::open("poll", &receiver, receiver.port());
        let name = shop.rig.database.name().to_owned();
        let pooler = PgBouncer::start(shop.rig.database.endpoint()).unwrap();
        if is_pooled {
            shop.set("source", "url", &toml_string(&pooler.url(&name)));
        }
        let relay = shop.rig.start();
        for change in [
            "SELECT 1",
            "ALTER TABLE outbox ALTER event_type TYPE varchar(100)",
            r#"ALTER TABLE outbox ALTER event_type TYPE varchar(100) COLLATE "C""#,
            "DISCARD ALL",
        ] {
            pooler.endpoint().psql(&name, change).unwrap();
            shop.write(20, "n");
            eventually("the marks", || shop.rig.value("SELECT every(status = 'sent') FROM outbox") == "t");
        }
        shop.expect(&receiver, 80);
        assert_eq!(pooler.endpoint().value(&name, "SHOW enable_seqscan").unwrap(), "on");
        let ended = relay.stop(LIMIT).unwrap();
        assert!(!ended.log.says("cached plan") && !ended.log.says("prepared statement"), "{}", ended.log);
    }
}

#[test]
fn a_poller_works_without_plpgsql() {
    let receiver = Webhook::start().unwrap();
    let mut shop = Shop::open("poll", &receiver, receiver.port());
    // A first start would ask for the triggers, which go with the language.
    shop.call("run --drain").assert_success();
    shop.write(20, "n");
    shop.rig.sql("DROP EXTENSION plpgsql CASCADE");
    shop.call("run --drain").assert_success();
    shop.expect(&receiver, 20);
}

#[test]
#[ignore = "slow: watches a poller"]
fn a_plan_from_a_small_table_uses_no_index_of_the_application() {
    let metered = super::metered(Mode::Poll);
    let shop = &metered.shop;
    metered.load(30, "0").unwrap();
    shop.sql(Role::Owner, "CREATE INDEX own_time ON outbox (next_attempt_at); ANALYZE outbox").unwrap();
    let relay = shop.start_instance().unwrap();
    shop.call(&["wait"]).unwrap().assert_success();
    metered.load(20_000, "0").unwrap();
    shop.call(&["wait", "--timeout", "2m"]).unwrap().assert_success();
    shop.postgres
        .psql("postgres", "SELECT pg_sleep(3); SELECT pg_stat_statements_reset(); SELECT pg_sleep(5)")
        .unwrap();
    relay.stop(LIMIT).unwrap();
    let costliest = "SELECT (shared_blks_hit + shared_blks_read) / calls, query FROM pg_stat_statements
                     WHERE query LIKE 'PREPARE%' AND calls > 0 ORDER BY 1 DESC LIMIT 1";
    let row = shop.postgres.psql("postgres", costliest).unwrap().remove(0);
    assert!(row[0].parse::<u32>().unwrap() < 400, "{row:?}");
}

#[test]
fn a_poller_sends_no_execute_through_a_pooler() {
    let receiver = Webhook::start().unwrap();
    let mut shop = Shop::open("poll", &receiver, receiver.port());
    let name = shop.rig.database.name().to_owned();
    let pooler = PgBouncer::start(shop.rig.database.endpoint()).unwrap();
    shop.set("source", "url", &toml_string(&pooler.url(&name)));
    shop.set("poll", "order_at_commit", "false");
    // The trigger sees the whole query that marks a row.
    shop.rig.sql(
        "CREATE TABLE queries (query text);
         CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN INSERT INTO public.queries VALUES (current_query()); RETURN NULL; END';
         CREATE TRIGGER record AFTER UPDATE ON outbox EXECUTE FUNCTION record()",
    );
    shop.write(20, "n");
    shop.call("run --drain").assert_success();
    shop.expect(&receiver, 20);
    assert_eq!(shop.rig.value("SELECT bool_or(query ~ 'EXECUTE|PREPARE') FROM queries"), "f");
}
