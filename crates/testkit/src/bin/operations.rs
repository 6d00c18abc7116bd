//! `operations WALPOST [OPTION…]`: the program behind `cargo xtask chaos --operations`.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use walpost_testkit::chaos::Error;
use walpost_testkit::chaos::operations::{Action, Options, Plan, Report, run};
use walpost_testkit::servers::shared_kafka;

const USAGE: &str = "usage: operations WALPOST [--minutes N] [--seed S] [--rounds N] [--jobs N] [--postgres MAJOR] \
                     [--routine] [--verbose] [--list]";
const DEFAULT_MINUTES: u64 = 3;

/// The parsed command line.
#[derive(Default)]
struct Args {
    program: PathBuf,
    minutes: Option<u64>,
    seed: Option<u64>,
    rounds: Option<usize>,
    jobs: Option<usize>,
    postgres: Option<u32>,
    is_routine: bool,
    is_list: bool,
    is_verbose: bool,
}

fn main() -> ExitCode {
    match parse(std::env::args().skip(1)).map_err(Error::Options).and_then(|args| run_command(&args)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("chaos: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the command and returns whether it passed.
fn run_command(args: &Args) -> Result<bool, Error> {
    // A round takes several seconds, so the seeds of one run never reach those of the next.
    let fresh_seed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() * 10;
    let seeds = (args.seed.unwrap_or(fresh_seed)..)
        .filter(|seed| !args.is_routine || Plan::of_seed(*seed).is_routine())
        .take(args.rounds.unwrap_or(usize::MAX));
    if args.is_list {
        if args.rounds.is_some() {
            seeds.for_each(|seed| print_line(&Plan::of_seed(seed).to_string()));
        } else {
            Action::ALL.iter().for_each(|action| print_line(&format!("{action:<20} {}", action.description())));
        }
        return Ok(true);
    }
    let limit = match args.minutes {
        None if args.rounds.is_some() => Duration::MAX,
        minutes => Duration::from_secs(60 * minutes.unwrap_or(DEFAULT_MINUTES)),
    };
    let options = Options {
        program: args.program.canonicalize().map_err(Error::io(format_args!("find {}", args.program.display())))?,
        postgres: args.postgres,
        kafka: shared_kafka().clone(),
        jobs: args.jobs.unwrap_or(1),
    };
    let summary = run(&options, seeds, limit, |report| print_report(report, args.is_verbose))?;
    print_line(&format!("\n{summary}"));
    Ok(summary.is_good())
}

fn print_report(report: &Report, is_verbose: bool) {
    if report.is_good() && !is_verbose {
        return print_line(&report.to_string());
    }
    let path = std::env::temp_dir().join(format!("walpost-operations-{}.log", report.seed()));
    print_line(&format!("{report:#}\n  {}", save_logs(&path, report)));
}

/// Saves the logs of a round, and returns a message that says where they are.
fn save_logs(path: &Path, report: &Report) -> String {
    match std::fs::write(path, format!("{report:#}\n\n{}", report.logs)) {
        Ok(()) => format!("The logs are in {}", path.display()),
        Err(error) => format!("Cannot save the logs to {}: {error}", path.display()),
    }
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Args, String> {
    let mut args = Args { program: words.next().ok_or(USAGE)?.into(), ..Args::default() };
    while let Some(word) = words.next() {
        match word.as_str() {
            "--minutes" => args.minutes = Some(number(&word, words.next())?),
            "--seed" => args.seed = Some(number(&word, words.next())?),
            "--rounds" => args.rounds = Some(number(&word, words.next())?),
            "--jobs" => args.jobs = Some(number(&word, words.next())?),
            "--postgres" => args.postgres = Some(number(&word, words.next())?),
            "--routine" => args.is_routine = true,
            "--list" => args.is_list = true,
            "--verbose" => args.is_verbose = true,
            unknown => return Err(format!("{unknown} is not an option of --operations; {USAGE}")),
        }
    }
    Ok(args)
}

fn number<T: FromStr>(option: &str, value: Option<String>) -> Result<T, String> {
    let value = value.ok_or(format!("{option} needs a value"))?;
    value.parse().map_err(|_| format!("{option}: {value:?} is not a number"))
}

fn print_line(text: &str) {
    // Keep running if stdout is closed.
    let _ = writeln!(std::io::stdout(), "{text}");
}
