//! The login of Google's managed Kafka. The token's form is that of the handler in `googleapis/managedkafka`.

use std::time::SystemTime;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use walpost_testkit::destinations::{ACCOUNT, Credentials, Google, TOKEN_PREFIX};

use super::broker;
use crate::support::rig::{LIMIT, Rig};

fn decoded(part: &str) -> String {
    String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(part).unwrap()).unwrap()
}

#[test]
fn token_names_the_account_and_wraps_its_access_token() {
    let mut rig = Rig::ready("google_kafka", &["public.outbox"]);
    rig.configure(|config| config.set("log", "level", "'trace'"));
    let google = Google::start().unwrap();
    for credentials in [Credentials::MetadataServer, Credentials::FederatedImpersonation] {
        let tokens = broker::stand_in(&mut rig, "GOOGLE_IAM");
        google.log_in(&mut rig.walpost, credentials).unwrap();
        let relay = rig.start();
        let token = tokens.recv_timeout(LIMIT).unwrap();
        let parts = Vec::from_iter(token.split('.').map(decoded));
        assert_eq!(parts[0].parse::<Value>().unwrap(), json!({"typ": "JWT", "alg": "GOOG_OAUTH2_TOKEN"}));
        let claims: Value = parts[1].parse().unwrap();
        assert_eq!(claims["sub"], ACCOUNT);
        assert!(claims["exp"].as_u64().unwrap() > SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs());
        assert_eq!(google.scope_of(&parts[2]).unwrap(), "https://www.googleapis.com/auth/cloud-platform");
        assert!(!relay.log().contains(&token) && !relay.log().contains(TOKEN_PREFIX), "a token was logged");
        relay.kill9().unwrap();
    }
}

#[test]
fn credentials_that_the_service_would_reject_are_refused() {
    let mut rig = Rig::ready("google_kafka_refused", &["public.outbox"]);
    let tokens = broker::stand_in(&mut rig, "GOOGLE_IAM");
    let google = Google::start().unwrap();
    for (credentials, cause) in
        [(Credentials::Key, "a service account's key"), (Credentials::User, "no service account")]
    {
        google.log_in(&mut rig.walpost, credentials).unwrap();
        rig.call(&["run"]).assert_said(6, &[cause]);
    }
    assert_eq!(tokens.try_iter().count(), 0);
    rig.configure(|config| config.set("sink.kafka", "security.protocol", "'sasl_plaintext'"));
    rig.call(&["config", "check"]).assert_said(3, &["GOOGLE_IAM needs TLS"]);
}
