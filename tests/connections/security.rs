//! Authentication and TLS for PostgreSQL and Kafka. No secret may appear in any output.

mod iam;
mod kafka_tokens;
mod leaks;
mod libpq;
mod rotation;
mod strictness;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::{Ended, toml_string};
use walpost_testkit::servers::{Certificates, Kafka, Scratch, shared_postgres};

use crate::support::credentials::{
    BY_SOCKET, CERTIFIED, PASSWORD, VERBOSE_LOG, connect_securely, create_role, grants, guarded, guarded_kafka,
    guarded_postgres, log_in, set_source_url,
};
use crate::support::rig::{LIMIT, Rig, eventually};

/// A part of the password that no encoding changes and that appears nowhere else.
const SECRET_MARKER: &str = "pearl";

/// Returns a URL without a password.
fn address(rig: &Rig, role: &str, host: &str) -> String {
    let port = rig.database.endpoint().port();
    format!("postgres://{role}@{host}:{port}/{}", rig.database.name())
}

/// Runs the relay up to the current WAL position.
#[track_caller]
fn run_to_here(rig: &Rig) -> Ended {
    let here = rig.value("SELECT pg_current_wal_flush_lsn()");
    rig.call(&["run", "--until", &here])
}

/// Asserts that the relay logs in and publishes a row.
#[track_caller]
fn assert_connects(rig: &Rig) {
    rig.insert("key", 0, 1);
    let ended = run_to_here(rig);
    ended.assert_success();
    assert_eq!(ended.records().unwrap().len(), 1, "{}", ended.log);
    assert_no_secret(&ended);
}

#[track_caller]
fn assert_no_secret(ended: &Ended) {
    let Ended { output, log, .. } = ended;
    assert!(!log.contains(SECRET_MARKER) && !output.contains(SECRET_MARKER), "a secret leaked:\n{output}\n{log}");
}

/// Asserts that `run`, `init` and `checkpoint show` exit with code 4, that `check` exits with code 5, and that each
/// matches the patterns.
#[track_caller]
fn assert_refused(rig: &Rig, patterns: &[&str]) {
    for (arguments, code) in [(&["run"] as &[_], 4), (&["init"], 4), (&["checkpoint", "show"], 4), (&["check"], 5)] {
        let ended = rig.call(arguments);
        ended.assert_said(code, patterns);
        assert_no_secret(&ended);
    }
}

