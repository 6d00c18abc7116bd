//! TLS is never weaker than the URL or the file asks.

use walpost_testkit::relay::{Says as _, toml_string};
use walpost_testkit::servers::{Certificates, Scratch};

use super::{address, run_to_here};
use crate::support::credentials::{guarded, guarded_postgres, set_source_url};
use crate::support::rig::Rig;

/// Returns a URL with these parameters, for the address that the server's certificate does not have.
fn url_of_another_host(rig: &Rig, parameters: &str) -> String {
    let authority = guarded_postgres().certificates().unwrap().authority.display();
    format!("{}?sslrootcert={authority}&{parameters}", address(rig, "postgres:superuser", "127.0.0.2"))
}

#[test]
fn no_parameter_of_a_url_weakens_another() {
    let (mut rig, _) = guarded("stricter_parameter");
    for (parameters, code) in [
        ("ssl=true", 0),
        ("sslmode=verify-full&ssl=true", 4),
        ("ssl=true&sslmode=verify-full", 4),
        ("sslmode=verify-full&ssl=require", 4),
        ("sslmode=verify-full&requiressl=1", 4),
        ("sslmode=verify-full&sslmode=require", 4),
        ("sslmode=prefer&ssl=verify-full", 4),
    ] {
        let url = url_of_another_host(&rig, parameters);
        set_source_url(&mut rig, &url);
        run_to_here(&rig).assert_said(code, if code == 0 { &[] } else { &["[postgres_tls_failed]"] });
    }
}

#[test]
fn stricter_of_url_and_file_wins_and_pgsslmode_is_only_a_default() {
    let (mut rig, _) = guarded("stricter_source");
    rig.walpost.set_variable("PGSSLMODE", "verify-full");
    for (in_url, in_file, code) in
        [("require", "verify-full", 4), ("verify-full", "disable", 4), ("require", "verify-ca", 0)]
    {
        let url = url_of_another_host(&rig, &format!("sslmode={in_url}"));
        set_source_url(&mut rig, &url);
        rig.configure(|config| config.set("source", "sslmode", &toml_string(in_file)));
        run_to_here(&rig).assert_said(code, if code == 0 { &[] } else { &["[postgres_tls_failed]"] });
    }
}

#[test]
fn no_login_reaches_a_server_that_the_named_ca_or_the_urls_driver_would_refuse() {
    let scratch = Scratch::new("other_authority").unwrap();
    let other_authority = Certificates::make(scratch.path()).unwrap().authority;
    let (mut rig, _) = guarded("named_authority");
    let url = address(&rig, "postgres:superuser", "localhost");
    let place = url.rsplit('@').next().unwrap();
    let factory = "sslfactory=org.postgresql.ssl.DefaultJavaSSLFactory";
    for refused in [
        format!("{url}?sslrootcert={}", other_authority.display()),
        format!("{url}?sslrootcert={}&sslmode=prefer", other_authority.display()),
        format!("{url}?sslrootcert={}&sslmode=allow", other_authority.display()),
        format!("ecto://postgres:superuser@{place}?ssl=true"),
        format!("jdbc:postgresql://{place}?user=postgres&password=superuser&sslmode=require&{factory}"),
    ] {
        set_source_url(&mut rig, &refused);
        run_to_here(&rig).assert_said(4, &["[postgres_tls_failed] … cannot verify"]);
    }
    let authority = guarded_postgres().certificates().unwrap().authority.display();
    set_source_url(&mut rig, &format!("{url}?sslrootcert={authority}"));
    run_to_here(&rig).assert_success();
}

#[test]
fn check_says_whether_the_certificate_is_verified() {
    let (mut rig, _) = guarded("certificate_note");
    let authority = guarded_postgres().certificates().unwrap().authority.display();
    for (parameters, said) in [
        ("sslmode=require".to_owned(), "[tls_unverified] … certificate is not verified"),
        (format!("sslmode=verify-ca&sslrootcert={authority}"), "[tls_unverified] … its host name is not"),
        (format!("sslmode=verify-full&sslrootcert={authority}"), "the server's certificate is verified"),
        ("sslmode=disable".to_owned(), "a local connection without TLS"),
    ] {
        let url = format!("{}?{parameters}", address(&rig, "postgres:superuser", "localhost"));
        set_source_url(&mut rig, &url);
        rig.call(&["check"]).assert_said(0, &[said]);
    }
}

#[test]
fn warns_only_if_a_variable_of_libpq_displaces_database_url() {
    let scratch = Scratch::new("displaced").unwrap();
    let authority = Certificates::make(scratch.path()).unwrap().authority;
    let mut rig = Rig::with_tables("displaced_url", &["public.outbox"]);
    let url = format!("{}?sslmode=verify-full&sslrootcert={}", rig.database.url(), authority.display());
    let warns = |rig: &Rig| {
        let ended = rig.call(&["config", "check"]);
        ended.assert_success();
        format!("{}{}", ended.output, ended.log).says("[database_url_ignored]")
    };
    rig.walpost.set_variable("DATABASE_URL", &url);
    rig.walpost.set_variable("PGUSER", "postgres");
    rig.configure(|config| config.unset("source", "url"));
    assert!(!warns(&rig));
    rig.walpost.set_variable("PGHOST", "127.0.0.1");
    assert!(warns(&rig));
    // It also explains an error about a part that the ignored URL has.
    rig.walpost.set_variable("PGUSER", "");
    rig.call(&["config", "check"]).assert_said(3, &["no user is specified", "[database_url_ignored]"]);
    set_source_url(&mut rig, &url);
    assert!(!warns(&rig));
}
