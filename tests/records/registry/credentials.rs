//! Logging in to a registry.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use walpost_testkit::servers::{Certificates, Scratch, StubRegistry};
use walpost_testkit::token_endpoint::TokenEndpoint;

use crate::support::events::stop;
use crate::support::registry::{BY_TYPE, Events, Mode, numbered, wait_until_held};
use crate::support::rig::{LIMIT, eventually};

const SECRET: &str = "hunter2-of-the-registry";

/// Asserts that rejected credentials hold the stream, that accepted ones release it, and that no output shows them.
fn assert_logs_in(label: &str, keys: &str, scheme: &str, credentials: &str) {
    let (mut events, registry) = (Events::new(label, Mode::Wal), StubRegistry::start().unwrap());
    let id = registry.register("Placed", &numbered());
    registry.require("something else");
    events.use_registry(&registry.url(), &format!("{BY_TYPE}, {keys}"));
    events.configure(|config| config.set("log", "level", r#""trace""#));
    events.walpost.set_variable("SECRET", SECRET);
    events.insert_number("Placed", 1);
    let relay = events.start();
    let mut shown = vec![wait_until_held(&relay, "registry_unavailable")];
    shown.extend(["/", "/metrics"].map(|path| relay.get(path, LIMIT).unwrap().body));
    for ended in [events.status_of(&relay, &["--json"]), events.call(&["config", "check"]), events.call(&["check"])] {
        shown.extend([ended.output, ended.log]);
    }
    registry.require(&format!("{scheme} {credentials}"));
    events.assert_numbers(&[(id, 1)]);
    shown.push(relay.stop(LIMIT).unwrap().log);
    for text in shown {
        assert!(!text.contains(SECRET) && !text.contains(credentials), "{text}");
    }
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn password_logs_in_and_is_never_shown() {
    let credentials = BASE64_STANDARD.encode(format!("relay:{SECRET}"));
    assert_logs_in("registry_basic", r#"username = "relay", password = "${SECRET}""#, "Basic", &credentials);
}

#[test]
#[ignore = "slow: waits for a hold"]
fn token_logs_in_and_is_never_shown() {
    assert_logs_in("registry_bearer", &format!("token = {SECRET:?}"), "Bearer", SECRET);
}

#[test]
#[ignore = "slow: waits for two holds"]
fn mutual_tls_needs_both_certificates() {
    let (mut events, elsewhere) = (Events::new("registry_tls", Mode::Wal), Scratch::new("other-ca").unwrap());
    let [ours, other] = [events.walpost.folder(), elsewhere.path()].map(|dir| Certificates::make(dir).unwrap());
    let (client, registry) = (ours.client("relay").unwrap(), StubRegistry::with_mutual_tls(&ours).unwrap());
    let id = registry.register("Placed", &numbered());
    let identity = format!("certificate_file = {:?}, key_file = {:?}", client.certificate, client.key);
    let [trusted, untrusted] = [&ours, &other].map(|from| format!("{BY_TYPE}, ca_file = {:?}", from.authority));
    events.insert_number("Placed", 1);
    for keys in [trusted.clone(), format!("{untrusted}, {identity}")] {
        events.use_registry(&registry.url(), &keys);
        let relay = events.start();
        wait_until_held(&relay, "registry_unavailable");
        stop(relay);
    }
    assert_eq!(registry.requests(), 0);
    events.use_registry(&registry.url(), &format!("{trusted}, {identity}"));
    let relay = events.start();
    events.assert_numbers(&[(id, 1)]);
    stop(relay);
}

#[test]
#[ignore = "slow: waits for two holds"]
fn rotated_file_needs_no_restart() {
    let basic = format!("Basic {}", BASE64_STANDARD.encode("new:new"));
    for (mode, keys, header) in
        [(Mode::Wal, "token = FILE", "Bearer new"), (Mode::Poll, "username = FILE, password = FILE", &basic)]
    {
        let mut events = Events::new("registry_rotation", mode);
        let registry = StubRegistry::start().unwrap();
        let id = registry.register("Placed", &numbered());
        registry.require(header);
        let file = events.walpost.folder().join("secret");
        std::fs::write(&file, "old").unwrap();
        let keys = keys.replace("FILE", &format!("'${{file:{}}}'", file.display()));
        events.use_registry(&registry.url(), &format!("{BY_TYPE}, {keys}"));
        events.insert_number("Placed", 1);
        let relay = events.start();
        wait_until_held(&relay, "registry_unavailable");
        std::fs::write(&file, "new\n").unwrap();
        events.assert_numbers(&[(id, 1)]);
        stop(relay);
    }
}

#[test]
#[ignore = "slow: waits for a hold"]
fn oauth_outlasts_an_outage_and_sends_the_headers_of_confluent_cloud() {
    let mut events = Events::new("registry_oauth", Mode::Wal);
    let registry = StubRegistry::start().unwrap();
    let id = registry.register("Placed", &numbered());
    let certificates = Certificates::make(events.walpost.folder()).unwrap();
    let endpoint = TokenEndpoint::start(&certificates, "relay", SECRET, LIMIT * 10).unwrap();
    let keys = format!(
        "{BY_TYPE}, token_url = {:?}, client_id = 'relay', client_secret = {SECRET:?}, scope = 'schemas', ca_file = {:?}, \
         logical_cluster = 'lsrc-1', identity_pool_id = 'pool-2'",
        endpoint.url(),
        certificates.authority
    );
    events.use_registry(&registry.url(), &keys);
    endpoint.state().is_down = true;
    events.insert_number("Placed", 1);
    let relay = events.start();
    wait_until_held(&relay, "registry_unavailable");
    relay.wait_for_log("no OAuth token is available", LIMIT).unwrap();
    assert_eq!(registry.requests(), 0);
    endpoint.state().is_down = false;
    events.assert_numbers(&[(id, 1)]);
    let log = relay.stop(LIMIT).unwrap().log;
    let (request, token) = endpoint.state().issued.last().unwrap().clone();
    assert!(request.contains("scope=schemas") && !log.contains(SECRET) && !log.contains(&token), "{request}\n{log}");
    let sent = ["authorization", "target-sr-cluster", "confluent-identity-pool-id"]
        .map(|name| registry.last_header(name).unwrap());
    assert_eq!(sent, [format!("Bearer {token}").as_str(), "lsrc-1", "pool-2"]);
}

#[test]
#[ignore = "slow: waits for several takeover checks"]
fn standby_keeps_its_token_and_replaces_a_rejected_one_once() {
    let mut events = Events::new("registry_tokens", Mode::Wal);
    let registry = StubRegistry::start().unwrap();
    let certificates = Certificates::make(events.walpost.folder()).unwrap();
    let endpoint = TokenEndpoint::start(&certificates, "relay", SECRET, LIMIT * 30).unwrap();
    let active = events.start_streaming();
    let keys = format!(
        "{BY_TYPE}, token_url = {:?}, client_id = 'relay', client_secret = {SECRET:?}, ca_file = {:?}",
        endpoint.url(),
        certificates.authority
    );
    events.use_registry(&registry.url(), &keys);
    events.configure(|config| config.set("http", "stalled_after_ms", "1000"));
    let standby = events.start();
    let wait_for_checks = |count: usize| {
        let before = registry.requests();
        eventually("takeover checks", || registry.requests() >= before + count);
    };
    wait_for_checks(3);
    assert_eq!(endpoint.state().issued.len(), 1);
    registry.require("something else");
    standby.wait_for_log("[takeover_check_failed]", LIMIT).unwrap();
    wait_for_checks(4);
    assert_eq!(endpoint.state().issued.len(), 2);
    stop(standby);
    stop(active);
}
