//! `handover WALPOST [--by-hand]`: the program behind `cargo xtask handover`. It is a separate binary so that xtask
//! does not depend on the Kafka and PostgreSQL clients.

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use walpost_testkit::handover::{Act, Case, End, Error, Layout, Stage, Way};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (walpost, ways) = match words.as_slice() {
        [walpost] => (walpost, &[Way::Checkpoint, Way::Offsets][..]),
        [walpost, "--by-hand"] => (walpost, &[Way::ByHand][..]),
        _ => {
            eprintln!("usage: handover WALPOST [--by-hand]");
            return ExitCode::FAILURE;
        }
    };
    match run(Path::new(walpost), ways) {
        Ok(acts) if acts.iter().all(Act::is_good) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("handover: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(walpost: &Path, ways: &[Way]) -> Result<Vec<Act>, Error> {
    print_line("Starting PostgreSQL and Kafka");
    let stage = Stage::set()?;
    let mut acts = Vec::new();
    for case in cases(ways) {
        let Case { layout, end, way } = case;
        print_line(&format!("==> {layout:?} outbox: Debezium will be {end:?}, and walpost resumes from {way:?}"));
        let act = stage.play(walpost, case, |event| print_line(&format!("    {event}")))?;
        print_line(&act.to_string());
        acts.push(act);
    }
    Ok(acts)
}

fn cases(ways: &[Way]) -> Vec<Case> {
    let mut cases = Vec::new();
    for &way in ways {
        cases.push(Case { layout: Layout::Plain, end: End::Stopped, way });
        cases.push(Case { layout: Layout::Plain, end: End::Killed, way });
        cases.push(Case { layout: Layout::Partitioned, end: End::Stopped, way });
        cases.push(Case { layout: Layout::SharedPublication, end: End::Stopped, way });
    }
    cases
}

fn print_line(text: &str) {
    // Keep running if stdout is closed.
    let _ = writeln!(std::io::stdout(), "{text}");
}
