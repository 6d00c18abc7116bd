//! The role loses a privilege, its password or its `pg_hba.conf` entry while the relay streams. The server checks these
//! only at login, so the next connection fails. The relay retries a failed login, and exits if the role lacks a
//! privilege.

use walpost_postgres::ConnectionSettings;
use walpost_postgres::client::sql;
use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::{Says, toml_string};
use walpost_testkit::servers::{PostgresEndpoint, shared_kafka, shared_postgres};

use super::watched::{Watched, findings};
use crate::support::credentials::{PASSWORD, guarded, guarded_postgres, set_source_url};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::wait_until_ready;

/// Makes the relay connect as a new role with minimal privileges.
pub(super) fn act_as(rig: &mut Rig, role: &str, password: Option<&str>) {
    rig.sql(&format!(
        "CREATE ROLE {role} LOGIN REPLICATION; GRANT USAGE ON SCHEMA walpost TO {role}; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA walpost TO {role}"
    ));
    let url = rig.database.endpoint().url_for(role, password, rig.database.name());
    rig.configure(|config| config.set("source", "url", &toml_string(&url)));
}

/// A way to revoke a role's access and to restore it.
struct Revocation {
    label: &'static str,
    revoke: fn(&Rig, &str),
    restore: fn(&Rig, &str),
    /// Whether the relay retries instead of exiting.
    is_retried: bool,
    /// Patterns that the log must match.
    patterns: &'static [&'static str],
    /// A pattern that the findings of `walpost status` must match.
    finding: &'static str,
}

const REVOCATIONS: &[Revocation] = &[
    Revocation {
        label: "replication",
        is_retried: false,
        revoke: |rig, role| alter(rig, role, "NOREPLICATION"),
        restore: |rig, role| alter(rig, role, "REPLICATION"),
        patterns: &["42501 … REPLICATION"],
        finding: "[role_lacks_replication] … ALTER ROLE",
    },
    Revocation {
        label: "login",
        is_retried: true,
        revoke: |rig, role| alter(rig, role, "NOLOGIN"),
        restore: |rig, role| alter(rig, role, "LOGIN"),
        patterns: &["is not permitted to log in", "[login_failed] … source.url"],
        finding: "is not permitted to log in",
    },
    Revocation {
        label: "password",
        is_retried: true,
        revoke: |rig, role| alter(rig, role, "PASSWORD 'pearls before swine'"),
        restore: |rig, role| alter(rig, role, &format!("PASSWORD '{}'", PASSWORD.replace('\'', "''"))),
        patterns: &["password authentication failed", "[login_failed] … source.url"],
        finding: "password authentication failed",
    },
    Revocation {
        label: "admission",
        is_retried: true,
        revoke: |rig, role| set_hba_rejection(rig, role, true),
        restore: |rig, role| set_hba_rejection(rig, role, false),
        patterns: &["pg_hba.conf rejects connection", "[login_failed] … source.url … pg_hba.conf"],
        finding: "pg_hba.conf rejects connection",
    },
];

fn alter(rig: &Rig, role: &str, attribute: &str) {
    rig.sql(&format!("ALTER ROLE {role} {attribute}"));
}

/// Adds or removes a `pg_hba.conf` line that rejects this role, and waits until the change takes effect.
fn set_hba_rejection(rig: &Rig, role: &str, is_rejected: bool) {
    let path = guarded_postgres().data().join("pg_hba.conf");
    let (line, lines) = (format!("host all {role} 127.0.0.1/32 reject\n"), std::fs::read_to_string(&path).unwrap());
    let lines = if is_rejected { line + &lines } else { lines.replace(&line, "") };
    std::fs::write(&path, lines).unwrap();
    rig.sql("SELECT pg_reload_conf()");
    let database = rig.database.name();
    let url = rig.database.endpoint().url_for(role, Some(PASSWORD), database);
    let role = PostgresEndpoint::at(&url).unwrap();
    eventually("the server to reload pg_hba.conf", || role.psql(database, "SELECT 1").is_err() == is_rejected);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn revoked_access_fails_at_the_next_connection() {
    std::thread::scope(|scope| {
        for revocation in REVOCATIONS {
            scope.spawn(|| revoke_and_restore(revocation));
        }
    });
}

#[track_caller]
fn revoke_and_restore(revocation: &Revocation) {
    let (mut rig, role) = guarded(revocation.label);
    let url = rig.database.endpoint().url_for(&role, Some(PASSWORD), rig.database.name());
    set_source_url(&mut rig, &url);
    rig.configure(|config| config.kafka(shared_kafka().bootstrap()));
    let Watched { rig, relay } = Watched::start(rig);
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    (revocation.revoke)(&rig, &role);
    rig.insert("key", 10, 10);
    rig.assert_delivered(Repeats::Forbidden);
    // `walpost status` detects the problem immediately, and the relay only at its next connection.
    let early_findings = findings(&rig);
    assert!(early_findings.says(revocation.finding), "{early_findings}");
    wait_until_ready(&relay);
    let walsender = rig.walsender().unwrap();
    rig.sql(&format!("SELECT pg_terminate_backend({walsender})"));
    let retrying = if revocation.is_retried {
        relay.wait_for_log("[login_failed]", LIMIT).unwrap();
        for pattern in revocation.patterns {
            relay.wait_for_log(pattern, LIMIT).unwrap();
        }
        Some(relay)
    } else {
        relay.wait(LIMIT).unwrap().assert_said(4, revocation.patterns);
        None
    };
    let findings = findings(&rig);
    assert!(findings.says(revocation.finding), "{findings}");
    rig.insert("key", 20, 10);
    (revocation.restore)(&rig, &role);
    let relay = retrying.unwrap_or_else(|| rig.start());
    rig.assert_delivered(Repeats::Forbidden);
    eventually("status to report no problems", || rig.call(&["status"]).code() == Some(0));
    relay.stop(LIMIT).unwrap().assert_success();
}

#[tokio::test]
async fn sql_sessions_override_idle_timeouts() {
    let database = shared_postgres().fresh_database("idle").unwrap();
    let connection = ConnectionSettings::from_url(&database.url(), |_| None).unwrap();
    for timeout in ["idle_session_timeout", "idle_in_transaction_session_timeout"] {
        database.psql(&format!("ALTER DATABASE {} SET {timeout} = '1h'", database.name())).unwrap();
        assert_eq!(database.value(&format!("SHOW {timeout}")).unwrap(), "1h");
        let session = sql::Session::connect(&connection, LIMIT).await.unwrap();
        session.execute_batch(&format!("DO $$ BEGIN ASSERT current_setting('{timeout}') = '0'; END $$")).await.unwrap();
    }
}
