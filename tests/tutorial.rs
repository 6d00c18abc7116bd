//! Runs the commands of `docs/tutorial.md` against real servers.

use std::fs;
use std::net::TcpListener;

use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Postgres, shared_kafka};

use crate::documentation::{blocks, read};
use crate::shell::Shell;

#[test]
fn tutorial_delivers_its_event_without_warnings() {
    let postgres = Postgres::start().unwrap();
    let page = read("docs/tutorial.md")
        .replace("localhost:5432", &format!("127.0.0.1:{}", postgres.endpoint().port()))
        .replace("localhost:9092", shared_kafka().bootstrap())
        .replace("outbox.event.Order", &format!("tutorial-{}", std::process::id()));
    let mut shell = Shell::new();
    shell.before(&format!("PATH='{}':$PATH", postgres.programs().display()));
    shell.add_kafka_scripts();
    let http = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let config = format!("{}\n[http]\nlisten = \"{http}\"\n", blocks(&page, "toml")[0]);
    fs::write(shell.directory().join("walpost.toml"), config).unwrap();

    // The relay must exit with code 0 after the tutorial's `kill`.
    let log = shell.follow(&format!("{page}```console\n$ wait $!\n```")).log;

    // The test servers are not durable, which is worth a warning.
    let durability = ["[fsync_off]", "[topic_single_replica]", "[topic_min_insync_one]"];
    let is_unexpected = |line: &str| line.contains(" WARN walpost") && !durability.iter().any(|code| line.says(code));
    assert!(!log.lines().any(is_unexpected), "{log}");
}
