//! The binary behind `cargo xtask bench`. It is separate so that xtask need not link the PostgreSQL and Kafka clients.

use std::process::ExitCode;

use walpost_bench::Options;

fn main() -> ExitCode {
    let options = Options::from_arguments(std::env::args_os().skip(1)).unwrap_or_else(|error| error.exit());
    match walpost_bench::run(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}
