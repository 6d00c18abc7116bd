//! Loads the configuration, runs a command, and reports its errors.

use std::io::{self, IsTerminal as _};
use std::path::Path;
use std::time::Duration;
use walpost_core::problem::lasting;
use walpost_core::problem::subject::Subject;

use walpost_core::problem::finding::Finding;
use walpost_core::severity::Severity;

use super::ConfigFile;
use crate::commands;
use crate::commands::Outcome;
use crate::config::{self, Error, Loaded, Process, Purpose, Settings};
use crate::exit::{CommandError, Exit};
use crate::operations::checking::trial;
use crate::output::{self, ProblemLines};
use crate::runtime::signals::within_deadline;
use crate::telemetry::{findings, lock_wait, log};

/// Runs a command, and prints its errors to standard error.
pub(super) fn finish(command: impl Future<Output = Outcome>) -> Exit {
    output::settled(block_on(command).unwrap_or_else(|error| {
        print_error(&error);
        error.exit
    }))
}

fn print_error(error: &CommandError) {
    for problem in &error.problems {
        output::error_problem(&ProblemLines::new("error", problem.clone()));
    }
}

/// Logs the error with which the process exits.
fn log_error(error: &CommandError) {
    for problem in &error.problems {
        let message = problem.without_code();
        tracing::error!(code = problem.code.name(), exit = error.exit.code(), "{message}");
    }
}

/// Loads the configuration and runs an interactive command that connects to the database.
pub(super) fn with_settings<F>(purpose: Purpose, config: &ConfigFile, command: impl FnOnce(Settings) -> F) -> Exit
where
    F: Future<Output = Outcome>,
{
    without_database(purpose, config, |settings| reporting_waits(settings, command))
}

/// Like [`with_settings`], for a command that neither routes nor archives rows.
pub(super) fn inspecting<F: Future<Output = Outcome>>(
    config: &ConfigFile,
    command: impl FnOnce(Settings) -> F,
) -> Exit {
    with_settings(Purpose::Inspection, config, command)
}

/// Runs a command, and prints each lock or transaction that it waits for.
pub(super) async fn reporting_waits<F: Future<Output = Outcome>>(
    settings: Settings,
    command: impl FnOnce(Settings) -> F,
) -> Outcome {
    let connection = settings.connection().clone();
    lock_wait::reporting(
        &connection,
        |wait| output::error_line(wait.problem().to_string()),
        Box::pin(command(settings)),
    )
    .await
}

/// Like [`with_settings`], for a command that must not connect to the database.
pub(super) fn without_database<F>(purpose: Purpose, config: &ConfigFile, command: impl FnOnce(Settings) -> F) -> Exit
where
    F: Future<Output = Outcome>,
{
    let Some(Loaded { settings, warnings }) = load(purpose, &config.path) else { return Exit::Configuration };
    // Only `check` reviews the file. But a variable without effect can make any command act on another database.
    for warning in warnings.iter().filter(|warning| purpose == Purpose::Relay || warning.is_about_ignored_variable()) {
        output::error_line(format!("warning: {}: {warning}", label(&config.path)));
    }
    finish(command(settings))
}

pub(super) fn with_options<O, F>(
    purpose: Purpose,
    (config, options): (ConfigFile, O),
    command: impl FnOnce(Settings, O) -> F,
) -> Exit
where
    F: Future<Output = Outcome>,
{
    with_settings(purpose, &config, |settings| command(settings, options))
}

/// Returns the configuration's name for messages: its path, or a fixed label if environment variables replace the file.
fn label(path: &Path) -> std::path::Display<'_> {
    let name = if config::is_replaced_by_variables(path, &Process) { Path::new(config::VARIABLES) } else { path };
    name.display()
}

