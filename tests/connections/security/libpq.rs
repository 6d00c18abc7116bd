//! Compares walpost with psql over certificates, libpq's default files and variables, and `pg_hba.conf` rules.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use walpost_testkit::servers::{Authentication, Postgres, shared_kafka};

use super::run_to_here;
use crate::support::credentials::set_source_url;
use crate::support::rig::{Rig, eventually};

/// Creates the certificates next to the server's own. All server certificates share the server's key.
const MAKE_CERTIFICATES: &str = r"
    set -e
    new='-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes'
    # Without a section for extensions, `openssl ca` issues X.509 v1 (before OpenSSL 3.2) or a v3 without names.
    printf '[ca]\ndefault_ca=c\n[c]\ndatabase=index\nserial=serial\nnew_certs_dir=.\ndefault_md=sha256\npolicy=p\n' > ca.cnf
    printf 'unique_subject=no\ndefault_days=1\ndefault_crl_days=1\n[p]\ncommonName=supplied\n' >> ca.cnf
    printf '[leaf]\nbasicConstraints=CA:FALSE\n[sub]\nbasicConstraints=CA:TRUE\n' >> ca.cnf
    printf '[other]\nsubjectAltName=DNS:other.test\n' >> ca.cnf
    : > index; echo 10 > serial
    ca='openssl ca -batch -notext -config ca.cnf -cert ca.crt -keyfile ca.key'
    openssl req -new -key server.key -subj /CN=localhost -out host.csr
    $ca -in host.csr -out v1.crt
    $ca -in host.csr -extensions leaf -out common-name.crt
    $ca -in host.csr -extensions other -out other-name.crt
    $ca -in host.csr -startdate 20200101000000Z -enddate 20200102000000Z -out expired.crt
    openssl req -x509 -key server.key -subj /CN=localhost -days 1 -out self.crt
    openssl req -x509 $new -keyout wrong.key -subj /CN=wrong -days 1 -out wrong.crt
    openssl req $new -keyout sub.key -subj /CN=sub -out sub.csr
    $ca -in sub.csr -extensions sub -out sub.crt
    $ca -cert sub.crt -keyfile sub.key -in host.csr -extensions leaf -out chained.crt
    cat sub.crt >> chained.crt
    openssl req $new -keyout client.key -subj /CN=by_certificate -out client.csr
    $ca -in client.csr -out client.crt
    openssl pkey -in client.key -aes128 -passout pass:opal -out encrypted.key
    openssl pkcs8 -topk8 -nocrypt -in client.key -outform DER -out client.pk8
    $ca -gencrl -out empty.crl
    $ca -revoke server.crt
    $ca -gencrl -out revoked.crl
    mkdir crls; cp revoked.crl crls; openssl rehash crls
    for home in right wrong revoked client; do mkdir -p $home/.postgresql; done
    cp ca.crt right/.postgresql/root.crt
    cp wrong.crt wrong/.postgresql/root.crt
    cp ca.crt revoked/.postgresql/root.crt; cp revoked.crl revoked/.postgresql/root.crl
    cp client.crt client/.postgresql/postgresql.crt; cp client.key client/.postgresql/postgresql.key
    cp client.key open.key
    chmod 600 client.key encrypted.key client.pk8 client/.postgresql/postgresql.key; chmod 644 open.key *.crt
";

const VARIABLES: [&str; 4] = ["HOME", "PGSSLCRL", "PGREQUIREAUTH", "SSL_CERT_FILE"];

