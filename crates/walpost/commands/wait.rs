//! `walpost wait`: returns once the events that were committed before it are settled.

use std::time::Duration;

use tokio::time::timeout;
use walpost_core::internal::{Diagnostic, codes};

use super::Outcome;
use crate::checks::{self, Context, User};
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::hint::command;
use crate::operations::delivery::{OpenDeadLetters, Watch, no_relay};
use crate::operations::polled::refuse_errors;
use crate::output;

use crate::operations::error::SetupError;
use crate::operations::slot_copy;

/// How long a command that has timed out looks for a dead letter that explains it.
const DEAD_LETTER_LIMIT: Duration = Duration::from_secs(2);

pub(crate) async fn wait(settings: Settings, limit: Duration) -> Outcome {
    let mut waiter = Waiter {
        watch: Watch::new(&settings),
        settings,
        is_verified: false,
        cause: "the database has not answered".to_owned(),
    };
    let outcome = timeout(limit, waiter.until_settled()).await;
    let is_settled = outcome.is_ok();
    let open = match outcome {
        Ok(open) => open?,
        Err(_) => {
            timeout(DEAD_LETTER_LIMIT, waiter.watch.dead_letters()).await.ok().and_then(Result::ok).unwrap_or_default()
        }
    };
    if let Some(failure) = open.diagnostic() {
        let hint = format!("replay or drop the dead letters; to see why they failed, run: {}", command("dlq list"));
        return Err(CommandError::because(Exit::Findings, failure.hint(hint)));
    }
    if !is_settled {
        let what = format!("some events are not settled after {} s", limit.as_secs_f64());
        let hint = format!("wait longer with --timeout, or run: {}", command("status"));
        let failure = Diagnostic::new(codes::EVENTS_UNSETTLED, what).cause(waiter.cause).hint(hint);
        return Err(CommandError::because(Exit::ForcedStop, failure));
    }
    say!("all earlier events are settled");
    Ok(Exit::Success)
}

struct Waiter {
    settings: Settings,
    watch: Watch,
    is_verified: bool,
    /// Why the command is still waiting.
    cause: String,
}

impl Waiter {
    async fn until_settled(&mut self) -> Result<OpenDeadLetters, SetupError> {
        loop {
            match self.look().await {
                Ok(Some(open)) => return Ok(open),
                Ok(None) => {}
                Err(error) if error.is_transient() => self.cause = CommandError::from(error).to_string(),
                Err(error) => return Err(error),
            }
            self.watch.pause().await;
        }
    }

    /// Returns the open dead letters once everything else is settled.
    async fn look(&mut self) -> Result<Option<OpenDeadLetters>, SetupError> {
        let is_first = !self.is_verified;
        if is_first {
            self.verify().await?;
            // Opening the DLQ now keeps that from delaying the end.
            self.watch.dead_letters().await?;
            self.is_verified = true;
        }
        let (look, open) = self.watch.look_with_marks(None).await?;
        let is_connected = self.watch.is_connected().await?;
        if let Some(oldest) = look.oldest {
            let relay = if is_connected { "a relay is connected" } else { no_relay(&self.settings) };
            self.cause = format!("{relay}, and {oldest}");
            return Ok(None);
        }
        // No relay connects to a slot that someone has moved past its events.
        if !is_connected && !is_first {
            self.verify().await?;
        } else if !self.settings.is_polling() {
            // The slot also passes the rows that the relay has skipped meanwhile.
            refuse_errors(&checks::delayed::skipped_rows(&Context::new(&self.settings, User::Wait)).await?)?;
        }
        Ok(Some(open))
    }

    /// Fails if the relay would not see some events, or could not start.
    async fn verify(&mut self) -> Result<(), SetupError> {
        let sql = self.watch.connect().await?;
        if !self.settings.is_polling()
            && let Some(position) = slot_copy::start_state(sql, &self.settings).await?.0.start()
        {
            self.watch.skip_to(position);
        }
        let warnings = checks::refuse_skipped_events(&self.settings, User::Wait).await?;
        for warning in warnings.iter().filter(|_| !self.is_verified) {
            output::error_line(&output::labelled("warning", &warning.without_severity()));
        }
        Ok(())
    }
}