/// Loads the configuration and runs a long-lived command, which reports everything through the log.
pub(super) fn with_log<F>(config: &ConfigFile, command: impl FnOnce(Settings) -> F) -> Exit
where
    F: Future<Output = Outcome>,
{
    let Some(Loaded { settings, warnings }) = load(Purpose::Relay, &config.path) else { return Exit::Configuration };
    if refuses_every_event(&settings, &config.path) {
        return Exit::Configuration;
    }
    log::start(settings.log());
    lasting::accept(settings.accepted_warnings());
    // A person at a terminal sees errors laid out as in other commands. Log collectors get one line per event.
    let is_interactive = settings.log().is_brief(io::stderr().is_terminal());
    findings::keep_conditions(warnings.iter().map(|warning| log_warning(&config.path, warning)).collect());
    block_on(command(settings)).unwrap_or_else(|error| {
        if is_interactive {
            print_error(&error);
        } else {
            log_error(&error);
        }
        error.exit
    })
}

/// Prints an error for each constant header that the destination refuses, and returns whether there is one. Other
/// commands accept such a file, so that an operator can see the dead letters that it has caused.
fn refuses_every_event(settings: &Settings, path: &Path) -> bool {
    let errors = trial::constant_headers(settings);
    for error in &errors {
        output::error_line(format!("error: {}: {error}", label(path)));
    }
    !errors.is_empty()
}

/// Logs a warning about the configuration, and returns the note that the relay shows for it.
fn log_warning(path: &Path, warning: &config::finding::KeyFinding) -> Finding {
    let problem = &warning.problem;
    let location = warning.location();
    tracing::warn!(code = problem.code.name(), config = %label(path), "{location}{}", problem.without_code());
    Finding::of(Severity::Note, Subject::other(&warning.key), problem)
}

/// How long the process waits for blocking tasks before it exits.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a command on a new runtime, then waits briefly for Kafka clients to close.
///
/// Threads that are still blocked after that, such as one writing to a pipe that nobody reads, are abandoned.
/// [`Exit::end`] does not disturb them.
fn block_on(command: impl Future<Output = Outcome>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|cause| commands::system_error(&cause))?;
    let outcome = runtime.block_on(command);
    runtime.shutdown_timeout(within_deadline(SHUTDOWN_TIMEOUT));
    outcome
}

/// Loads the configuration, or prints its errors.
pub(super) fn load(purpose: Purpose, path: &Path) -> Option<Loaded> {
    crate::hint::set_config_file(path);
    reported(config::load(purpose, path, &Process))
}

/// `walpost config show`
pub(super) fn show_config(path: &Path) -> Exit {
    crate::hint::set_config_file(path);
    reported(config::show::render(path, &Process)).map_or(Exit::Configuration, |text| print(&text))
}

/// Prints why the configuration could not be loaded.
fn reported<T>(loaded: Result<T, Error>) -> Option<T> {
    match loaded {
        Ok(loaded) => Some(loaded),
        Err(Error::Unreadable(problem)) => {
            output::error_problem(&ProblemLines::new("error", *problem));
            None
        }
        Err(invalid) => {
            output::error_line(invalid.to_string());
            None
        }
    }
}

pub(super) fn check_config(path: &Path, without_secrets: bool) -> Exit {
    if without_secrets && let Err(Error::Invalid { path, mut errors }) = config::load(Purpose::Relay, path, &Process) {
        for secret in errors.clone().iter().filter(|error| error.is_missing_secret()) {
            errors.retain(|error| error.key != secret.key);
            output::error_line(format!(
                "note: {} was not checked, because its variable or file is missing",
                secret.key
            ));
        }
        if errors.is_empty() {
            return print(&format!("{}: valid apart from those keys\n", path.display()));
        }
        output::error_line(Error::Invalid { path, errors }.to_string());
        return Exit::Configuration;
    }
    let Some(Loaded { settings, warnings }) = load(Purpose::Relay, path) else { return Exit::Configuration };
    for warning in warnings {
        output::error_line(format!("warning: {}: {warning}", label(path)));
    }
    if refuses_every_event(&settings, path) {
        return Exit::Configuration;
    }
    let (tables, sink) = (settings.outbox_names(), settings.sink_place());
    print(&format!("{}: valid; relay {:?} publishes {tables} to {sink}\n", label(path), settings.name()))
}

pub(super) fn print(text: &str) -> Exit {
    write_out(text.as_bytes())
}

pub(super) fn write_out(bytes: &[u8]) -> Exit {
    output::bytes(bytes);
    output::settled(Exit::Success)
}
