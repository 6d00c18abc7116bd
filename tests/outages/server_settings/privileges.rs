//! A server that restricts its administration functions, as managed services do.

use walpost_testkit::checker::Repeats;

use crate::support::rig::{LIMIT, Rig};
use crate::support::roles::use_plain_role;

#[test]
fn relay_identifies_a_server_that_rejects_pg_walfile_name() {
    let mut rig = Rig::ready("identify", &["public.outbox"]);
    use_plain_role(&mut rig);
    rig.sql("REVOKE EXECUTE ON FUNCTION pg_walfile_name(pg_lsn) FROM PUBLIC");
    let system = rig.value("SELECT system_identifier FROM pg_control_system()");
    rig.call(&["checkpoint", "show"]).assert_said(0, &[&format!("system {system}, timeline 1")]);
    rig.call(&["check"]).assert_success();
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}