#[derive(Debug, Clone, Copy)]
enum Expect {
    /// psql and walpost connect.
    Both,
    /// Both refuse.
    Neither,
    /// psql refuses; walpost connects and logs a warning with this code.
    Warns(&'static str),
    /// Whether walpost connects, for parameters that psql knows only from version 16.
    Walpost(bool),
}

use Expect::{Both, Neither, Walpost, Warns};

struct Matrix {
    rig: Rig,
    directory: PathBuf,
    server: Postgres,
}

impl Matrix {
    fn start(label: &str) -> Self {
        let server = Postgres::builder()
            .tls()
            .authentication(Authentication::Scram { password: "secret".to_owned() })
            .hba("hostssl all by_certificate 127.0.0.1/32 cert")
            .hba("hostssl all plain_only 127.0.0.1/32 reject")
            .hba("hostnossl all by_certificate,tls_only 127.0.0.1/32 reject")
            .hba("host all trusted 127.0.0.1/32 trust")
            .hba("host all by_password 127.0.0.1/32 password")
            .start()
            .unwrap();
        let directory = server.certificates().unwrap().authority.parent().unwrap().to_owned();
        let made = Command::new("sh").args(["-c", MAKE_CERTIFICATES]).current_dir(&directory).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let mut rig = Rig::ready_on(server.endpoint(), shared_kafka(), label, &["public.outbox"]);
        rig.use_stdout();
        let roles = ["by_certificate", "plain_only", "tls_only", "trusted", "by_password"];
        rig.sql(&roles.map(|role| format!("CREATE ROLE {role} SUPERUSER LOGIN PASSWORD 'secret';")).concat());
        Self { rig, directory, server }
    }

    fn serve(&self, certificate: &str) {
        let path = self.directory.join(certificate).display().to_string();
        self.rig.sql(&format!("ALTER SYSTEM SET ssl_cert_file = '{path}'"));
        self.rig.sql("SELECT pg_reload_conf()");
        let mut psql = self.psql(&self.connection_string("sslmode=disable"), "SHOW ssl_cert_file");
        eventually("the new certificate", || psql.output().unwrap().stdout.starts_with(path.as_bytes()));
    }

    fn connection_string(&self, parameters: &str) -> String {
        let (port, database) = (self.server.endpoint().port(), self.rig.database.name());
        format!(
            "host=localhost hostaddr=127.0.0.1 port={port} dbname={database} user=postgres password=secret {parameters}"
        )
    }

    fn psql(&self, connection: &str, query: &str) -> Command {
        let mut psql = Command::new("psql");
        psql.args(["-XwAt", "-c", query, "-d", connection]).env_clear();
        psql.env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("HOME", &self.directory);
        psql
    }

