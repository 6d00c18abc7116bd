//! The systemd unit and its example configuration in `deploy/systemd`.

use std::fs;
use std::process::Command;

use walpost::exit::Exit;
use walpost_testkit::servers::{Need, Scratch, install};

use super::{output_of, setting};
use crate::support::manual::{assert_valid, read};
use crate::support::rig::{Rig, WALPOST};

const UNIT: &str = "deploy/systemd/walpost.service";
const TEMPLATE: &str = "deploy/systemd/walpost@.service";

/// The highest exposure that `systemd-analyze security` may report, on its scale from 0 to 100.
const MAX_EXPOSURE: u32 = 20;

#[test]
fn example_configuration_is_valid() {
    assert_valid(&read("deploy/systemd/walpost.toml"), "deploy/systemd/walpost.toml");
}

#[test]
fn unit_restarts_unless_an_operator_must_act() {
    let not_failures_of_run = [Exit::Success, Exit::Findings, Exit::Unwell, Exit::Paused];
    let temporary =
        [Exit::Unexpected, Exit::OutputClosed, Exit::ForcedStop, Exit::Unreachable, Exit::SlotBusy, Exit::InRecovery];
    let permanent = Exit::ALL.iter().filter(|exit| !not_failures_of_run.contains(exit) && !temporary.contains(exit));
    let codes: Vec<String> = permanent.map(|exit| exit.code().to_string()).collect();
    assert_eq!(setting(&read(UNIT), "RestartPreventExitStatus"), codes.join(" "));
    // SIGHUP gives exit code 0.
    assert_eq!(setting(&read(UNIT), "Restart"), "always");
}

#[test]
fn template_differs_from_the_unit_only_in_its_files() {
    let template = read(TEMPLATE);
    assert_eq!(setting(&template, "ExecStart"), "/usr/local/bin/walpost run -c /etc/walpost/relays/%i.toml");
    let service = |unit: &str| unit.split_once("Documentation=").unwrap().1.replace("relays/%i", "walpost");
    assert_eq!(service(&template), service(&read(UNIT)));
}

#[test]
fn log_lines_have_priorities_only_on_the_journal_stream() {
    // Without `walpost init`, the relay starts and then logs an error.
    let rig = Rig::with_tables("journal", &["public.outbox"]);
    let log_with = |stream: &str| {
        let script = format!(r#": >log; JOURNAL_STREAM=$(stat -c %d:%i {stream}) "$0" run 2>log; cat log"#);
        output_of(Command::new("sh").args(["-c", &script, &WALPOST]).current_dir(rig.walpost.folder()))
    };
    let journal = log_with("log");
    for (prefix, code) in [("<6>", "starting"), ("<3>", "not_initialized")] {
        assert!(journal.lines().any(|line| line.starts_with(prefix) && line.contains(code)), "{journal}");
    }
    let redirected = log_with("walpost.toml");
    assert!(redirected.contains("starting") && !redirected.contains("<6>"), "{redirected}");
}

#[test]
#[ignore = "slow: installs systemd-analyze"]
fn systemd_accepts_the_unit_and_rates_it_as_hardened() {
    install(&[Need::SystemdAnalyze]).unwrap();
    let directory = Scratch::new("unit").unwrap();
    for (source, name) in [(UNIT, "walpost.service"), (TEMPLATE, "walpost@orders.service")] {
        let unit = directory.path().join(name);
        // `verify` checks that the program exists.
        fs::write(&unit, read(source).replace("/usr/local/bin/walpost", &WALPOST)).unwrap();
        // Without `--recursive-errors`, an unknown key does not fail the check.
        output_of(Command::new("systemd-analyze").args(["verify", "--man=no", "--recursive-errors=no"]).arg(&unit));
        let threshold = format!("--threshold={MAX_EXPOSURE}");
        output_of(Command::new("systemd-analyze").args(["security", "--offline=true", &threshold]).arg(&unit));
    }
}
