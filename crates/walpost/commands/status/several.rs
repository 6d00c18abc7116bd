//! `walpost status` for all relays of a directory or a database, with one line for each.
//!
//! Each relay gets a process of its own, because the hints of a process name one file or one relay.

mod process;
mod row;

use std::env;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use process::Answer;
pub(super) use row::Summary;
use row::{Row, Table};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;

use super::StatusFormat;
use crate::commands::Outcome;
use crate::commands::dlq::printable_line;
use crate::exit::{CommandError, Exit};
use crate::hint::quoted;
use crate::{input, output};

/// The variable that passes `--url` on. Other users can see the arguments of a process.
pub(crate) const URL_VARIABLE: &str = "WALPOST_STATUS_URL";

/// How many relays are queried at once. Each takes a few connections.
const CONCURRENCY: usize = 8;

/// A relay that has not answered after this long delays neither the next query nor the lines of the others.
const PATIENCE: Duration = Duration::from_secs(2);

/// One of the relays to report on.
#[derive(Debug, Clone)]
pub(crate) enum Member {
    File(PathBuf),
    /// `choice` is its value of `--relay`, and `shown_url` has no password.
    Stored {
        name: String,
        choice: String,
        url: String,
        shown_url: String,
    },
}

impl Member {
    /// Returns one for each `*.toml` in a directory, apart from the hidden files that editors leave.
    pub(crate) fn in_directory(directory: &Path) -> Result<Vec<Self>, CommandError> {
        let shown = input::shown(directory);
        let refusal = |what: String| Problem::new(codes::CONFIG_UNREADABLE, what);
        let unreadable = |cause: io::Error| {
            let problem = refusal(format!("cannot read the directory \"{shown}\"")).caused_by(&cause);
            CommandError::new(Exit::Configuration, problem)
        };
        let mut paths = Vec::new();
        for entry in directory.read_dir().map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
            if entry.path().extension().is_some_and(|extension| extension == "toml") && !is_hidden {
                paths.push(entry.path());
            }
        }
        if paths.is_empty() {
            let problem = refusal(format!("the directory \"{shown}\" has no file that ends in .toml"));
            return Err(CommandError::new(Exit::Configuration, problem.hint("name that of the relays' files")));
        }
        paths.sort();
        Ok(paths.into_iter().map(Self::File).collect())
    }

    /// Returns its value of `--relay`, if it has no file.
    pub(crate) fn choice(&self) -> Option<&str> {
        match self {
            Self::File(_) => None,
            Self::Stored { choice, .. } => Some(choice),
        }
    }

    /// Several files can have the same `name`, so a file goes by its own.
    fn label(&self) -> String {
        match self {
            Self::File(path) => path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
            Self::Stored { name, .. } => name.clone(),
        }
    }

    fn command(&self, format: StatusFormat) -> io::Result<std::process::Command> {
        let mut command = std::process::Command::new(env::current_exe()?);
        command.args(["status", if format == StatusFormat::Json { "--json" } else { "--summary" }]);
        match self {
            Self::File(path) => command.arg(OsString::from_iter(["--config=".as_ref(), path.as_os_str()])),
            Self::Stored { choice, url, .. } => command.arg(format!("--stored-relay={choice}")).env(URL_VARIABLE, url),
        };
        Ok(command)
    }

    /// Returns the command that reports on this relay alone.
    fn own_status(&self) -> String {
        match self {
            Self::File(path) => format!("walpost status -c {}", quoted(&path.to_string_lossy())),
            Self::Stored { choice, shown_url, .. } => {
                format!("walpost status --url {} --relay {}", quoted(shown_url), quoted(choice))
            }
        }
    }
}

/// Prints a line for each relay. Returns [`Exit::Unwell`] unless all are healthy.
pub(crate) async fn status(members: Vec<Member>, format: StatusFormat) -> Outcome {
    let places = Semaphore::new(CONCURRENCY);
    let ask = async |index: usize| (index, ask(&members[index], format, &places).await);
    let mut pending = FuturesUnordered::from_iter((0..members.len()).map(ask));
    let mut table = Table::new(members.iter().map(Member::label));
    let mut first_unhealthy = None;
    // The answers that arrive together are printed in the order of the relays.
    while let Some(first) = pending.next().await {
        let mut answers = vec![first];
        let deadline = Instant::now() + PATIENCE;
        while let Ok(Some(next)) = timeout_at(deadline, pending.next()).await {
            answers.push(next);
        }
        answers.sort_by_key(|(index, _)| *index);
        let unhealthy = answers.iter().find(|(_, answer)| !answer.is_healthy);
        first_unhealthy = first_unhealthy.or(unhealthy.map(|(index, _)| &members[*index]));
        let answers = answers.into_iter().map(|(index, answer)| (&members[index], answer));
        if format == StatusFormat::Json {
            for (member, answer) in answers {
                say!("{}", json_report(member, answer));
            }
        } else {
            table.print(&Vec::from_iter(answers.map(|(member, answer)| Row::new(member.label(), answer))));
        }
    }
    let Some(member) = first_unhealthy else { return Ok(Exit::Success) };
    if format != StatusFormat::Json {
        output::report(printable_line(&Hint::new("for the causes and hints, run: ").shell(member.own_status())));
    }
    Ok(Exit::Unwell)
}

async fn ask(member: &Member, format: StatusFormat, places: &Semaphore) -> Answer {
    let place = places.acquire().await;
    let mut answer = pin!(process::run(member.command(format)));
    if let Ok(answer) = timeout(PATIENCE, &mut answer).await {
        return answer;
    }
    drop(place);
    answer.await
}

/// Returns the relay's own report, or one with the same fields that says why there is none.
fn json_report(member: &Member, answer: Answer) -> Value {
    let mut report = answer.report.unwrap_or_else(|error| {
        json!({"relay": member.label(), "healthy": false, "findings": [error], "notes": [], "warnings": [],
            "delivery": null, "paused": [], "endpoint": null})
    });
    if let (Member::File(path), Value::Object(fields)) = (member, &mut report) {
        fields.insert("file".to_owned(), path.to_string_lossy().into());
    }
    report
}
