//! SASL/OAUTHBEARER against a real broker, with tokens from an OIDC endpoint, a file or a command.

use std::fs;
use std::time::Duration;

use walpost_testkit::checker::Repeats;
use walpost_testkit::servers::shared_postgres;
use walpost_testkit::token_endpoint::{TokenEndpoint, unsigned_token};

use super::{assert_broker_rejects, assert_no_secret};
use crate::support::credentials::{VERBOSE_LOG, connect_securely, guarded_kafka};
use crate::support::rig::{LIMIT, Rig, eventually, sleep_for};

const SECRET: &str = "pearl:of/oidc+";
const SHORT: Duration = Duration::from_secs(8);
const LONG: Duration = Duration::from_secs(3_600);

fn rig(label: &str) -> Rig {
    Rig::ready_on(shared_postgres(), guarded_kafka().endpoint(), label, &["public.outbox"])
}

fn use_tokens(rig: &mut Rig, source: &[(&str, &str)]) {
    connect_securely(rig, guarded_kafka(), &[source, &[("sasl.mechanism", "OAUTHBEARER")]].concat());
}

/// Starts an endpoint and configures the relay for it. The relay reads its client secret from the file `secret`.
fn use_oidc(rig: &mut Rig, lifetime: Duration) -> TokenEndpoint {
    let certificates = guarded_kafka().certificates().unwrap();
    let endpoint = TokenEndpoint::start(certificates, "walpost", SECRET, lifetime).unwrap();
    let secret = rig.walpost.folder().join("secret");
    fs::write(&secret, SECRET).unwrap();
    use_tokens(
        rig,
        &[
            ("sasl.oauthbearer.token.endpoint.url", &endpoint.url()),
            ("sasl.oauthbearer.client.id", "walpost"),
            ("sasl.oauthbearer.client.secret", &format!("${{file:{}}}", secret.display())),
            ("sasl.oauthbearer.scope", "kafka api://shop"),
            ("sasl.oauthbearer.extensions", "logicalCluster=lkc-1"),
            ("https.ca.location", certificates.authority.to_str().unwrap()),
        ],
    );
    endpoint
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn oidc_tokens_are_renewed_with_a_rotated_secret_and_never_logged() {
    let mut rig = rig("oidc");
    let endpoint = use_oidc(&mut rig, SHORT);
    rig.configure(|config| config.set("sink.kafka", "debug", r#""all""#).set("log", "level", VERBOSE_LOG));
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    fs::write(rig.walpost.folder().join("secret"), "second pearl\n").unwrap();
    endpoint.state().client_secret = "second pearl".to_owned();
    // By the third token from now, all that were issued for the first secret have expired.
    let issued = endpoint.state().issued.len();
    eventually("three more tokens", || endpoint.state().issued.len() >= issued + 3);
    rig.insert("key", 10, 10);
    rig.assert_delivered(Repeats::Forbidden);
    let ended = relay.stop(LIMIT).unwrap();
    ended.assert_success();
    assert_no_secret(&ended);
    for (request, token) in &endpoint.state().issued {
        assert_eq!(request, "grant_type=client_credentials&scope=kafka%20api%3A%2F%2Fshop");
        assert!(!ended.log.contains(token), "a token was logged");
    }
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn one_token_serves_all_clients_of_an_exactly_once_relay() {
    let mut rig = Rig::with_tables_on(shared_postgres(), guarded_kafka().endpoint(), "oidc_once", &["public.outbox"]);
    let endpoint = use_oidc(&mut rig, LONG);
    rig.keep_all_in_kafka();
    rig.init();
    rig.call(&["check"]).assert_said(0, &["[kafka_reachable]"]);
    let issued = endpoint.state().issued.len();
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
    assert_eq!(endpoint.state().issued.len(), issued + 1);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn wrong_client_secret_or_untrusted_endpoint_exits_with_6() {
    let mut rig = rig("oidc_wrong");
    let endpoint = use_oidc(&mut rig, LONG);
    endpoint.state().client_secret = "another".to_owned();
    assert_broker_rejects(&rig, &["[kafka_login_failed]", "401 … invalid_client", "sasl.oauthbearer.client.secret"]);
    rig.configure(|config| config.unset("sink.kafka", "https.ca.location"));
    assert_broker_rejects(&rig, &["[kafka_login_failed]", "certificate", "https.ca.location"]);
}

#[test]
#[ignore = "slow: waits for a token to expire"]
fn outage_of_the_token_endpoint_only_delays_events() {
    let mut rig = rig("oidc_outage");
    let endpoint = use_oidc(&mut rig, SHORT);
    endpoint.state().is_down = true;
    let relay = rig.start();
    rig.insert("key", 0, 10);
    relay.wait_for_log("[kafka_token_unavailable] … 503", LIMIT).unwrap();
    endpoint.state().is_down = false;
    rig.assert_delivered(Repeats::Forbidden);
    let lines = relay.log_lines();
    endpoint.state().is_down = true;
    relay.wait_for_log("[kafka_token_renewal_failed] … 503", LIMIT).unwrap();
    relay.wait_for_log_since(lines, "[kafka_token_unavailable] … 503", LIMIT).unwrap();
    sleep_for(SHORT / 2);
    rig.insert("key", 10, 10);
    endpoint.state().is_down = false;
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: waits for several tokens to expire"]
fn token_file_and_command_are_read_again_before_the_token_expires() {
    let start = |label, property, prefix| {
        let mut rig = rig(label);
        let file = rig.walpost.folder().join("token");
        use_tokens(&mut rig, &[(property, &format!("{prefix}{}", file.display()))]);
        if label == "token_command" {
            rig.start().wait_for_log("[kafka_token_unavailable] … No such file", LIMIT).unwrap();
        } else {
            rig.start().wait(LIMIT).unwrap().assert_said(6, &["[kafka_login_failed]", property, "No such file"]);
        }
        fs::write(&file, unsigned_token("walpost", 2 * SHORT) + "\r\n").unwrap();
        let relay = rig.start_streaming();
        rig.insert("key", 0, 10);
        rig.assert_delivered(Repeats::Forbidden);
        fs::write(&file, unsigned_token("walpost", LONG)).unwrap();
        (rig, relay)
    };
    let relays = [
        start("token_file", "sasl.oauthbearer.token.file", ""),
        start("token_command", "sasl.oauthbearer.token.command", "cat "),
    ];
    sleep_for(2 * SHORT);
    for (rig, relay) in relays {
        rig.insert("key", 10, 10);
        rig.assert_delivered(Repeats::Forbidden);
        relay.stop(LIMIT).unwrap().assert_success();
    }
}
