//! A running relay picks up a new PostgreSQL login from each kind of source.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use walpost_testkit::relay::{Relay, toml_string};
use walpost_testkit::servers::shared_kafka;

use super::{address, assert_no_secret};
use crate::support::credentials::{guarded, guarded_postgres, set_source_url};
use crate::support::rig::{LIMIT, Rig, eventually};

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
#[ignore = "slow: starts many processes or waits for timers"]
fn follows_a_url_file_to_a_new_user() {
    for variant in ["wal", "poll", "library", "exactly_once", "password_file"] {
        let mut rig = Rig::empty_on(guarded_postgres().endpoint(), shared_kafka(), variant);
        rig.add_table("public.outbox", "order", &[]);
        rig.configure(|config| config.outbox_key("layout", "'walpost'"));
        match variant {
            "poll" => rig.configure(|config| config.set("source", "mode", "'poll'")),
            "library" => rig.configure(|config| config.set("source", "engine", "'library'")),
            "exactly_once" => rig.keep_all_in_kafka(),
            _ => {}
        }
        let group = rig.database.name().to_owned();
        rig.sql(&format!("CREATE ROLE {group}"));
        rig.call(&["init", "--with-outbox", "--with-enqueue", "--grant-to", &group]).assert_success();
        let [url_file, password_file] = ["url", "password"].map(|name| rig.walpost.folder().join(name));
        set_source_url(&mut rig, &format!("${{file:{}}}", url_file.display()));
        if variant == "password_file" {
            rig.configure(|config| config.set("source", variant, &format!("{password_file:?}")));
        }
        let mut relay = None;
        for lease in 1..=3 {
            let user = format!("{group}_{lease}");
            let password = format!("pearl-{lease}");
            rig.sql(&format!("CREATE ROLE {user} LOGIN REPLICATION PASSWORD '{password}' IN ROLE {group}"));
            let login = if variant == "password_file" { user } else { format!("{user}:{password}") };
            fs::write(&url_file, address(&rig, &login, if lease < 3 { "127.0.0.1" } else { "localhost" })).unwrap();
            fs::write(&password_file, password).unwrap();
            relay.get_or_insert_with(|| rig.start());
            // The sessions of the first user outlive it, and those of the second are ended.
            if lease == 3 {
                rig.sql(&format!(
                    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                     WHERE datname = current_database() AND (usename IS NULL OR usename = '{group}_2')"
                ));
            }
            rig.sql(&format!("DROP ROLE IF EXISTS {group}_{}", lease - 1));
            rig.sql("SELECT walpost.enqueue('order', 'k', 'E', '1')");
            rig.call(&["wait"]).assert_success();
        }
        let ended = relay.unwrap().stop(LIMIT).unwrap();
        ended.assert_said(0, &["[source_address_changed]"]);
        assert_no_secret(&ended);
    }
}

#[test]
fn failing_password_command_ends_a_command_with_4() {
    let (mut rig, role) = guarded("command");
    let url = address(&rig, &role, "127.0.0.1");
    set_source_url(&mut rig, &url);
    rig.configure(|config| config.set("source", "password_command", "\"echo pearl; echo expired >&2; exit 77\""));
    let ended = rig.call(&["init"]);
    ended.assert_said(4, &["source.password_command", "77", "expired"]);
    assert_no_secret(&ended);

    set_source_url(&mut rig, &format!("host=127.0.0.1 user={role} password=pearl"));
    let ended = rig.call(&["config", "check"]);
    ended.assert_said(3, &["source.password_command", "source.url"]);
    assert_no_secret(&ended);
}
