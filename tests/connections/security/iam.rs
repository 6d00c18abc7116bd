//! The IAM logins of RDS and Cloud SQL, through a stand-in that asks for the token and then forwards to a real server.
//!
//! The credentials are dummies, and neither walpost nor botocore may ask a metadata service.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use openssl::ssl::{SslAcceptor, SslFiletype, SslMethod};
use walpost_testkit::destinations::{Credentials, Google, TOKEN_PREFIX};
use walpost_testkit::relay::toml_string;
use walpost_testkit::servers::{Certificates, Need, install, services_folder};

use crate::support::events::{call, events_rig, records};
use crate::support::rig::Rig;

const NO_CREDENTIALS: [(&str, &str); 3] = [
    ("AWS_EC2_METADATA_DISABLED", "true"),
    ("AWS_CONFIG_FILE", "/dev/null"),
    ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
];
const CREDENTIALS: [(&str, &str); 3] = [
    ("AWS_ACCESS_KEY_ID", "AKIDEXAMPLE"),
    ("AWS_SECRET_ACCESS_KEY", "pearl/of+aws"),
    ("AWS_SESSION_TOKEN", "session/token+with=signs"),
];

/// Prints botocore's token for a signing time and a port.
const REFERENCE: &str = "
import datetime, sys, botocore.auth, botocore.session
botocore.auth.get_current_datetime = lambda: datetime.datetime.strptime(sys.argv[1], '%Y%m%dT%H%M%SZ')
client = botocore.session.get_session().create_client('rds', 'eu-west-1', endpoint_url='https://127.0.0.1:' + sys.argv[2])
print(client.generate_db_auth_token('127.0.0.1', int(sys.argv[2]), 'postgres'))
";

/// Reads a message that starts with its length, and returns all of it.
fn read_message(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut rest = vec![0; u32::from_be_bytes(length) as usize - 4];
    stream.read_exact(&mut rest)?;
    Ok([&length, rest.as_slice()].concat())
}

fn forward(from: &mut impl Read, to: &mut impl Write) -> io::Result<()> {
    let mut bytes = [0; 8192];
    match from.read(&mut bytes) {
        Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
        Ok(count) => to.write_all(&bytes[..count]),
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(()),
        Err(error) => Err(error),
    }
}

fn serve(mut socket: TcpStream, tls: &SslAcceptor, upstream: u16, tokens: &Sender<String>) -> io::Result<()> {
    read_message(&mut socket)?;
    socket.write_all(b"S")?;
    let mut client = tls.accept(socket).map_err(io::Error::other)?;
    let startup = read_message(&mut client)?;
    // AuthenticationCleartextPassword.
    client.write_all(b"R\0\0\0\x08\0\0\0\x03")?;
    client.read_exact(&mut [0])?;
    let password = read_message(&mut client)?;
    tokens.send(String::from_utf8_lossy(&password[4..password.len() - 1]).into_owned()).map_err(io::Error::other)?;
    let mut server = TcpStream::connect(("127.0.0.1", upstream))?;
    server.write_all(&startup)?;
    for socket in [client.get_ref(), &server] {
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(Duration::from_millis(2)))?;
    }
    loop {
        forward(&mut server, &mut client)?;
        forward(&mut client, &mut server)?;
    }
}

/// Points the relay at a new stand-in, and turns on this key. Returns its port, and the token of each connection.
fn stand_in(rig: &mut Rig, key: &str) -> (u16, Receiver<String>) {
    let certificates = Certificates::make(rig.walpost.folder()).unwrap();
    let mut tls = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server()).unwrap();
    tls.set_certificate_chain_file(&certificates.certificate).unwrap();
    tls.set_private_key_file(&certificates.key, SslFiletype::PEM).unwrap();
    let tls = tls.build();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let upstream = rig.database.endpoint().port();
    let (sender, tokens) = channel();
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let tls = tls.clone();
            let sender = sender.clone();
            thread::spawn(move || serve(socket, &tls, upstream, &sender));
        }
    });
    let url = toml_string(&format!("postgres://postgres@127.0.0.1:{port}/{}", rig.database.name()));
    rig.configure(|config| config.set("source", "url", &url).set("source", key, "true"));
    for (name, value) in NO_CREDENTIALS {
        rig.walpost.set_variable(name, value);
    }
    (port, tokens)
}

fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn parts(token: &str) -> Vec<&str> {
    let mut parts: Vec<&str> = token.trim().split(['?', '&']).collect();
    parts.sort_unstable();
    parts
}

#[test]
#[ignore = "slow: installs botocore"]
fn each_connection_logs_in_over_tls_with_the_token_that_botocore_signs() {
    let mut rig = events_rig("iam").0;
    rig.init();
    let (port, tokens) = stand_in(&mut rig, "aws_iam");
    call(&rig, "config check").assert_said(3, &["must not travel without TLS"]);
    rig.configure(|config| config.set("source", "sslmode", "'require'"));
    call(&rig, "config check").assert_said(3, &["source.aws_region"]);
    rig.configure(|config| config.set("source", "aws_region", "'eu-west-1'").set("log", "level", "'trace'"));
    call(&rig, "check").assert_said(5, &["[iam_token_failed]", "cannot load AWS credentials"]);

    for (name, value) in CREDENTIALS {
        rig.walpost.set_variable(name, value);
    }
    rig.sql("INSERT INTO events (aggregateid) VALUES ('1')");
    let drained = call(&rig, "run --drain");
    drained.assert_success();
    assert_eq!(records(&rig).len(), 1);
    assert!(
        ["pearl", "signs", "X-Amz-Signature"].iter().all(|secret| !drained.log.contains(secret)),
        "{}",
        drained.log
    );

    install(&[Need::Python]).unwrap();
    let venv = services_folder().join("botocore");
    output_of(Command::new("python3").args(["-m", "venv"]).arg(&venv));
    output_of(Command::new(venv.join("bin/pip")).args(["install", "--quiet", "botocore==1.45.14"]));
    let mut tokens = Vec::from_iter(tokens.try_iter());
    assert!(tokens.len() >= 4, "{tokens:?}");
    tokens.dedup();
    for token in &tokens {
        let ours = parts(token);
        let signed_at = ours.iter().find_map(|part| part.strip_prefix("X-Amz-Date=")).unwrap();
        let mut python = Command::new(venv.join("bin/python"));
        python.args(["-c", REFERENCE, signed_at, &port.to_string()]).env_clear().envs(NO_CREDENTIALS).envs(CREDENTIALS);
        assert_eq!(ours, parts(&output_of(&mut python)));
    }
}

#[test]
fn cloud_sql_gets_a_token_that_is_good_only_for_a_login() {
    let mut rig = events_rig("google_iam").0;
    rig.init();
    let (_, tokens) = stand_in(&mut rig, "google_iam");
    let google = Google::start().unwrap();
    google.log_in(&mut rig.walpost, Credentials::MetadataServer).unwrap();
    call(&rig, "config check").assert_said(3, &["must not travel without TLS"]);
    rig.configure(|config| config.set("source", "sslmode", "'require'").set("log", "level", "'trace'"));
    for credentials in [
        Credentials::MetadataServer,
        Credentials::User,
        Credentials::FederatedImpersonation,
        Credentials::KeyImpersonation,
    ] {
        google.log_in(&mut rig.walpost, credentials).unwrap();
        let drained = call(&rig, "run --drain");
        assert!(drained.status.success() && !drained.log.contains(TOKEN_PREFIX), "{}", drained.log);
        let mut used = Vec::from_iter(tokens.try_iter());
        used.dedup();
        assert_eq!(used.len(), 1, "all connections share a token");
        assert_eq!(google.scope_of(&used[0]).unwrap(), "https://www.googleapis.com/auth/sqlservice.login");
    }

    google.set_metadata_account("shop.svc.id.goog");
    for (credentials, cause) in [
        (Credentials::Key, "a service account's key"),
        (Credentials::FederationFromFile, "no service account"),
        (Credentials::MetadataServer, "iam.gke.io/gcp-service-account"),
    ] {
        google.log_in(&mut rig.walpost, credentials).unwrap();
        call(&rig, "check").assert_said(5, &["[iam_token_failed]", cause]);
    }
    assert_eq!(tokens.try_iter().count(), 0);
}
