//! Google's logins. Every address in the credentials, and that of the metadata server, leads to a stand-in.

use std::fs;
use std::time::Duration;

use walpost_testkit::destinations::{Credentials, PASSWORD, PubSub, Server as _, TOKEN_PREFIX};
use walpost_testkit::relay::Says as _;

use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::Shop;

/// Returns a shop that uses Application Default Credentials, and logs everything.
fn shop_with(server: &PubSub, credentials: Credentials) -> Shop {
    let mut shop = Shop::open("wal", server, server.port());
    shop.rig.configure(|config| config.unset("sink.pubsub", "credentials_file"));
    shop.set("log", "level", "'trace'");
    server.google().log_in(&mut shop.rig.walpost, credentials).unwrap();
    shop
}

#[track_caller]
fn assert_no_secret(text: &str) {
    // Each JWT starts with "eyJ".
    for secret in [TOKEN_PREFIX, PASSWORD, "eyJ", "PRIVATE KEY"] {
        assert!(!text.contains(secret), "{text}");
    }
}

#[test]
fn each_kind_of_credentials_publishes_and_logs_no_secret() {
    let server = PubSub::start().unwrap();
    let mut shop = shop_with(&server, Credentials::MetadataServer);
    for (index, credentials) in Credentials::ALL.into_iter().enumerate() {
        server.google().log_in(&mut shop.rig.walpost, credentials).unwrap();
        shop.write(1, "n");
        let drained = shop.call("run --drain");
        drained.assert_success();
        assert_no_secret(&drained.log);
        shop.expect(&server, index + 1);
        assert_eq!(server.state().quota_project.is_some(), credentials == Credentials::User, "{credentials:?}");
    }
}

#[test]
fn refusal_ends_the_relay_without_quoting_the_answer() {
    let server = PubSub::start().unwrap();
    let mut shop = shop_with(&server, Credentials::MetadataServer);
    shop.write(1, "n");
    server.google().set_outage(Some(400));
    for credentials in Credentials::ALL.into_iter().filter(|credentials| *credentials != Credentials::Key) {
        server.google().log_in(&mut shop.rig.walpost, credentials).unwrap();
        let ended = shop.call("run --drain");
        ended.assert_said(6, &["[destination_denied] … answered 400 (invalid_grant)"]);
        assert_no_secret(&ended.log);
    }
    server.google().log_in(&mut shop.rig.walpost, Credentials::Key).unwrap();
    server.google().revoke().unwrap();
    shop.call("run --drain").assert_said(6, &["[destination_denied] … 401"]);
}

#[test]
fn unusable_credentials_get_an_error_that_names_the_cause() {
    let server = PubSub::start().unwrap();
    let mut shop = shop_with(&server, Credentials::Key);
    let file = server.google().file(Credentials::Key).unwrap().unwrap();
    let key = fs::read_to_string(&file).unwrap();
    for (text, cause) in [
        (key[..key.len() - 9].to_owned(), "not valid JSON"),
        (key.replace("client_email", "email"), r#""client_email" is missing"#),
        (key.replace("BEGIN PRIVATE", "BEGIN OTHER"), "is invalid"),
    ] {
        fs::write(&file, text).unwrap();
        let output = shop.call("check").output;
        assert!(output.says(&format!("error: [destination_denied] … {cause}")), "{output}");
        assert_no_secret(&output);
    }
    fs::remove_file(&file).unwrap();
    assert!(shop.call("check").output.says("cannot read … GOOGLE_APPLICATION_CREDENTIALS"));

    server.google().log_in(&mut shop.rig.walpost, Credentials::MetadataServer).unwrap();
    shop.rig.walpost.set_variable("SSL_CERT_FILE", "/dev/null");
    shop.rig.walpost.set_variable("SSL_CERT_DIR", "/nonexistent");
    assert!(shop.call("check").output.says("error: [destination_denied] … no CA certificates"));
}

#[test]
fn relay_waits_for_the_metadata_server_and_replaces_a_revoked_token() {
    let server = PubSub::start().unwrap();
    let mut shop = shop_with(&server, Credentials::MetadataServer);
    server.google().set_outage(Some(503));
    shop.write(1, "n");
    let relay = shop.rig.start();
    relay.wait_for_log("[destination_unreachable] … metadata server", LIMIT).unwrap();
    server.google().set_outage(None);
    shop.expect(&server, 1);
    server.google().revoke().unwrap();
    shop.write(1, "n");
    shop.expect(&server, 2);
    assert_no_secret(&relay.log());
}

#[test]
fn valid_token_outlasts_an_outage_of_its_source_and_a_lost_connection() {
    let mut server = PubSub::start().unwrap();
    // Google's library asks for a new token four minutes before the old one expires.
    server.google().set_lifetime(Duration::from_secs(242));
    let mut shop = shop_with(&server, Credentials::FederationFromFile);
    let relay = shop.rig.start();
    shop.write(1, "n");
    shop.expect(&server, 1);
    server.google().set_outage(Some(503));
    eventually("a failed renewal", || server.google().refused() > 0);
    server.kill().unwrap();
    shop.write(1, "n");
    relay.wait_for_log("[destination_unreachable]", LIMIT).unwrap();
    server.start_again().unwrap();
    shop.expect(&server, 2);
}

#[test]
#[ignore = "slow: waits for a token to expire"]
fn relay_recovers_after_its_token_has_expired_during_a_refusal() {
    let server = PubSub::start().unwrap();
    server.google().set_lifetime(Duration::from_secs(15));
    let mut shop = shop_with(&server, Credentials::User);
    let relay = shop.rig.start();
    shop.write(1, "n");
    shop.expect(&server, 1);
    server.google().set_outage(Some(400));
    relay.wait_for_log("invalid_grant", LIMIT).unwrap();
    shop.write(1, "n");
    server.google().set_outage(None);
    shop.expect(&server, 2);
}

#[test]
fn rotated_key_needs_no_restart() {
    let server = PubSub::start().unwrap();
    let mut shop = Shop::open("wal", &server, server.port());
    let _relay = shop.rig.start();
    shop.write(1, "n");
    shop.expect(&server, 1);
    server.google().revoke().unwrap();
    shop.write(1, "n");
    server.google().file(Credentials::Key).unwrap();
    shop.expect(&server, 2);
}
