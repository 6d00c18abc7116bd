//! `walpost status --watch`: shows the data of the relay's status page in a terminal.

mod frame;

use std::io::{self, IsTerminal as _, Write as _};
use std::net::SocketAddr;
use std::time::Duration;

use console::Term;
use hyper::StatusCode;
use tokio::signal::unix::{SignalKind, signal};
use walpost_core::problem::hint::Hint;

use crate::commands::Outcome;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::monitoring::endpoint::{self, FetchError};
use crate::output::{self, Line, Problem};
use crate::report::COLUMN;
use crate::telemetry::page::DATA_PATH;
use crate::telemetry::page::report::Report;

const INTERVAL: Duration = Duration::from_secs(2);

/// Moves the cursor to the top and erases the screen. No terminal mode changes, so there is nothing to restore.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

/// Prints the relay's status repeatedly, until SIGINT arrives or the output is closed.
pub(crate) async fn watch(settings: Settings) -> Outcome {
    let Some(address) = settings.http().listen().and_then(endpoint::reachable) else {
        let message = "[http_address_unknown] cannot watch the relay: http.listen is off or uses port 0; set it to a \
                       fixed address, such as \"127.0.0.1:9464\"";
        return Err(CommandError::with_message(Exit::Configuration, message));
    };
    let mut interrupt =
        signal(SignalKind::interrupt()).map_err(|error| CommandError::because(Exit::Unexpected, error))?;
    tokio::select! {
        _ = interrupt.recv() => Ok(Exit::Success),
        outcome = refresh(&settings, address) => outcome,
    }
}

async fn refresh(settings: &Settings, address: SocketAddr) -> Outcome {
    let (before, after) = if io::stdout().is_terminal() { (CLEAR_SCREEN, "") } else { ("", "\n") };
    loop {
        let frame = Problem::of_lines(COLUMN, &lines(settings, address).await?);
        let text = output::laid_out(&frame.into_text(), &Term::stdout());
        if let Err(error) = io::stdout().write_all(format!("{before}{text}\n{after}").as_bytes()) {
            output::keep(Err(error));
            return Ok(Exit::Success);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn lines(settings: &Settings, address: SocketAddr) -> Result<Vec<Line>, CommandError> {
    let unavailable = |reason: &str| {
        let problem = format!("[relay_unresponsive] the relay does not respond at {address} ({reason}); retrying");
        vec![
            Line::new("status", "unknown"),
            Line::new("problem", problem),
            Line::new("hint", Hint::new("to check the database, run: ").walpost("status")),
        ]
    };
    let response = match endpoint::fetch(address, DATA_PATH, settings.http_token()).await {
        Ok(response) => response,
        Err(FetchError::Unreachable(reason)) => return Ok(unavailable(&reason)),
        Err(FetchError::Unresponsive) => return Ok(unavailable("the request timed out")),
    };
    if response.status == StatusCode::UNAUTHORIZED {
        return Err(CommandError::with_message(Exit::Configuration, endpoint::token_rejected(address).to_string()));
    }
    Ok(match serde_json::from_slice::<Report>(&response.body.unwrap_or_default()) {
        Ok(report) if report.details.as_ref().is_none_or(|details| details.relay == settings.name()) => {
            frame::lines(&report)
        }
        Ok(_) => unavailable("the address belongs to another relay"),
        Err(_) => unavailable("the address belongs to another program or walpost version"),
    })
}
