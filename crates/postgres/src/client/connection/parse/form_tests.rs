//! The forms of a connection string, and libpq's less common parameters.

use super::*;
use crate::client::connection::TlsMode;
use crate::client::connection::tls_options::{Files, Roots};

fn settings(text: &str) -> ConnectionSettings {
    read(text, |_| None).unwrap_or_else(|error| panic!("{text}: {error}"))
}

#[test]
fn every_form_matches_equivalent_url() {
    for (text, url) in [
        ("host=h port=7 dbname=d user=u", "postgres://u@h:7/d"),
        (" host = a,b\nuser= u password='p \\'\\\\=' ", "postgres://u:p%20'%5C=@a,b"),
        ("user=u password=a\\ b;c=d://e dbname=''", "postgres://u:a%20b;c=d%3A%2F%2Fe@"),
        ("postgresql+psycopg://u@h/d\n", "postgres://u@h/d"),
        ("ecto://u@h/d?supa=base-pooler.x&currentSchema=s&max_idle_connection_lifetime=60", "postgres://u@h/d"),
        ("postgis://u@h/d?atomic_requests=true", "postgres://u@h/d"),
        ("pgsql://u@h/d?sslaccept=strict&sslmode=require", "postgres://u@h/d?sslmode=verify-full"),
        ("postgres://u@h/d?sslmode=verify-ca&sslaccept=accept_invalid_certs", "postgres://u@h/d?sslmode=verify-ca"),
        ("postgresql://u@h/d?schema=public&connection_limit=5&pgbouncer=true", "postgres://u@h/d"),
        ("postgresql://u@h/d?serverVersion=16&charset=utf8&sslmode=require", "postgres://u@h/d?sslmode=require"),
        ("postgres://u@h/d?pool_max_conns=10&default_query_exec_mode=exec&search_path=a", "postgres://u@h/d"),
        ("postgres://u@h/d?x-migrations-table=m&pool=5&encoding=unicode&timezone=UTC", "postgres://u@h/d"),
        ("host=h user=u password=p dbname=d TimeZone=Asia/Shanghai", "postgres://u:p@h/d"),
        ("postgresql+asyncpg://u@h/d?ssl=verify-full", "postgres://u@h/d?sslmode=verify-full"),
        ("postgres://u@h/d?sslmode=require&ssl=false", "postgres://u@h/d?sslmode=require"),
        ("postgres://u@h/d?ssl=false&sslmode=require", "postgres://u@h/d?sslmode=require"),
        ("postgres://u@h/d?ssl=true", "postgres://u@h/d?sslmode=require"),
        ("user=u requiressl=1", "postgres://u@?sslmode=require"),
        ("user=u sslrootcert=system", "postgres://u@?sslrootcert=system&sslmode=verify-full"),
        ("jdbc:postgresql://h:7/d?user=u&password=a+b%2B&currentSchema=s", "postgres://u:a%20b+@h:7/d"),
        ("jdbc:postgresql:d?user=u&ApplicationName=a", "postgres://u@/d?application_name=a"),
        ("jdbc:postgresql://a,b/d?user=u&targetServerType=primary&ssl=false", "postgres://u@a,b/d"),
        ("jdbc:postgresql://h/d?user=u&ssl=true", "postgres://u@h/d?sslmode=verify-full"),
        ("jdbc:postgresql://h/d?user=u&sslmode=require&ssl=true", "postgres://u@h/d?sslmode=require"),
        ("user=u target_session_attrs=primary gssencmode=disable client_encoding=auto", "postgres://u@"),
        ("user=u load_balance_hosts=random sslcompression=0 krbsrvname=postgres sslsni=1", "postgres://u@"),
    ] {
        assert_eq!(settings(text), settings(url), "{text}");
    }
    assert_eq!(settings("user=u sslrootcert=system").tls().mode, TlsMode::VerifyFull);
}

