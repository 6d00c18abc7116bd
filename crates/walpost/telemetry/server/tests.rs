//! Tests of the HTTP server with well-behaved and misbehaving clients.

use std::io::{Read, Write};
use std::time::Instant;

use walpost_postgres::own_records::pause::{Pause, Pauses};
use walpost_postgres::{ConnectionSettings, Endpoint, SlotName};
use walpost_testkit::exposition::Page;
use walpost_testkit::relay::{Says, ask, ask_with};
use walpost_testkit::servers::wait_until;

use super::*;
use crate::telemetry::clock::Clock;
use crate::telemetry::health::Limits;
use crate::telemetry::status::{DlqSnapshot, Phase};

/// Twice the heartbeat interval of the event loop.
const STUCK_AFTER: Duration = Duration::from_secs(2);

const TOKEN: &str = "0123456789abcdef";

fn about() -> About {
    let limits = Limits { stuck_after: STUCK_AFTER, stalled_after: STUCK_AFTER, silence_timeout: STUCK_AFTER };
    About { relay: "orders".into(), slot: "orders_slot".into(), database: "orders_db".into(), limits }
}

/// Starts a server for `status`, with a probe whose database never responds.
fn start_server(status: &SharedStatus) -> SocketAddr {
    let listener = bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr().unwrap();
    let database = Box::leak(Box::new(TcpListener::bind("127.0.0.1:0").unwrap()));
    let silent = ConnectionSettings::new(Endpoint::new("127.0.0.1", database.local_addr().unwrap().port()), "u", "d");
    let probe = Probe::new(silent, SlotName::new("walpost").unwrap());
    spawn(listener, status.clone(), about(), Some(probe), Options::default()).unwrap();
    address
}

/// Starts a server for a relay whose every name and message contains `orders`.
fn start_failing_server(options: Options) -> SocketAddr {
    let status = SharedStatus::new(Clock::start());
    status.lock().phase =
        Phase::Reconnecting(Problem::new(codes::LOGIN_FAILED, "orders.internal rejects the password"));
    status.lock().dlq = Some(DlqSnapshot { open: 3, parked_keys: 1 });
    let listener = bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr().unwrap();
    spawn(listener, status, about(), None, options).unwrap();
    address
}

