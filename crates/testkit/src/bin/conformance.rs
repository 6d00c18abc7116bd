//! `conformance record CASES OUT`: the program behind `cargo xtask conformance`. It is a separate binary so that xtask
//! does not depend on the Kafka and PostgreSQL clients.

use std::fs;
use std::io::Write as _;
use std::process::ExitCode;

use walpost_testkit::conformance::{Case, Recorded, record};

const USAGE: &str = "usage: conformance record CASES.jsonl OUT.jsonl";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let outcome = match words.as_slice() {
        ["record", cases, out] => run(cases, out),
        _ => Err(USAGE.to_owned()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("conformance: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(input: &str, output: &str) -> Result<(), String> {
    let text = fs::read_to_string(input).map_err(|error| format!("cannot read {input}: {error}"))?;
    let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    let cases = lines
        .map(|(number, line)| Case::parse(line).map_err(|error| format!("line {} of {input}: {error}", number + 1)));
    let cases = cases.collect::<Result<Vec<Case>, String>>()?;
    let mut tally = Tally { lines: vec![None; cases.len()], ..Tally::default() };
    record(cases, |recorded| tally.add(recorded)).map_err(|error| error.to_string())?;
    let lines: Vec<String> = tally.lines.iter().flatten().map(|line| format!("{line}\n")).collect();
    fs::write(output, lines.concat()).map_err(|error| format!("cannot write {output}: {error}"))?;
    tally.summarize()
}

/// The results of the cases that have finished so far.
#[derive(Default)]
struct Tally {
    lines: Vec<Option<String>>,
    new: usize,
    same: usize,
    changed: Vec<String>,
    failed: Vec<String>,
}

impl Tally {
    fn add(&mut self, recorded: Recorded) {
        let Recorded { number, mut case, outcome } = recorded;
        let name = case.name().to_owned();
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(error) => {
                print_line(&format!("{name}: not recorded: {error}"));
                self.failed.push(name);
                return;
            }
        };
        let status = if case.part("debezium_records").is_none() {
            self.new += 1;
            "new"
        } else if outcome.is_in(&case) {
            self.same += 1;
            "unchanged"
        } else {
            self.changed.push(name.clone());
            if case.part("loose").is_some() { "changed (allowed for this case)" } else { "CHANGED" }
        };
        print_line(&format!("{name}: {status}"));
        outcome.put_into(&mut case);
        if let Some(line) = self.lines.get_mut(number) {
            *line = Some(case.to_line());
        }
    }

    fn summarize(&self) -> Result<(), String> {
        let Self { new, same, changed, failed, .. } = self;
        print_line(&format!("{new} new, {same} unchanged, {} changed: {}", changed.len(), changed.join(", ")));
        if failed.is_empty() { Ok(()) } else { Err(format!("not recorded: {}", failed.join(", "))) }
    }
}

fn print_line(text: &str) {
    // Keep recording if stdout is closed.
    let _ = writeln!(std::io::stdout(), "{text}");
}
