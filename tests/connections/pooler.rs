//! WAL mode cannot work through a connection pooler, and poll mode sends it one transaction at a time.

use std::io::{self, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use walpost_testkit::relay::{Says as _, toml_string};
use walpost_testkit::servers::{PgBouncer, Postgres, postgres_of, shared_kafka, shared_postgres};

use super::front::{read_sized, read_tagged};
use crate::support::events::{call, events_rig, generate_config, insert, stop};
use crate::support::polling::Polling;
use crate::support::rig::Rig;

#[test]
fn wal_mode_names_a_pooler() {
    let pooler = PgBouncer::start(shared_postgres()).unwrap();
    let mut rig = Rig::empty("pooled");
    let url = toml_string(&pooler.url(rig.database.name()));
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]).set("source", "url", &url));
    rig.call(&["init", "--with-outbox"]).assert_said(4, &["pooler"]);
}

/// Forwards requests, and counts those that the server answers with `ReadyForQuery`.
fn forward_requests(client: &mut TcpStream, server: &mut TcpStream, unanswered: &AtomicUsize) -> io::Result<()> {
    let mut startup = read_sized(client)?;
    // Like Supavisor, hide the client's application_name.
    let key = b"application_name\0";
    if let Some(start) = startup.windows(key.len()).position(|window| window == key) {
        startup[start + key.len()] = b'_';
    }
    server.write_all(&startup)?;
    loop {
        let request = read_tagged(client)?;
        if matches!(request[0], b'Q' | b'S') {
            unanswered.fetch_add(1, Ordering::SeqCst);
        }
        server.write_all(&request)?;
    }
}

/// Forwards responses, and counts the transactions that end while a later request is under way.
fn forward_responses(
    server: &mut TcpStream,
    client: &mut TcpStream,
    unanswered: &AtomicUsize,
    overlaps: &AtomicUsize,
) -> io::Result<()> {
    loop {
        let mut response = read_tagged(server)?;
        match response[0] {
            // A pooler invents the process ID.
            b'K' => response[5..9].fill(0),
            b'Z' if unanswered.fetch_sub(1, Ordering::SeqCst) > 1 && response[5] == b'I' => {
                overlaps.fetch_add(1, Ordering::SeqCst);
            }
            _ => {}
        }
        client.write_all(&response)?;
    }
}

/// Starts a proxy that looks like a pooler. Returns its port, and how often Supavisor could have lost a response.
fn watching_pooler(upstream: u16) -> (u16, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let overlaps = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&overlaps);
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(("127.0.0.1", upstream)).unwrap();
            let overlaps = Arc::clone(&counted);
            thread::spawn(move || serve(&client, &server, &overlaps));
        }
    });
    (port, overlaps)
}

fn serve(client: &TcpStream, server: &TcpStream, overlaps: &AtomicUsize) {
    let clone = |socket: &TcpStream| {
        socket.set_nodelay(true).unwrap();
        socket.try_clone().unwrap()
    };
    // The login ends with `ReadyForQuery` too.
    let unanswered = AtomicUsize::new(1);
    thread::scope(|scope| {
        scope.spawn(|| {
            let _ = forward_requests(&mut clone(client), &mut clone(server), &unanswered);
            let _ = server.shutdown(Shutdown::Both);
        });
        let _ = forward_responses(&mut clone(server), &mut clone(client), &unanswered, overlaps);
        let _ = client.shutdown(Shutdown::Both);
    });
}

#[test]
fn poll_mode_sends_a_pooler_one_transaction_at_a_time() {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "one_at_a_time", &[]);
    let (port, overlaps) = watching_pooler(rig.database.endpoint().port());
    let url = format!("postgres://postgres@127.0.0.1:{port}/{}?sslmode=disable", rig.database.name());
    rig.set("source", "url", &toml_string(&url));
    let succeed = |line: &str| {
        call(&rig, line).assert_success();
        assert_eq!(overlaps.load(Ordering::SeqCst), 0, "{line}");
    };
    succeed("init --with-outbox");
    // `init` builds the index again, which it cannot do in a transaction.
    rig.sql("DROP INDEX outbox_walpost_ready");
    succeed("init");
    rig.write(1, 500, 20);
    succeed("check");
    succeed("run --drain");
    let relay = rig.start_polling();
    rig.write(501, 1000, 20);
    for line in ["wait", "status", "dlq list", "reconcile --since 1h", "prune --older-than published --yes"] {
        succeed(line);
    }
    stop(relay);
    assert_eq!(overlaps.load(Ordering::SeqCst), 0);
    assert_eq!(rig.assert_in_order(1..=1000), 0);
}

#[test]
fn proxy_that_passes_the_startup_options_is_not_refused() {
    let (mut rig, _) = events_rig("passing_proxy");
    let (port, _) = watching_pooler(rig.database.endpoint().port());
    let url = format!("postgres://postgres@127.0.0.1:{port}/{}?sslmode=disable", rig.database.name());
    rig.configure(|config| config.set("source", "url", &toml_string(&url)));
    rig.init();
    insert(&rig, "key", 3, "0");
    for line in ["run --drain", "wait", "replay --since 1h --yes", "prune --older-than published --yes"] {
        call(&rig, line).assert_success();
    }
    assert_eq!(rig.value("SELECT count(*) FROM events"), "0");
    let (file, log) = generate_config(&url);
    assert!(!file.contains(r#"mode = "poll""#), "{log}");
}

#[test]
fn config_new_chooses_poll_mode_behind_a_pooler() {
    let rig = Rig::empty("pooled_config");
    let refusing = PgBouncer::start(shared_postgres()).unwrap();
    let ignoring = PgBouncer::start_ignoring_options(shared_postgres(), 2).unwrap();
    for pooler in [refusing, ignoring] {
        let (file, log) = generate_config(&pooler.url(rig.database.name()));
        assert!(file.contains(r#"mode = "poll""#), "{file}");
        assert!(log.says("[poll_mode_chosen] … connection pooler"), "{log}");
    }
}

#[test]
#[ignore = "slow: starts its own server"]
fn login_trigger_does_not_make_a_direct_connection_look_pooled() {
    // Login triggers came with PostgreSQL 17.
    let postgres = Postgres::builder().programs(&postgres_of(18).unwrap()).start().unwrap();
    let mut rig = Rig::empty_on(postgres.endpoint(), shared_kafka(), "login_trigger");
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]));
    rig.sql(
        "CREATE FUNCTION on_login() RETURNS event_trigger LANGUAGE plpgsql
             AS 'BEGIN SET search_path = app, public; END';
         CREATE EVENT TRIGGER on_login ON login EXECUTE FUNCTION on_login()",
    );
    for line in ["init --with-outbox", "run --drain", "prune --older-than published --yes", "check"] {
        call(&rig, line).assert_success();
    }
}