#[test]
fn token_protects_data_and_reduces_probes_to_codes() {
    let address = start_failing_server(Options { token: HttpToken::new(TOKEN).ok(), ..Options::default() });
    let get = |path, token: &str| {
        ask_with(address, "GET", path, &["Host: localhost", &format!("Authorization: Bearer {token}")]).unwrap()
    };
    for (path, without, with) in [("/metrics", 401, 200), ("/status.json", 401, 200), ("/readyz", 503, 503)] {
        for answer in [ask(address, "GET", path).unwrap(), get(path, "0123456789abcdeX")] {
            assert!(answer.status == without && !answer.body.contains("orders"), "{path}: {answer:?}");
            assert_eq!(answer.head.contains("www-authenticate: bearer"), without == 401, "{path}");
        }
        let answer = get(path, TOKEN);
        assert!(answer.status == with && answer.body.contains("orders"), "{path}: {answer:?}");
    }
    assert!(get("/readyz", "").body.contains(r#""[reconnecting]""#));
    assert_eq!(get("/", "").status, 200);
    // This status has no heartbeat, so the relay soon counts as stuck.
    wait_until("liveness to fail", 30 * STUCK_AFTER, || get("/livez", "").status == 503).unwrap();
    assert_eq!(get("/livez", "").body, "[process_stuck]\n");
}

#[test]
fn other_host_gets_counts_and_codes_but_the_same_metrics_and_probes() {
    let address = start_failing_server(Options::default());
    let get = |path| ask_with(address, "GET", path, &["Host: relay.test"]).unwrap().body;
    let data = get("/status.json");
    assert!(!data.contains("orders") && data.contains(r#"["reconnecting","login_failed"]"#), "{data}");
    assert!(data.contains(r#""open":3"#), "{data}");
    assert!(get("/readyz").contains("orders.internal") && get("/metrics").contains("orders_db"));
    assert!(ask(address, "GET", "/status.json").unwrap().body.contains("orders.internal"));
}

#[test]
fn other_host_learns_of_a_pause_but_not_who_has_made_it_or_why() {
    let status = SharedStatus::new(Clock::start());
    let pause = Pause { by: "private@host".to_owned(), since: 0, note: Some("private note".to_owned()) };
    let topics = [("billing".to_owned(), pause.clone())].into();
    status.lock().pauses = Pauses { relay: Some(pause), topics, ..Pauses::default() };
    let address = start_server(&status);
    let get = |path| ask_with(address, "GET", path, &["Host: relay.test"]).unwrap().body;
    for path in ["/readyz", "/livez", "/status.json", "/metrics"] {
        assert!(!get(path).contains("private"), "{path}");
    }
    assert!(get("/readyz").contains("billing"));
    assert!(ask(address, "GET", "/readyz").unwrap().body.contains("private note"));
}

#[test]
fn serves_only_known_paths_and_methods() {
    let address = start_server(&SharedStatus::new(Clock::start()));
    let cases = [
        ("GET", "/metrics", 200, "text/plain; version=0.0.4"),
        ("GET", "/metrics?x=y", 200, "text/plain; version=0.0.4"),
        ("GET", "/livez", 200, "text/plain; charset=utf-8"),
        ("GET", "/readyz", 503, "application/json"),
        ("GET", "/", 200, "content-security-policy: default-src 'none'"),
        ("GET", "/status.json", 200, "application/json"),
        ("POST", "/status.json", 405, "allow: get, head"),
        ("GET", "/metrics/", 404, "text/plain; charset=utf-8"),
        ("POST", "/metrics", 405, "allow: get, head"),
    ];
    for (method, path, status, header) in cases {
        let answer = ask(address, method, path).unwrap();
        assert_eq!(answer.status, status, "{method} {path}");
        assert!(answer.head.contains(header) && !answer.body.is_empty(), "{method} {path}: {answer:?}");
    }
    let page = Page::parse(&ask(address, "GET", "/metrics").unwrap().body).unwrap();
    assert_eq!(page.value("walpost_ready", &[]), Some(0.0));
    let ready: serde_json::Value = serde_json::from_str(&ask(address, "GET", "/readyz").unwrap().body).unwrap();
    assert_eq!(
        (&ready["relay"], &ready["ready"], &ready["state"]),
        (&"orders".into(), &false.into(), &"starting".into())
    );
    assert_eq!((&ready["circuit_breaker"], &ready["warnings"]), (&json!("closed"), &json!([])));
}

#[test]
fn head_returns_length_without_body() {
    let address = start_server(&SharedStatus::new(Clock::start()));
    let answer = ask(address, "HEAD", "/livez").unwrap();
    assert_eq!((answer.status, answer.body.as_str()), (200, ""));
    assert!(answer.head.contains("content-length: 3"), "{answer:?}");
}

#[test]
fn blocked_event_loop_fails_liveness() {
    let status = SharedStatus::new(Clock::start());
    let address = start_server(&status);
    let livez = || ask(address, "GET", "/livez").unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let blocked = runtime.block_on(async {
        tokio::spawn(status.clone().beat());
        tokio::time::sleep(2 * STUCK_AFTER).await;
        assert_eq!(livez().status, 200, "the event loop is running");
        // From here on the thread is blocked, so the heartbeat task cannot run.
        let (since, mut answer) = (Instant::now(), livez());
        while answer.status == 200 && since.elapsed() < 10 * STUCK_AFTER {
            answer = livez();
        }
        answer
    });
    assert_eq!(blocked.status, 503);
    assert!(blocked.body.says("[process_stuck] … 2 s"), "{blocked:?}");
    assert!(ask(address, "GET", "/readyz").unwrap().body.contains("[process_stuck]"));
}

#[test]
fn idle_and_malformed_clients_do_not_block_others() {
    let address = start_server(&SharedStatus::new(Clock::start()));
    let silent: Vec<_> = (0..MAX_CONNECTIONS).map(|_| std::net::TcpStream::connect(address).unwrap()).collect();
    let since = Instant::now();
    // This connection waits in the backlog until the idle ones time out.
    let mut last = std::net::TcpStream::connect(address).unwrap();
    write!(last, "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    let mut answer = String::new();
    last.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200") && since.elapsed() < CONNECTION_TIMEOUT, "{answer}");
    drop(silent);
    let mut malformed = std::net::TcpStream::connect(address).unwrap();
    malformed.write_all(b"\x16\x03\x01 no http at all\r\n\r\n").unwrap();
    let mut answer = String::new();
    malformed.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
    assert_eq!(ask(address, "GET", "/metrics").unwrap().status, 200);
}

#[test]
fn bind_fails_if_address_is_in_use() {
    let taken = bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let error = bind(taken.local_addr().unwrap()).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
}