/// Returns whether `psql`, and therefore libpq, can connect.
fn libpq_connects(url: &str) -> bool {
    let mut psql = Command::new("psql");
    psql.args(["--no-psqlrc", "--no-password", "--command=SELECT 1", "--dbname", url]);
    psql.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("HOME", "/nonexistent");
    psql.output().unwrap().status.success()
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn every_sslmode_matches_libpq_except_that_a_named_ca_is_enforced() {
    let (mut rig, _) = guarded("sslmode");
    let scratch = Scratch::new("authority").unwrap();
    let wrong = Certificates::make(scratch.path()).unwrap().authority;
    let right = guarded_postgres().certificates().unwrap().authority.clone();
    for mode in ["disable", "prefer", "require", "verify-ca", "verify-full"] {
        for root in [None, Some(&right), Some(&wrong)] {
            for host in ["localhost", "127.0.0.1", "127.0.0.2"] {
                let is_right = root == Some(&right);
                let is_expected = match mode {
                    "disable" | "prefer" => true,
                    "require" => root.is_none() || is_right,
                    "verify-ca" => is_right,
                    _ => is_right && host != "127.0.0.2",
                };
                // libpq falls back to plain text here.
                let is_stricter = mode == "prefer" && root == Some(&wrong);
                let root = root.map(|path| format!("&sslrootcert={}", path.display())).unwrap_or_default();
                let url = format!("{}?sslmode={mode}{root}", address(&rig, "postgres:superuser", host));
                assert_eq!(libpq_connects(&url), is_expected, "libpq: {url}");
                set_source_url(&mut rig, &url);
                let ended = run_to_here(&rig);
                if is_expected && !is_stricter {
                    ended.assert_success();
                } else {
                    ended.assert_said(4, &["TLS", "certificate", "[postgres_tls_failed] … sslmode … sslrootcert"]);
                }
            }
        }
    }
}

#[test]
fn refuses_server_without_tls_if_tls_is_required() {
    let mut rig = Rig::ready("plain", &["public.outbox"]);
    let url = rig.database.url();
    for (mode, code) in [("disable", 0), ("prefer", 0), ("require", 4), ("verify-ca", 4), ("verify-full", 4)] {
        let url = format!("{url}?sslmode={mode}");
        assert_eq!(libpq_connects(&url), code == 0, "{url}");
        set_source_url(&mut rig, &url);
        run_to_here(&rig).assert_said(code, if code == 0 { &[] } else { &["TLS", "[postgres_tls_failed] … sslmode"] });
    }
}

/// Returns whether each of the relay's sessions is encrypted.
fn encryption(rig: &Rig) -> Vec<String> {
    let rows = rig.sql(&format!(
        "SELECT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE application_name = '{}'",
        rig.database.name()
    ));
    rows.into_iter().flatten().collect()
}

#[test]
fn sslmode_applies_to_all_sessions() {
    let (mut rig, role) = guarded("encrypted");
    for (mode, is_encrypted) in [("prefer", "t"), ("require", "t"), ("disable", "f")] {
        let url = rig.database.endpoint().url_for(&role, Some(PASSWORD), rig.database.name());
        set_source_url(&mut rig, &format!("{url}?sslmode={mode}"));
        let relay = rig.start_streaming();
        eventually("both sessions of the relay", || encryption(&rig).len() >= 2);
        assert!(encryption(&rig).iter().all(|ssl| ssl == is_encrypted), "{mode}");
        relay.stop(LIMIT).unwrap().assert_success();
    }
}

#[test]
fn reads_password_from_url_passfile_or_password_file() {
    let (mut rig, role) = guarded("password");
    let bare = address(&rig, &role, "127.0.0.1");
    let directory = rig.walpost.folder().to_owned();
    let private = |name: &str, text: &str| {
        let path = directory.join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path.to_str().unwrap().to_owned()
    };

    let url = rig.database.endpoint().url_for(&role, Some(PASSWORD), rig.database.name());
    set_source_url(&mut rig, &url);
    assert_connects(&rig);

    set_source_url(&mut rig, &bare);
    assert_refused(&rig, &["password", "source.password_file", "PGPASSWORD"]);

    let escaped = PASSWORD.replace('\\', r"\\").replace(':', r"\:");
    rig.walpost.set_variable("PGPASSFILE", &private("passfile", &format!("*:*:*:{role}:{escaped}\n")));
    assert_connects(&rig);

    rig.walpost.set_variable("PGPASSFILE", &private("empty", ""));
    let file = private("password", &format!("{PASSWORD}\n"));
    rig.configure(|config| config.set("source", "password_file", &toml_string(&file)));
    assert_connects(&rig);

    fs::write(&file, "").unwrap();
    rig.call(&["run"]).assert_said(3, &["source.password_file"]);
}

#[test]
fn reads_password_from_pgpassword() {
    let (mut rig, role) = guarded("variable");
    let bare = address(&rig, &role, "127.0.0.1");
    set_source_url(&mut rig, &bare);
    rig.walpost.set_variable("PGPASSWORD", PASSWORD);
    assert_connects(&rig);
}

#[test]
#[ignore = "slow: compares many connection settings with psql"]
fn password_methods_and_channel_binding_match_libpq() {
    let (mut rig, by_scram) = guarded("binding");
    for role in ["by_md5", "by_password"] {
        rig.sql(&format!("SET password_encryption = md5; {}; {}", create_role(role), grants(role)));
    }
    for (role, mode, binding, is_expected) in [
        (by_scram.as_str(), "require", "require", true),
        (&by_scram, "require", "disable", true),
        (&by_scram, "disable", "require", false),
        ("by_md5", "require", "prefer", true),
        ("by_md5", "require", "require", false),
        ("by_password", "require", "prefer", true),
        ("by_password", "require", "require", false),
    ] {
        let url = rig.database.endpoint().url_for(role, Some(PASSWORD), rig.database.name());
        let url = format!("{url}?sslmode={mode}&channel_binding={binding}");
        assert_eq!(libpq_connects(&url), is_expected, "libpq: {url}");
        set_source_url(&mut rig, &url);
        if is_expected {
            assert_connects(&rig);
        } else {
            assert_refused(&rig, &["channel_binding=require", "scram-sha-256 … pg_hba.conf"]);
        }
    }
}

#[test]
fn wrong_password_exits_with_4_and_is_not_printed() {
    let (mut rig, role) = guarded("wrong");
    let url = rig.database.endpoint().url_for(&role, Some("pearls before swine"), rig.database.name());
    set_source_url(&mut rig, &url);
    assert_refused(&rig, &["password authentication failed", "[login_failed] … source.url"]);
}

#[test]
fn role_without_replication_is_refused_and_check_prints_fix() {
    let (mut rig, role) = guarded("norepl");
    rig.sql(&format!("ALTER ROLE {role} NOREPLICATION"));
    let url = rig.database.endpoint().url_for(&role, Some(PASSWORD), rig.database.name());
    set_source_url(&mut rig, &url);
    rig.call(&["run"]).assert_said(4, &["REPLICATION"]);
    rig.call(&["check"]).assert_said(5, &[&format!("ALTER ROLE \"{role}\" REPLICATION")]);
}

#[test]
#[ignore = "slow: extends uses_renewed_client_certificate_without_restart"]
fn presents_client_certificate() {
    let (mut rig, _) = guarded("certificate");
    let ours = guarded_postgres().certificates().unwrap();
    let scratch = Scratch::new("strangers").unwrap();
    let untrusted = Certificates::make(scratch.path()).unwrap();
    let good = ours.client(CERTIFIED).unwrap();
    let renamed = ours.client("somebody").unwrap();
    let forged = untrusted.client(CERTIFIED).unwrap();
    let url = format!("{}?sslmode=verify-full", address(&rig, CERTIFIED, "127.0.0.1"));
    let with = |certificate: &Path, key: &Path| {
        let (root, certificate, key) = (ours.authority.display(), certificate.display(), key.display());
        format!("{url}&sslrootcert={root}&sslcert={certificate}&sslkey={key}")
    };

    let url = with(&good.certificate, &good.key);
    assert!(libpq_connects(&url));
    set_source_url(&mut rig, &url);
    assert_connects(&rig);

    let bare = format!("{}?sslmode=require", address(&rig, CERTIFIED, "127.0.0.1"));
    for (url, patterns) in [
        (bare, &["certificate"] as &[_]),
        (with(&renamed.certificate, &renamed.key), &["certified", "source.url"]),
        (with(&forged.certificate, &forged.key), &["sslmode … sslrootcert … sslcert … sslkey"]),
        (with(&good.certificate, &renamed.key), &["[tls_key_mismatch]"]),
        (with(&good.key, &good.certificate), &["[tls_certificate_unreadable]", "client-certified.key"]),
    ] {
        assert!(!libpq_connects(&url), "{url}");
        set_source_url(&mut rig, &url);
        assert_refused(&rig, patterns);
    }
}

#[test]
fn connects_over_unix_socket_regardless_of_sslmode() {
    let (mut rig, _) = guarded("socket");
    let (server, name) = (rig.database.endpoint(), rig.database.name());
    let (directory, port) = (rig.value("SHOW unix_socket_directories"), server.port());
    let by_address = server.url_for(BY_SOCKET, Some(PASSWORD), name);
    let (credentials, _) = by_address.rsplit_once('@').unwrap();
    let as_host = format!("{credentials}@{}:{port}/{name}", directory.replace('/', "%2F"));
    let as_parameter = format!("{credentials}@/{name}?host={directory}&port={port}");
    for url in [format!("{as_host}?sslmode=verify-full"), as_host, as_parameter] {
        assert!(libpq_connects(&url), "{url}");
        set_source_url(&mut rig, &url);
        assert_connects(&rig);
    }
}

#[test]
fn neither_secrets_nor_payloads_are_logged_at_any_level() {
    let (mut rig, role) = guarded("discreet");
    let url = rig.database.endpoint().url_for(&role, Some(PASSWORD), rig.database.name());
    set_source_url(&mut rig, &url);
    for format in [r#""text""#, r#""json""#] {
        rig.configure(|config| config.set("log", "format", format).set("log", "event_keys", "false"));
        let relay = rig.start_streaming();
        rig.sql(
            "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) \
             VALUES (gen_random_uuid(), 'order', 'ruby', 'Changed', '{\"stone\": \"opal\"}')",
        );
        relay.wait_for_output(1, LIMIT).unwrap();
        // The relay logs the most when something fails.
        rig.sql(&format!("SELECT pg_terminate_backend({})", rig.walsender().unwrap()));
        relay.wait_for_log("[reconnecting]", LIMIT).unwrap();
        let ended = relay.stop(LIMIT).unwrap();
        ended.assert_success();
        assert!(ended.output.contains("opal") && ended.output.contains("ruby"), "{}", ended.output);
        assert!(!ended.log.contains("opal") && !ended.log.contains("ruby"), "a payload leaked:\n{}", ended.log);
        assert_no_secret(&ended);
    }
    let invalid = url.replace(rig.database.name(), "x?sslmod=require&password=pearl%zz");
    set_source_url(&mut rig, &invalid);
    let ended = rig.call(&["config", "check"]);
    ended.assert_said(3, &["source.url"]);
    assert_no_secret(&ended);
}

/// Sets up a relay that connects to the guarded broker with SASL over TLS.
fn by_sasl(label: &str, mechanism: &str, password: &str) -> Rig {
    let mut rig = Rig::ready_on(shared_postgres(), guarded_kafka().endpoint(), label, &["public.outbox"]);
    log_in(&mut rig, "walpost", mechanism, password);
    rig.configure(|config| config.set("sink.kafka", "debug", r#""all""#).set("log", "level", VERBOSE_LOG));
    rig
}

#[test]
#[ignore = "slow: starts its own broker"]
fn events_arrive_by_client_certificate() {
    let kafka = Kafka::builder()
        .scram("unused", "unused")
        .property("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SSL")
        .property("listener.name.sasl.ssl.client.auth", "required")
        .start()
        .unwrap();
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "kafka_mtls", &["public.outbox"]);
    connect_securely(&mut rig, &kafka, &[("security.protocol", "SSL")]);
    rig.start().wait(LIMIT).unwrap().assert_said(6, &["[kafka_login_failed]"]);
    let client = kafka.certificates().unwrap().client("walpost").unwrap();
    let [certificate, key] = [&client.certificate, &client.key].map(|path| path.to_str().unwrap());
    let tls = [("security.protocol", "SSL"), ("ssl.certificate.location", certificate), ("ssl.key.location", key)];
    connect_securely(&mut rig, &kafka, &tls);
    let relay = rig.start_streaming();
    rig.insert("key", 0, 100);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts its own broker"]
fn events_arrive_by_sasl_over_tls() {
    for (label, mechanism) in [("sasl_plain", "PLAIN"), ("scram256", "SCRAM-SHA-256"), ("scram512", "SCRAM-SHA-512")] {
        let rig = by_sasl(label, mechanism, "pearl-of-kafka");
        let relay = rig.start_streaming();
        rig.insert("key", 0, 100);
        rig.assert_delivered(Repeats::Forbidden);
        rig.call(&["check"]).assert_said(0, &["[kafka_reachable]"]);
        let ended = relay.stop(LIMIT).unwrap();
        ended.assert_success();
        assert_no_secret(&ended);
    }
}

/// Asserts that the relay reports the broker's rejection and exits, with or without rows to publish.
#[track_caller]
fn assert_broker_rejects(rig: &Rig, patterns: &[&str]) {
    for rows in [0, 10] {
        rig.insert("key", 0, rows);
        let ended = rig.start().wait(LIMIT).unwrap();
        ended.assert_said(6, patterns);
        assert_no_secret(&ended);
    }
    let ended = rig.call(&["check"]);
    ended.assert_said(5, patterns);
    assert_no_secret(&ended);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn wrong_kafka_password_exits_with_6_and_is_not_printed() {
    let rig = by_sasl("kafka_password", "SCRAM-SHA-512", "pearls before swine");
    assert_broker_rejects(&rig, &["[kafka_login_failed]", "security.protocol … sasl.* … ssl.*"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn untrusted_broker_certificate_exits_with_6() {
    let mut rig = by_sasl("kafka_authority", "SCRAM-SHA-256", "pearl-of-kafka");
    let scratch = Scratch::new("authority").unwrap();
    let wrong = Certificates::make(scratch.path()).unwrap().authority.display().to_string();
    rig.configure(|config| config.set("sink.kafka", "ssl.ca.location", &toml_string(&wrong)));
    assert_broker_rejects(&rig, &["[kafka_login_failed]", "certificate", "ssl.ca.location"]);
}

#[test]
fn plaintext_connection_to_tls_broker_is_reported_and_retried() {
    let mut rig = by_sasl("kafka_plain", "SCRAM-SHA-256", "pearl-of-kafka");
    rig.configure(|config| config.set("sink.kafka", "security.protocol", r#""SASL_PLAINTEXT""#));
    let relay = rig.start();
    relay.wait_for_log("[kafka_unreachable]", LIMIT).unwrap();
    assert!(relay.is_running());
    let ended = relay.stop(LIMIT).unwrap();
    ended.assert_success();
    assert_no_secret(&ended);
}