#[test]
fn strictest_tls_parameter_wins_in_any_order() {
    for (parameters, expected) in [
        (["sslmode=verify-full", "ssl=true"], TlsMode::VerifyFull),
        (["sslmode=verify-full", "ssl=require"], TlsMode::VerifyFull),
        (["sslmode=verify-full", "sslmode=disable"], TlsMode::VerifyFull),
        (["sslmode=verify-ca", "ssl=1"], TlsMode::VerifyCa),
        (["sslmode=prefer", "ssl=verify-full"], TlsMode::VerifyFull),
        (["sslmode=disable", "ssl=true"], TlsMode::Require),
        (["sslmode=allow", "requiressl=1"], TlsMode::Require),
        (["sslmode=prefer", "sslnegotiation=direct"], TlsMode::Require),
        (["sslmode=verify-full", "requiressl=1"], TlsMode::VerifyFull),
        (["sslmode=require", "ssl=false"], TlsMode::Require),
        (["sslmode=require", "ssl=off"], TlsMode::Require),
        (["sslmode=verify-ca", "ssl=yes"], TlsMode::VerifyCa),
        (["sslmode=require", "sslmode="], TlsMode::Require),
        (["application_name=a", "ssl=1"], TlsMode::Require),
    ] {
        let [first, second] = parameters;
        for start in ["postgres://h/d?user=u", "jdbc:postgresql://h/d?user=u"] {
            for url in [format!("{start}&{first}&{second}"), format!("{start}&{second}&{first}")] {
                assert_eq!(settings(&url).tls().mode, expected, "{url}");
            }
        }
    }
    assert_eq!(settings("user=u sslmode=verify-ca sslmode=prefer").tls().mode, TlsMode::VerifyCa);
    assert_eq!(settings("jdbc:postgresql://h/d?user=u&ssl=true&ssl=false").tls().mode, TlsMode::VerifyFull);
    assert_eq!(settings("jdbc:postgresql://h/d?user=u&ssl=off").tls().mode, TlsMode::Prefer);
    let binding = settings("postgres://u@h/d?channel_binding=require&channel_binding=disable").tls().channel_binding;
    assert_eq!(binding, crate::client::connection::ChannelBinding::Require);
    assert!(read("postgres://u@h/d?sslmode=verify_full&sslmode=require", |_| None).is_err());
}

#[test]
fn a_named_ca_is_enforced_unless_tls_is_disabled() {
    for (mode, expected) in [
        ("", TlsMode::VerifyCa),
        ("&sslmode=allow", TlsMode::VerifyCa),
        ("&sslmode=prefer", TlsMode::VerifyCa),
        ("&sslmode=require", TlsMode::VerifyCa),
        ("&sslmode=verify-full", TlsMode::VerifyFull),
        ("&sslmode=disable", TlsMode::Disable),
    ] {
        let read = settings(&format!("postgres://u@h/d?sslrootcert=/ca.pem{mode}"));
        assert_eq!(Files::find(read.tls(), &read.tls_options).mode, expected, "{mode}");
        assert_ne!(read.tls().mode, TlsMode::Prefer, "a server could decline TLS under {mode:?}");
    }
}

#[test]
fn public_cas_vouch_only_for_the_right_host() {
    let read = settings("postgres://u@h/d?sslmode=verify-ca");
    assert_eq!(Files::find(read.tls(), &read.tls_options).mode, TlsMode::VerifyFull);
}

#[test]
fn a_url_whose_driver_verifies_the_server_does_so_here() {
    const JAVA: &str = "jdbc:postgresql://h/d?user=u&sslfactory=org.postgresql.ssl.DefaultJavaSSLFactory";
    let own_ca = || Roots::File("/ca.pem".into());
    for (url, ca_in_file, mode, roots) in [
        ("ecto://u@h/d?ssl=true".to_owned(), None, TlsMode::VerifyFull, Roots::System),
        ("ecto://u@h/d?ssl=true&sslmode=require".to_owned(), None, TlsMode::VerifyFull, Roots::System),
        ("ecto://u@h/d?ssl=true".to_owned(), Some("/ca.pem"), TlsMode::VerifyFull, own_ca()),
        ("ecto://u@h/d?ssl=false".to_owned(), None, TlsMode::Disable, Roots::Unset),
        (JAVA.to_owned(), None, TlsMode::VerifyFull, Roots::System),
        (format!("{JAVA}&sslmode=require"), None, TlsMode::VerifyFull, Roots::System),
        (format!("{JAVA}&sslmode=require"), Some("/ca.pem"), TlsMode::VerifyCa, own_ca()),
        (format!("{JAVA}&sslmode=disable"), None, TlsMode::Disable, Roots::Unset),
    ] {
        let file = |name: &str| ca_in_file.filter(|_| name == "PGSSLROOTCERT").map(str::to_owned);
        let read = read_with_overrides(&url, file, |_| None).unwrap();
        let files = Files::find(read.tls(), &read.tls_options);
        assert_eq!((files.mode, files.roots), (mode, roots), "{url}");
    }
}

