//! WAL mode cannot work through a connection pooler.

use walpost_testkit::relay::toml_string;
use walpost_testkit::servers::{PgBouncer, shared_postgres};

use crate::support::rig::Rig;

#[test]
fn wal_mode_names_a_pooler() {
    let pooler = PgBouncer::start(shared_postgres()).unwrap();
    let mut rig = Rig::empty("pooled");
    let url = toml_string(&pooler.url(rig.database.name()));
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]).set("source", "url", &url));
    rig.call(&["init", "--with-outbox"]).assert_said(4, &["pooler"]);
}
