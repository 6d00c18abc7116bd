//! Webhooks behind nginx, through a proxy, and with tokens.

use std::fs;
use std::net::TcpListener;
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use walpost_testkit::destinations::{Front, HttpServer, PASSWORD, Reply, Server as _, USER, Webhook};
use walpost_testkit::servers::Certificates;
use walpost_testkit::token_endpoint::TokenEndpoint;

use crate::support::rig::{LIMIT, eventually, sleep_for};
use crate::support::shop::Shop;

const SECTION: &str = "sink.webhook";

fn open() -> (Shop, Webhook, Certificates) {
    let receiver = Webhook::start().unwrap();
    let shop = Shop::open("wal", &receiver, receiver.port());
    let certificates = Certificates::make(shop.rig.walpost.folder()).unwrap();
    (shop, receiver, certificates)
}

/// Starts nginx with TLS and HTTP/2. It requires a client certificate.
fn nginx(receiver: &Webhook, Certificates { authority, certificate, key }: &Certificates) -> Front {
    let server = format!(
        "listen 127.0.0.1:PORT ssl; http2 on; ssl_certificate {certificate:?}; ssl_certificate_key {key:?}; \
         ssl_client_certificate {authority:?}; ssl_verify_client on; location / {{ proxy_pass http://127.0.0.1:{}; }}",
        receiver.port()
    );
    Front::nginx(&server).unwrap()
}

fn set_url(shop: &mut Shop, scheme: &str, port: u16) {
    shop.set(SECTION, "url", &format!("'{scheme}://127.0.0.1:{port}/{{topic}}'"));
}

#[test]
#[ignore = "slow: installs nginx"]
fn mistakes_in_tls_that_nginx_answers_with_400_are_outages() {
    let (mut shop, receiver, certificates) = open();
    let nginx = nginx(&receiver, &certificates);
    shop.write(40, "n");
    let assert_outage = |shop: &Shop, cause: &str| {
        shop.rig.start().wait_for_log(&format!("[destination_unreachable] … {cause}"), LIMIT).unwrap();
        assert_eq!(shop.rig.value("SELECT count(*) FROM walpost.dead_letter"), "0", "{cause}");
    };
    set_url(&mut shop, "http", nginx.port());
    shop.call("check").assert_said(5, &["expects TLS"]);
    assert_outage(&shop, "expects TLS");

    set_url(&mut shop, "https", nginx.port());
    shop.set(SECTION, "ca_file", &format!("{:?}", certificates.authority));
    assert_outage(&shop, "needs a client certificate");

    shop.use_certificates(SECTION, &certificates);
    renew_certificate(&shop, 0);
    // OpenSSL rejects the certificate during its last second, but walpost reports the expiry only after that second.
    sleep_for(Duration::from_secs(1));
    shop.call("check").assert_said(5, &["[destination_denied] … expired on"]);
    assert_outage(&shop, "expired on");

    let relay = shop.rig.start();
    relay.wait_for_log("[destination_unreachable] … expired on", LIMIT).unwrap();
    renew_certificate(&shop, 1);
    shop.expect(&receiver, 40);
}

/// Replaces the client's certificate in one step, and keeps its key, so that the relay never reads a mismatched pair.
fn renew_certificate(shop: &Shop, days: u32) {
    let script = format!(
        "openssl x509 -req -in client-walpost.csr -CA ca.crt -CAkey ca.key -days {days} -out renewed.crt \
         && mv renewed.crt client-walpost.crt"
    );
    let mut openssl = Command::new("sh");
    assert!(openssl.args(["-c", &script]).current_dir(shop.rig.walpost.folder()).output().unwrap().status.success());
}

#[test]
#[ignore = "slow: installs nginx and a proxy"]
fn http2_and_a_proxy_are_used_only_on_request() {
    let (mut shop, receiver, certificates) = open();
    let nginx = nginx(&receiver, &certificates);
    let proxy = Front::proxy().unwrap();
    let address = format!("127.0.0.1:{}", proxy.port());
    for variable in ["http_proxy", "HTTP_PROXY", "ALL_PROXY"] {
        shop.rig.walpost.set_variable(variable, &format!("http://{address}"));
    }
    let mut total = 0;
    let mut publish = |shop: &mut Shop| {
        shop.write(30, "n % 10");
        shop.catch_up().assert_success();
        total += 30;
        shop.expect(&receiver, total);
    };
    publish(&mut shop);
    assert!(!proxy.log().contains("POST"));
    shop.set(SECTION, "proxy", &format!("'http://{address}'"));
    shop.call("check").assert_said(5, &["407"]);

    shop.set(SECTION, "proxy", &format!("'http://{USER}:{PASSWORD}@{address}'"));
    publish(&mut shop);
    assert!(proxy.log().contains("POST http://127.0.0.1"), "{}", proxy.log());

    set_url(&mut shop, "https", nginx.port());
    shop.use_certificates(SECTION, &certificates);
    publish(&mut shop);
    assert!(proxy.log().contains("CONNECT 127.0.0.1") && !nginx.log().contains("HTTP/2"));

    shop.set(SECTION, "http2", "true");
    publish(&mut shop);
    assert_eq!(nginx.log().matches("HTTP/2").count(), 30);

    shop.set(SECTION, "proxy", &format!("'http://{USER}:wrong@{address}'"));
    shop.call("check").assert_said(5, &["through the proxy"]);
}