#[test]
fn override_can_only_raise_the_urls_mode_and_a_variable_is_only_a_default() {
    let mode = |query: &str, of_override: Option<&str>, of_variable: Option<&str>| {
        let given = |value: Option<&str>, name: &str| value.filter(|_| name == "PGSSLMODE").map(str::to_owned);
        let url = format!("postgres://u@h/d?{query}");
        read_with_overrides(&url, |name| given(of_override, name), |name| given(of_variable, name)).unwrap().tls().mode
    };
    assert_eq!(mode("sslmode=require", Some("verify-full"), None), TlsMode::VerifyFull);
    assert_eq!(mode("sslmode=verify-full", Some("disable"), None), TlsMode::VerifyFull);
    assert_eq!(mode("", Some("disable"), Some("require")), TlsMode::Disable);
    assert_eq!(mode("sslmode=require", None, Some("verify-full")), TlsMode::Require);
    assert_eq!(mode("requiressl=1", None, Some("disable")), TlsMode::Require);
    assert_eq!(mode("requiressl=1", None, Some("verify-full")), TlsMode::VerifyFull);
}

#[test]
fn rejects_malformed_strings_without_leaking_password() {
    for text in [
        "",
        "hunter2",
        "user=u password=a hunter2",
        "user=u password=a hunter2=b",
        "user=u password='hunter2",
        "user=u host=h;password=hunter2",
        "Host=h;Password=hunter2",
        "user=u host=\0 password=hunter2",
        "postgre://u:hunter2@h/d?a=b",
        "jdbc:mysql://h/d?password=hunter2",
        "jdbc:postgresql://h/d?user=u&password=hunter2%",
        "jdbc:postgresql://h/d?user=u&socketFactory=x&password=hunter2",
        "user=u oauth_client_secret=hunter2",
        "user=u target_session_attrs=standby",
        "user=u require_auth=md5,!password",
        "user=u host=a,b hostaddr=127.0.0.1",
        "user=u hostaddr=name",
        "user=u ssl_min_protocol_version=SSLv3",
        "user=u service=none",
        "user=u role=admin",
        "postgres://u@h/d?ssl=maybe",
        "postgres://u@h/d?sslaccept=any",
        "postgres://u@h/d?socket=/run/other",
    ] {
        let error = read(text, |_| None).expect_err(text);
        assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
    }
}

#[test]
fn ignores_unsupported_variable_with_warning() {
    for (variable, value) in [("PGGSSENCMODE", "require"), ("PGTARGETSESSIONATTRS", "standby"), ("PGSERVICE", "none")] {
        let read = read("user=u", |name| (name == variable).then(|| value.to_owned())).unwrap();
        assert!(matches!(&read.ignored[..], [warning] if warning.contains(variable)), "{read:?}");
    }
}

#[test]
fn service_ranks_between_explicit_values_and_variables() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "[other]\nuser=x\n[app]\n# note\nhost=h\nport=7\nuser=u\nsslmode=disable\n[next]\ndbname=x\n";
    std::fs::write(&file, text).unwrap();
    let lookup = |name: &str| match name {
        "PGSERVICEFILE" => Some(file.path().display().to_string()),
        "PGHOST" | "PGDATABASE" => Some("env".to_owned()),
        _ => None,
    };
    let overrides = |name: &str| (name == "PGSSLMODE").then(|| "require".to_owned());
    let read = read_with_overrides("service=app port=8", overrides, lookup).unwrap();
    assert_eq!(read, settings("postgres://u@h:8/env?sslmode=require"));
}

#[tokio::test]
async fn reads_password_file_per_host_and_skips_unusable_file() {
    use std::os::unix::fs::PermissionsExt;
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join(".pgpass");
    let at =
        |home: &Path| read("host=a,b user=u", |name| (name == "HOME").then(|| home.display().to_string())).unwrap();
    let password = async |settings: &ConnectionSettings| {
        settings.current_password(&settings.endpoints()[1]).await.unwrap().map(|secret| secret.0)
    };
    let settings = at(home.path());
    assert_eq!(password(&settings).await, None);
    std::fs::write(&path, "a:*:*:u:one\nb:*:*:u:two\n").unwrap();
    for (mode, expected) in [(0o600, Some("two")), (0o644, None)] {
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        assert_eq!(password(&settings).await.as_deref(), expected);
    }
    // A file as HOME fails for root too, unlike a directory without permissions.
    assert_eq!(password(&at(&path)).await, None);
}
