//! Compares the token that walpost sends for MSK IAM with that of AWS's reference signer, which is written in Python.
//!
//! The credentials are dummies, and neither side may ask a metadata service.

use std::process::Command;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use walpost_testkit::servers::{Need, install, services_folder};

use super::broker;
use crate::support::credentials::{guarded, set_source_url};
use crate::support::rig::{LIMIT, Rig};

const SIGNER: &str = "aws-msk-iam-sasl-signer-python==1.0.2";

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

/// Prints the reference token for the signing time in the first argument.
const REFERENCE: &str = "
import datetime, sys, botocore.auth
from aws_msk_iam_sasl_signer import MSKAuthTokenProvider
botocore.auth.get_current_datetime = lambda: datetime.datetime.strptime(sys.argv[1], '%Y%m%dT%H%M%SZ')
print(MSKAuthTokenProvider.generate_auth_token('eu-west-1')[0])
";

fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn reference_token(signed_at: &str) -> String {
    install(&[Need::Python]).unwrap();
    let venv = services_folder().join("msk-signer");
    output_of(Command::new("python3").args(["-m", "venv"]).arg(&venv));
    output_of(Command::new(venv.join("bin/pip")).args(["install", "--quiet", SIGNER]));
    let mut python = Command::new(venv.join("bin/python"));
    output_of(python.args(["-c", REFERENCE, signed_at]).env_clear().envs(NO_CREDENTIALS).envs(CREDENTIALS))
}

/// Returns the parts of a token's URL in sorted order, without the name of the signing library.
fn parts(token: &str) -> Vec<String> {
    let url = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(token.trim()).unwrap()).unwrap();
    let mut parts: Vec<String> = url.split(['?', '&']).map(str::to_owned).collect();
    parts.retain(|part| !part.starts_with("User-Agent="));
    parts.sort();
    parts
}

#[test]
fn msk_token_matches_the_reference_signer() {
    let mut rig = Rig::ready("msk", &["public.outbox"]);
    let tokens = broker::stand_in(&mut rig, "AWS_MSK_IAM");
    rig.configure(|config| config.set("sink.kafka", "sasl.aws.region", "'eu-west-1'"));

    NO_CREDENTIALS.into_iter().for_each(|(name, value)| rig.walpost.set_variable(name, value));
    rig.start().wait_for_log("[kafka_token_unavailable] … cannot load AWS credentials", LIMIT).unwrap();

    CREDENTIALS.into_iter().for_each(|(name, value)| rig.walpost.set_variable(name, value));
    rig.configure(|config| config.set("log", "level", r#""trace""#));
    let relay = rig.start();
    let token = &tokens.recv_timeout(LIMIT).unwrap();
    let ours = parts(token);
    let signed_at = ours.iter().find_map(|part| part.strip_prefix("X-Amz-Date=")).unwrap();
    assert_eq!(ours, parts(&reference_token(signed_at)));
    assert!(["pearl", "with=signs", token].iter().all(|secret| !relay.log().contains(secret)), "a secret was logged");
}

/// The password command shows the environment that the AWS SDK would read. No AWS client runs.
#[test]
fn web_identity_gets_a_stable_session_name() {
    let (mut rig, role) = guarded("session_name");
    let url = rig.database.endpoint().url_for(&role, None, rig.database.name());
    set_source_url(&mut rig, &url);
    rig.configure(|config| config.set("source", "password_command", r#""printenv AWS_ROLE_SESSION_NAME >&2; false""#));
    rig.walpost.set_variable("AWS_WEB_IDENTITY_TOKEN_FILE", "/dev/null");
    rig.call(&["init"]).assert_said(4, &["web-identity-token-walpost"]);
    rig.walpost.set_variable("AWS_ROLE_SESSION_NAME", "orders-relay");
    rig.call(&["init"]).assert_said(4, &["orders-relay"]);
}
