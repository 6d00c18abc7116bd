//! Shared servers that require TLS and passwords.

use std::sync::OnceLock;

use walpost_testkit::relay::{Config, toml_string};
use walpost_testkit::servers::{Authentication, Kafka, Postgres, shared_kafka};

use crate::support::rig::Rig;

/// Has characters that need escaping in a URL, in SQL and in a password file, and some that SASLprep (RFC 4013)
/// normalizes.
pub(crate) const PASSWORD: &str = r#"pearl /?#@:%& "'\ öª€"#;

/// The most verbose log filter, under which secrets must still not be logged.
pub(crate) const VERBOSE_LOG: &str =
    r#""trace,tokio_postgres=trace,rustls=trace,pgwire_replication=trace,librdkafka=trace""#;

/// The roles that log in with a client certificate and over the Unix socket.
pub(crate) const CERTIFIED: &str = "certified";

pub(crate) const BY_SOCKET: &str = "by_socket";

/// Returns a shared server that offers TLS and requires passwords. It also listens on an address that is not in its
/// certificate.
pub(crate) fn guarded_postgres() -> &'static Postgres {
    static SERVER: OnceLock<Postgres> = OnceLock::new();
    SERVER.get_or_init(|| {
        let server = Postgres::builder()
            .tls()
            .authentication(Authentication::Scram { password: "superuser".to_owned() })
            .setting("listen_addresses", "127.0.0.1,127.0.0.2")
            .hba(&format!("hostssl all {CERTIFIED} 127.0.0.1/32 cert"))
            .hba(&format!("local all {BY_SOCKET} scram-sha-256"))
            .hba("host all by_md5 127.0.0.1/32 md5")
            .hba("host all by_password 127.0.0.1/32 password")
            .hba("host all all 127.0.0.2/32 scram-sha-256")
            .start()
            .unwrap();
        let roles = format!("CREATE ROLE {CERTIFIED} SUPERUSER LOGIN; {}", create_role(BY_SOCKET));
        server.psql("postgres", &roles).unwrap();
        server
    })
}

pub(crate) fn create_role(name: &str) -> String {
    format!("CREATE ROLE {name} LOGIN REPLICATION PASSWORD '{}'", PASSWORD.replace('\'', "''"))
}

/// Returns the documented grants for a role.
pub(crate) fn grants(role: &str) -> String {
    format!(
        "GRANT USAGE ON SCHEMA walpost TO {role}; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA walpost TO {role}"
    )
}

/// Sets up a relay on the guarded server with the stdout sink. Also returns a new role with [`PASSWORD`] and minimal
/// privileges.
pub(crate) fn guarded(label: &str) -> (Rig, String) {
    let mut rig = Rig::ready_on(guarded_postgres().endpoint(), shared_kafka(), label, &["public.outbox"]);
    let role = format!("{}_role", rig.database.name());
    rig.sql(&format!("{}; {}; {}", create_role(&role), grants(&role), grants(BY_SOCKET)));
    rig.use_stdout();
    rig.configure(|config| config.set("log", "level", VERBOSE_LOG));
    (rig, role)
}

pub(crate) fn set_source_url(rig: &mut Rig, url: &str) {
    rig.configure(|config| config.set("source", "url", &toml_string(url)));
}

const PLAIN_MODULE: &str =
    r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_walpost="pearl-of-kafka";"#;

const OAUTHBEARER_MODULE: &str = concat!(
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required ",
    r#"unsecuredLoginStringClaim_sub="broker";"#
);

/// Returns a shared broker that offers SASL over TLS. It has one superuser, and ACLs restrict the users that tests
/// create. SCRAM-SHA-512 and OAUTHBEARER clients must reauthenticate every three seconds.
pub(crate) fn guarded_kafka() -> &'static Kafka {
    static BROKER: OnceLock<Kafka> = OnceLock::new();
    BROKER.get_or_init(|| {
        Kafka::builder()
            .scram("walpost", "pearl-of-kafka")
            .property("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .property("super.users", "User:ANONYMOUS;User:walpost")
            .property("listener.name.sasl.scram-sha-512.connections.max.reauth.ms", "3000")
            .property("listener.name.sasl.oauthbearer.connections.max.reauth.ms", "3000")
            .property("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER")
            .property("listener.name.sasl.plain.sasl.jaas.config", PLAIN_MODULE)
            .property("listener.name.sasl.oauthbearer.sasl.jaas.config", OAUTHBEARER_MODULE)
            .start()
            .unwrap()
    })
}

/// Configures the relay to connect to the guarded broker with SASL over TLS.
pub(crate) fn log_in(rig: &mut Rig, user: &str, mechanism: &str, password: &str) {
    let login = [("sasl.mechanism", mechanism), ("sasl.username", user), ("sasl.password", password)];
    connect_securely(rig, guarded_kafka(), &login);
}

/// Configures the relay for a broker's TLS listener, with SASL unless `more` says otherwise.
pub(crate) fn connect_securely(rig: &mut Rig, kafka: &Kafka, more: &[(&str, &str)]) {
    let authority = kafka.certificates().unwrap().authority.display().to_string();
    let listener = [
        ("bootstrap.servers", kafka.sasl_bootstrap().unwrap()),
        ("security.protocol", "SASL_SSL"),
        ("ssl.ca.location", &authority),
    ];
    let set = |config: Config, (name, value): &(&str, &str)| config.set("sink.kafka", name, &toml_string(value));
    rig.configure(|config| listener.iter().chain(more).fold(config, set));
}
