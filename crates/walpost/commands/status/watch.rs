//! `walpost status --watch`: shows the data of the relay's status page in a terminal.

mod frame;

use std::io::{self, IsTerminal as _, Write as _};
use std::net::SocketAddr;
use std::time::Duration;

use console::Term;
use hyper::StatusCode;
use tokio::signal::unix::{SignalKind, signal};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;

use crate::commands::{Outcome, system_error};
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::monitoring::endpoint::{self, FetchError};
use crate::output::{self, Line, ProblemLines};
use crate::report::COLUMN;
use crate::telemetry::page::DATA_PATH;
use crate::telemetry::page::report::{Level, Report};

const INTERVAL: Duration = Duration::from_secs(2);

/// Moves the cursor to the top and erases the screen. No terminal mode changes, so there is nothing to restore.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

const CUT_OFF: &str = "(for the rest, enlarge the terminal)";

/// Prints the relay's status repeatedly, until SIGINT arrives or the output is closed.
pub(crate) async fn watch(settings: Settings) -> Outcome {
    let Some(address) = settings.http().listen().and_then(endpoint::reachable) else {
        let problem = Problem::new(codes::HTTP_ADDRESS_UNKNOWN, "cannot watch the relay")
            .cause("http.listen is off or uses port 0")
            .hint("set it to a fixed address, such as \"127.0.0.1:9464\"");
        return Err(CommandError::new(Exit::Configuration, problem));
    };
    let mut interrupt = signal(SignalKind::interrupt()).map_err(|error| system_error(&error))?;
    tokio::select! {
        _ = interrupt.recv() => Ok(Exit::Success),
        outcome = refresh(&settings, address) => outcome,
    }
}

async fn refresh(settings: &Settings, address: SocketAddr) -> Outcome {
    let (before, after) = if io::stdout().is_terminal() { (CLEAR_SCREEN, "") } else { ("", "\n") };
    loop {
        let mut text = output::laid_out_lines(&read_frame(settings, address).await?, &Term::stdout());
        if let Some((rows, columns)) = Term::stdout().size_checked() {
            text = top_of(&text, rows.into(), columns.into());
        }
        if let Err(error) = io::stdout().write_all(format!("{before}{text}\n{after}").as_bytes()) {
            output::keep(Err(error));
            return Ok(Exit::Success);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Keeps the first lines of a frame, which are the most urgent, so that it does not scroll.
fn top_of(frame: &str, rows: usize, columns: usize) -> String {
    // A command is not wrapped, so the terminal gives it several rows. The cursor takes the last row.
    let height = |line: &str| console::measure_text_width(line).div_ceil(columns.max(1)).max(1);
    if frame.lines().map(height).sum::<usize>() < rows {
        return frame.to_owned();
    }
    let mut kept = Vec::new();
    let mut used = height(CUT_OFF);
    for line in frame.lines() {
        used += height(line);
        if used >= rows {
            break;
        }
        kept.push(line);
    }
    kept.push(CUT_OFF);
    kept.join("\n")
}

async fn read_frame(settings: &Settings, address: SocketAddr) -> Result<ProblemLines, CommandError> {
    let unavailable = |reason: &str| {
        let what = format!("the relay does not respond at {address} ({reason})");
        let problem = Problem::new(codes::RELAY_UNRESPONSIVE, what).hint("retrying");
        let lines = [
            Line::new("status", "unknown"),
            Line::new("problem", problem.to_line()),
            Line::new("hint", Hint::new("to check the database, run: ").walpost("status")),
        ];
        ProblemLines::of_lines(COLUMN, &lines)
    };
    let response = match endpoint::fetch(address, DATA_PATH, settings.http().token()).await {
        Ok(response) => response,
        Err(FetchError::Unreachable(reason)) => return Ok(unavailable(&reason)),
        Err(FetchError::Unresponsive) => return Ok(unavailable("the request timed out")),
    };
    if response.status == StatusCode::UNAUTHORIZED {
        return Err(CommandError::new(Exit::Configuration, endpoint::token_rejected(address)));
    }
    Ok(match serde_json::from_slice::<Report>(&response.body.unwrap_or_default()) {
        Ok(report) if report.details.as_ref().is_none_or(|details| details.relay == settings.name()) => {
            ProblemLines::of_lines(COLUMN, &frame::lines(&report))
                .healthy_if(matches!(report.level, Level::Ok | Level::Warning))
        }
        Ok(_) => unavailable("the address belongs to another relay"),
        Err(_) => unavailable("the address belongs to another program or walpost version"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tall_frame_keeps_its_first_lines() {
        let frame = Vec::from_iter((0..30).map(|line| format!("{line:<100}"))).join("\n");
        let top = top_of(&frame, 24, 80);
        assert!(top.starts_with("0 ") && top.ends_with(CUT_OFF));
        assert_eq!(top.lines().count(), 12);
        assert_eq!(top_of(&frame, 31, 100), frame);
    }
}
