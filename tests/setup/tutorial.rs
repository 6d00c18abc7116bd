//! Runs the commands of the tutorial, and of each guide's section "Try it", and compares their output with the page.

use std::fs;
use std::net::TcpListener;

use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::Postgres;

use crate::support::manual::{documents, read};
use crate::support::shell::{Shell, section};

const TUTORIAL: &str = "docs/tutorial.md";

/// Follows a page on a new server, and returns the shell with the files that it has written.
#[track_caller]
fn follow(page: &str) -> Shell {
    let postgres = Postgres::builder().setting("track_commit_timestamp", "on").start().unwrap();
    let http = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut shell = Shell::new();
    shell.before(&format!("PATH='{}':$PATH", postgres.programs().display()));
    shell.before(&format!("export WALPOST_HTTP__LISTEN={http}"));
    shell.follow(&page.replace("localhost:5432", &format!("127.0.0.1:{}", postgres.endpoint().port())));
    shell
}

#[test]
fn tutorial_delivers_its_events_and_warns_only_of_what_it_breaks() {
    let shell = follow(&read(TUTORIAL));
    let log = fs::read_to_string(shell.directory().join("walpost.log")).unwrap();
    // The test's server is not durable.
    let is_unexpected = |line: &str| line.contains(" WARN walpost") && !line.says("[fsync_off]");
    assert!(log.says("[drained]") && !log.lines().any(is_unexpected), "{log}");

    let broken = fs::read_to_string(shell.directory().join("broken.log")).unwrap();
    for code in ["[row_dead_lettered]", "[dlq_entry_sent]", "[slot_missing]", "[fill_started]"] {
        assert!(broken.says(code), "{code} is not in:\n{broken}");
    }
}

#[test]
fn guides_show_the_real_output_of_their_commands() {
    let tutorial = read(TUTORIAL);
    let (first_steps, _) = tutorial.split_once("\n## 4.").unwrap();
    let mut guides = documents();
    guides.retain(|(_, page)| page.contains("\n## Try it\n"));
    assert!(guides.len() >= 5, "only {} guides", guides.len());
    for (_, page) in guides {
        follow(&format!("{first_steps}\n{}", section(&page, "Try it")));
    }
}
