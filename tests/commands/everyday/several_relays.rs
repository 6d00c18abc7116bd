//! One `status` shows all relays of a directory or a database.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use serde_json::Value;
use walpost_testkit::ordinary::{Mode, Ordinary, Role};
use walpost_testkit::relay::{Says as _, toml_string};

use super::call;
use crate::support::rig::{WALPOST, eventually};

/// Returns the exit code and the output of `walpost status`.
fn status(arguments: &[&str]) -> (i32, String) {
    let output = Command::new(&*WALPOST).arg("status").args(arguments).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[track_caller]
fn line_of<'a>(report: &'a str, relay: &str) -> &'a str {
    report.lines().find(|line| line.starts_with(&format!("{relay} "))).unwrap_or_else(|| panic!("{relay}: {report}"))
}

#[test]
fn directory_has_a_line_for_each_file_and_fails_if_any_is_unhealthy() {
    let shop = Ordinary::start(&*WALPOST, Mode::Wal).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    assert!(status(&["-c", path]).1.says("[config_unreadable] … no file that ends in .toml"));
    write("orders.toml", &shop.config().to_string());
    write(".#orders.toml", "an editor's lock");
    let (code, report) = status(&["-c", path]);
    assert!(code == 0 && line_of(&report, "orders").says("Kafka at … healthy"), "{report}");
    assert_eq!(report.lines().count(), 2, "{report}");

    // This server accepts the connection, and never answers.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://relay@{}/shop?connect_timeout=8", silent.local_addr().unwrap());
    write("away.toml", &shop.config().set("source", "url", &toml_string(&url)).to_string());
    write("broken.toml", "[[outbox]");
    let (code, report) = status(&["-c", path]);
    assert_eq!(code, 10, "{report}");
    assert!(line_of(&report, "broken").says("unhealthy … broken.toml"), "{report}");
    assert!(line_of(&report, "away").says("unhealthy … [database_unavailable]"), "{report}");
    let (_, later) = report.split_once(line_of(&report, "orders")).unwrap();
    assert!(later.contains("\naway ") && later.says("walpost status -c … .toml"), "{report}");

    drop(silent);
    let (code, lines) = status(&["-c", path, "--json"]);
    let reports = lines.lines().map(|line| line.parse::<Value>().unwrap());
    let mut verdicts = Vec::from_iter(reports.map(|report| (report["file"].to_string(), report["healthy"] == true)));
    verdicts.sort();
    assert_eq!(
        (code, Vec::from_iter(verdicts.iter().map(|(_, is_healthy)| *is_healthy))),
        (10, vec![false, false, true])
    );
    assert_eq!(status(&["-c", path, "--verbose"]).0, 2);
}

#[test]
fn database_has_a_line_for_each_relay_and_a_pause_names_the_others() {
    let mut shop = Ordinary::start(&*WALPOST, Mode::Wal).unwrap();
    let second =
        |config: walpost_testkit::relay::Config| config.set("", "name", "'audit'").set("source", "slot", "'audit'");
    shop.configure(|config| second(config).sink("null")).unwrap();
    call(&shop, "init").assert_success();
    let audit = shop.start_instance().unwrap();
    let url = shop.url(Role::Relay);
    eventually("both relays", || {
        let (code, report) = status(&["--url", &url]);
        code == 0 && report.lines().count() == 3
    });
    call(&shop, "pause").assert_said(0, &["other relays go on: … running"]);
    let (code, report) = status(&["--url", &url]);
    assert!(code == 0 && line_of(&report, "audit").says("paused"), "{report}");
    call(&shop, "resume").assert_success();

    drop(audit);
    eventually("the stopped relay", || status(&["--url", &url]).0 == 10);
    let (_, report) = status(&["--url", &url]);
    assert!(line_of(&report, "audit").says("unhealthy … [slot_inactive]"), "{report}");
    assert!(
        report.says("Kafka at … healthy") && report.says("--relay audit") && !report.contains(&Role::Relay.password()),
        "{report}"
    );

    call(&shop, "remove --yes").assert_success();
    let (code, report) = status(&["--url", &url]);
    assert!(code == 0 && report.says("status: … healthy"), "{report}");
}