    /// Runs each case. A case lists parameters and variables; `@` stands for the certificates' directory.
    fn assert(&mut self, cases: &[(&str, Expect)]) {
        for (case, expected) in cases {
            let case = case.replace('@', &format!("{}/", self.directory.display()));
            let (variables, parameters): (Vec<_>, Vec<_>) =
                case.split(' ').partition(|word| word.starts_with(char::is_uppercase));
            let connection = self.connection_string(&parameters.join(" "));
            let mut psql = self.psql(&connection, "SELECT 1");
            for name in VARIABLES {
                self.rig.walpost.set_variable(name, "");
            }
            for (name, value) in variables.iter().filter_map(|variable| variable.split_once('=')) {
                self.rig.walpost.set_variable(name, value);
                psql.env(name, value);
            }
            if !matches!(expected, Walpost(_)) {
                let output = psql.output().unwrap();
                assert_eq!(output.status.success(), matches!(expected, Both), "psql with {case}: {output:?}");
            }
            set_source_url(&mut self.rig, &connection);
            let ended = run_to_here(&self.rig);
            let code = if matches!(expected, Neither | Walpost(false)) { 4 } else { 0 };
            assert_eq!(ended.code(), Some(code), "{case}: {}", ended.log);
            if let Warns(code) = expected {
                assert!(ended.log.contains(&format!("code=\"{code}\"")), "{case}: {}", ended.log);
            }
        }
    }
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn server_certificate_checks_match_psql() {
    let mut matrix = Matrix::start("certificates");
    let full = "sslmode=verify-full sslrootcert=@ca.crt";
    let by_address = "sslmode=verify-full sslrootcert=@ca.crt host=127.0.0.1";
    let servers: [(&str, &[(&str, Expect)]); 6] = [
        ("v1.crt", &[("user=tls_only", Both), ("sslmode=require channel_binding=require", Both), (full, Both)]),
        ("self.crt", &[("sslmode=verify-full sslrootcert=@self.crt", Both), (full, Neither)]),
        ("common-name.crt", &[(full, Both), (by_address, Neither)]),
        ("other-name.crt", &[(full, Neither), ("sslmode=verify-ca sslrootcert=@ca.crt", Both)]),
        ("expired.crt", &[(full, Neither), ("sslmode=require", Both)]),
        ("chained.crt", &[(full, Both), ("sslmode=verify-full sslrootcert=@sub.crt", Warns("tls_partial_chain"))]),
    ];
    for (certificate, cases) in servers {
        matrix.serve(certificate);
        matrix.assert(cases);
    }
}

#[test]
#[ignore = "slow: compares many connection settings with psql"]
fn libpq_files_variables_and_fallbacks_work_as_in_psql() {
    let mut matrix = Matrix::start("libpq");
    matrix.assert(&[
        ("user=plain_only", Both),
        ("user=plain_only sslmode=require", Neither),
        ("user=plain_only channel_binding=require", Neither),
        ("user=tls_only sslmode=allow", Both),
        ("user=tls_only sslmode=disable", Neither),
        ("sslmode=verify-full HOME=@right", Both),
        ("sslmode=require HOME=@wrong", Neither),
        ("user=tls_only HOME=@wrong", Neither),
        ("user=by_password HOME=@wrong", Walpost(false)),
        ("sslmode=verify-ca", Neither),
        ("sslmode=require HOME=@ca.crt", Both),
        ("sslmode=require HOME=@revoked", Neither),
        ("sslmode=require HOME=@right PGSSLCRL=@revoked.crl", Neither),
        ("sslmode=require HOME=@right sslcrl=@empty.crl", Both),
        ("sslmode=require HOME=@right sslcrl=@missing.crl", Walpost(false)),
        ("sslmode=require sslcrl=@revoked.crl", Walpost(false)),
        ("sslmode=require HOME=@right sslcrldir=@crls", Neither),
        ("user=by_certificate HOME=@client", Both),
        ("user=by_certificate sslcert=@client.crt sslkey=@client.pk8", Both),
        ("user=by_certificate sslcert=@client.crt sslkey=@encrypted.key sslpassword=opal", Both),
        ("user=by_certificate sslcert=@client.crt sslkey=@encrypted.key sslpassword=ruby", Neither),
        ("user=by_certificate sslcert=@client.crt sslkey=@open.key", Warns("tls_key_permissions")),
        ("user=by_certificate sslcertmode=disable HOME=@client", Walpost(false)),
        ("sslmode=require ssl_max_protocol_version=TLSv1.2 target_session_attrs=read-write gssencmode=disable", Both),
        ("sslrootcert=system SSL_CERT_FILE=@ca.crt", Walpost(true)),
        ("sslrootcert=system", Walpost(false)),
        ("PGREQUIREAUTH=scram-sha-256", Walpost(true)),
        ("user=trusted PGREQUIREAUTH=scram-sha-256", Walpost(false)),
        ("user=by_password require_auth=!password", Walpost(false)),
    ]);
    matrix.rig.configure(|config| config.set("source", "engine", "\"library\""));
    matrix.assert(&[("user=plain_only", Both), ("sslmode=verify-ca host=other.test HOME=@right", Both)]);
}

#[test]
fn uses_renewed_client_certificate_without_restart() {
    let mut matrix = Matrix::start("renewal");
    let (certificate, key) = (matrix.directory.join("client.crt"), matrix.directory.join("client.key"));
    let parameters = format!("user=by_certificate sslcert={} sslkey={}", certificate.display(), key.display());
    let connection = matrix.connection_string(&parameters);
    set_source_url(&mut matrix.rig, &connection);
    let relay = matrix.rig.start_streaming();
    let renewed = matrix.server.certificates().unwrap().client("by_certificate").unwrap();
    let replace = |from: &Path, to: &Path| {
        fs::copy(from, to).unwrap();
        fs::set_permissions(to, fs::Permissions::from_mode(0o600)).unwrap();
    };
    // The new certificate does not match the old key, so the login fails until both files are replaced.
    replace(&renewed.certificate, &certificate);
    super::rotation::assert_recovers(&matrix.rig, relay, || replace(&renewed.key, &key));
}
