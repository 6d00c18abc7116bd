//! A running relay picks up a new PostgreSQL password from each kind of source.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use walpost_testkit::relay::{Relay, toml_string};

use super::{address, assert_no_secret, guarded, set_source_url};
use crate::rig::{LIMIT, Rig, eventually};

/// Cuts the stream while the credentials are wrong, calls `repair`, and expects the same process to publish again.
pub(super) fn assert_recovers(rig: &Rig, relay: Relay, repair: impl FnOnce()) {
    rig.sql(&format!("SELECT pg_terminate_backend({})", rig.walsender().unwrap()));
    relay.wait_for_log("[login_failed]", LIMIT).unwrap();
    // The background check can log that failure before the relay has noticed the end of its stream.
    eventually("the relay to be unready", || relay.get("/readyz", LIMIT).unwrap().status == 503);
    assert_eq!(relay.get("/livez", LIMIT).unwrap().status, 200);
    rig.insert("key", 0, 1);
    repair();
    relay.wait_for_output(1, LIMIT).unwrap();
    let ended = relay.stop(LIMIT).unwrap();
    ended.assert_success();
    assert_no_secret(&ended);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn uses_rotated_password_without_restart() {
    for source in ["password_file", "password_command", "url", "passfile", "library"] {
        let (mut rig, role) = guarded(&format!("new_{source}"));
        let path = rig.walpost.folder().join("secret").display().to_string();
        let write = |password: &str| {
            let prefix = if source == "passfile" { "*:*:*:*:" } else { "" };
            fs::write(&path, format!("{prefix}{password}\n")).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        };
        let login = if source == "url" { format!("{role}:${{file:{path}}}") } else { role.clone() };
        let url = address(&rig, &login, "127.0.0.1");
        set_source_url(&mut rig, &url);
        let command = toml_string(&format!("cat {path}"));
        match source {
            "password_file" => rig.configure(|config| config.set("source", source, &toml_string(&path))),
            "password_command" => rig.configure(|config| config.set("source", source, &command)),
            "passfile" => rig.walpost.set_variable("PGPASSFILE", &path),
            "library" => rig.configure(|config| {
                config.set("source", "engine", "\"library\"").set("source", "password_command", &command)
            }),
            _ => {}
        }
        write("pearl-one");
        rig.sql(&format!("ALTER ROLE {role} PASSWORD 'pearl-one'"));
        let relay = rig.start_streaming();
        rig.sql(&format!("ALTER ROLE {role} PASSWORD 'pearl-two'"));
        assert_recovers(&rig, relay, || write("pearl-two"));
    }
}

#[test]
fn failing_password_command_at_startup_exits_with_4() {
    let (mut rig, role) = guarded("command");
    let url = address(&rig, &role, "127.0.0.1");
    set_source_url(&mut rig, &url);
    rig.configure(|config| config.set("source", "password_command", "\"echo pearl; echo expired >&2; exit 77\""));
    let ended = rig.call(&["run"]);
    ended.assert_said(4, &["source.password_command", "77", "expired"]);
    assert_no_secret(&ended);

    set_source_url(&mut rig, &format!("host=127.0.0.1 user={role} password=pearl"));
    let ended = rig.call(&["config", "check"]);
    ended.assert_said(3, &["source.password_command", "source.url"]);
    assert_no_secret(&ended);
}