#[test]
fn token_comes_from_an_endpoint_or_a_command_and_is_renewed() {
    let (mut shop, receiver, certificates) = open();
    let endpoint = TokenEndpoint::start(&certificates, USER, PASSWORD, Duration::from_hours(1)).unwrap();
    shop.set(SECTION, "token_url", &format!("'{}'", endpoint.url()));
    shop.set(SECTION, "ca_file", &format!("{:?}", certificates.authority));
    shop.set(SECTION, "client_id", &format!("'{USER}'"));
    shop.set(SECTION, "client_secret", "'wrong'");
    shop.call("check").assert_said(5, &["[destination_denied] … 401 … client_secret"]);
    shop.set(SECTION, "client_secret", &format!("'{PASSWORD}'"));
    shop.write(20, "n");
    shop.catch_up().assert_success();
    let issued: Vec<_> = endpoint.state().issued.iter().map(|(_, token)| format!("Bearer {token}")).collect();
    let records = shop.expect(&receiver, 20);
    assert!(
        issued.len() <= 2
            && records.iter().all(|record| issued.iter().any(|token| record.header("authorization") == Some(token)))
    );

    for key in ["token_url", "ca_file", "client_id", "client_secret"] {
        shop.rig.configure(|config| config.unset(SECTION, key));
    }
    let file = shop.rig.walpost.folder().join("token");
    fs::write(&file, "org!first\n").unwrap();
    shop.set(SECTION, "token_command", &format!("'cat {}'", file.display()));
    let _relay = shop.rig.start();
    shop.write(1, "1");
    assert_eq!(shop.expect(&receiver, 21)[0].header("authorization"), Some("Bearer org!first"));
    fs::write(&file, "second\n").unwrap();
    receiver.fail_keys(&[("1", Reply::Status(401))]);
    shop.write(1, "1");
    let mut total = 21;
    eventually("the new token", || {
        shop.write(1, "2");
        total += 1;
        shop.expect(&receiver, total)[0].header("authorization") == Some("Bearer second")
    });
}

#[test]
#[ignore = "slow: waits for several takeover checks"]
fn standby_keeps_its_webhook_token() {
    let (mut shop, _receiver, certificates) = open();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let _active = shop.rig.start_streaming();
    set_url(&mut shop, "http", listener.local_addr().unwrap().port());
    let endpoint = TokenEndpoint::start(&certificates, USER, PASSWORD, Duration::from_hours(1)).unwrap();
    shop.set(SECTION, "token_url", &format!("'{}'", endpoint.url()));
    shop.set(SECTION, "ca_file", &format!("{:?}", certificates.authority));
    shop.set(SECTION, "client_id", &format!("'{USER}'"));
    shop.set(SECTION, "client_secret", &format!("'{PASSWORD}'"));
    shop.set("http", "stalled_after_ms", "1000");
    let _standby = shop.rig.start();
    let mut probes = Vec::new();
    eventually("takeover checks", || {
        probes.extend(listener.accept().ok());
        probes.len() >= 5
    });
    let issued = endpoint.state().issued.len();
    // The sink and the first check may both ask before either has a token.
    assert!((1..=2).contains(&issued), "{issued} tokens");
}

#[test]
fn first_token_is_replaced_once_before_a_401_ends_the_relay() {
    let (mut shop, ..) = open();
    let first = OnceLock::new();
    let receiver = HttpServer::start(move |request| {
        let token = &request.headers()["authorization"];
        Reply::Status(if token == first.get_or_init(|| token.clone()) || token == "Bearer wrong" { 401 } else { 204 })
    });
    let receiver = receiver.unwrap();
    set_url(&mut shop, "http", receiver.port());
    shop.set(SECTION, "token_command", "'date +%s%N'");
    shop.write(1, "1");
    shop.catch_up().assert_success();
    shop.set(SECTION, "token_command", "'echo wrong'");
    shop.write(1, "1");
    shop.catch_up().assert_said(6, &["[destination_denied] … 401"]);
}

#[test]
#[ignore = "slow: installs nginx"]
fn routine_end_of_a_connection_is_no_failure() {
    for (mode, http2) in [("wal", "true"), ("poll", "true"), ("wal", "false")] {
        let receiver = Webhook::start().unwrap();
        let server = format!(
            "listen 127.0.0.1:PORT; http2 on; keepalive_requests 100; location / {{ proxy_pass http://127.0.0.1:{}; }}",
            receiver.port()
        );
        let nginx = Front::nginx(&server).unwrap();
        let mut shop = Shop::open(mode, &receiver, nginx.port());
        shop.set(SECTION, "http2", http2);
        shop.write(2000, "n % 200");
        let relay = shop.rig.start();
        assert_eq!(shop.expect(&receiver, 2000).len(), 2000);
        let log = relay.stop(LIMIT).unwrap().log;
        assert!(!log.contains("destination_failed"), "{log}");
    }
}
