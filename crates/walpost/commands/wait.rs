//! `walpost wait`: returns once the events that were committed before it are settled.

use crate::operations::relays;
use std::collections::BTreeSet;
use std::time::Duration;
use walpost_core::time::Timestamp;

use tokio::time::timeout;
use walpost_core::codes;
use walpost_core::dlq::deferral::Deferred;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::{Problem, Reason};

use super::Outcome;
use crate::checks::{self, Context, User};
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::error::{SetupError, refuse_errors};
use crate::operations::monitoring::delivery::{OpenDeadLetters, Unsettled, Watch, no_relay};
use crate::operations::monitoring::slot_copy;
use crate::output;
use crate::report::problems;
use crate::telemetry::closed_route;

/// How long a command that has timed out looks for a dead letter that explains it.
const DEAD_LETTER_LIMIT: Duration = Duration::from_secs(2);

/// The dead letters that do not make the command fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ignored {
    None,
    /// Those that are open when it starts.
    Open,
    /// Those of them that are from before this time.
    Before(Timestamp),
}

pub(crate) async fn wait(settings: Settings, limit: Duration, ignored: Ignored) -> Outcome {
    relays::require_readable_dlq(&settings)?;
    let mut waiter = Waiter {
        watch: Watch::new(&settings),
        settings,
        is_verified: false,
        is_connected: false,
        oldest: None,
        ignored,
        earlier: BTreeSet::new(),
        cause: "the database has not answered".into(),
    };
    let outcome = timeout(limit, waiter.until_settled()).await;
    let is_settled = outcome.is_ok();
    let mut open = match outcome {
        Ok(open) => open?,
        Err(_) => {
            timeout(DEAD_LETTER_LIMIT, waiter.watch.dead_letters()).await.ok().and_then(Result::ok).unwrap_or_default()
        }
    };
    if open.count > 0 && ignored != Ignored::None {
        let mut later = waiter.watch.undecided(None).await?;
        later.retain(|id, _| !waiter.earlier.contains(id));
        open = OpenDeadLetters::of(later);
    }
    if let Some(failure) = open.problem() {
        let hint = Hint::new("replay or drop the dead letters; to see why they failed, run: ").walpost("dlq list");
        return Err(CommandError::new(Exit::Findings, failure.hint(hint)));
    }
    if !is_settled {
        let what = format!("some events are still waiting after {} s", limit.as_secs_f64());
        let unsettled = Problem::new(codes::EVENTS_UNSETTLED, what);
        let closed = timeout(DEAD_LETTER_LIMIT, waiter.closed_route()).await.ok().flatten();
        let failure = if let Some(closed) = closed {
            let start = if waiter.is_connected {
                Hint::default()
            } else {
                Hint::new("no relay is connected, so also start one")
            };
            unsettled.because(closed).also(start)
        } else {
            let hint = Hint::new("wait longer with --timeout, or run: ").walpost("status");
            unsettled.caused_by(waiter.cause).also(hint)
        };
        return Err(CommandError::new(Exit::ForcedStop, failure));
    }
    match waiter.earlier.len() as u64 {
        0 => report!("no earlier event is waiting"),
        count => {
            report!("no earlier event is waiting, apart from {} from before", output::counted(count, "dead letter"));
        }
    }
    Ok(Exit::Success)
}

struct Waiter {
    settings: Settings,
    watch: Watch,
    is_verified: bool,
    is_connected: bool,
    /// Why the command is still waiting.
    cause: Reason,
    oldest: Option<Unsettled>,
    ignored: Ignored,
    /// The IDs of the dead letters that are ignored.
    earlier: BTreeSet<i64>,
}

impl Waiter {
    async fn until_settled(&mut self) -> Result<OpenDeadLetters, SetupError> {
        loop {
            match self.look().await {
                Ok(Some(open)) => return Ok(open),
                Ok(None) => {}
                Err(error) if error.is_transient() => self.cause = CommandError::from(error).problem().into(),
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
            self.earlier = match self.ignored {
                Ignored::None => BTreeSet::new(),
                Ignored::Open => self.watch.undecided(None).await?.into_keys().collect(),
                Ignored::Before(time) => self.watch.undecided(Some(time)).await?.into_keys().collect(),
            };
            self.is_verified = true;
        }
        let (look, open) = self.watch.look_with_marks(None).await?;
        let is_connected = self.watch.is_connected().await?;
        self.is_connected = is_connected;
        if let Some(oldest) = look.oldest {
            self.watch.refuse_pause(&oldest).await?;
            let relay = if is_connected { "a relay is connected" } else { no_relay(&self.settings) };
            self.cause = match &oldest {
                Unsettled::Deferred(_) => format!("{relay}, and events are deferred").into(),
                _ => format!("{relay}, and {oldest}").into(),
            };
            self.oldest = Some(oldest);
            return Ok(None);
        }
        // No relay connects to a slot that someone has moved past its events.
        if !is_connected && !is_first {
            self.verify().await?;
        } else if !self.settings.is_polling() {
            // The slot also passes the rows that the relay has skipped meanwhile.
            refuse_errors(&checks::gaps::skipped_rows(&Context::new(&self.settings, User::Wait)).await?)?;
        }
        Ok(Some(open))
    }

    /// Returns the closed route that the oldest events wait for, if there is one.
    async fn closed_route(&mut self) -> Option<Problem> {
        match self.oldest.as_ref()? {
            Unsettled::Deferred(Deferred::Behind { .. }) => None,
            Unsettled::Deferred(deferred) => {
                let closed = closed_route::with_command(&self.settings, deferred.problem());
                let explained = closed_route::deferred(closed.what.clone(), &closed);
                Some(Problem { code: closed.code, ..explained.problem })
            }
            Unsettled::Row(_) => {
                let reason = closed_route::with_command(&self.settings, self.watch.retry_reason().await.ok()??);
                let finding = Finding::error(codes::POLL_ROWS_RETRYING, "", "the relay retries rows", "");
                Some(closed_route::explain(finding, &reason, "the events then go out by themselves").problem)
            }
            _ => None,
        }
    }

    /// Fails if the relay would not see some events, or could not start.
    async fn verify(&mut self) -> Result<(), SetupError> {
        let Self { watch, settings, .. } = self;
        let (started, warnings) =
            tokio::join!(start_watching(watch, settings), checks::refuse_skipped_events(settings, User::Wait));
        started?;
        let warnings = warnings?;
        if !self.is_verified {
            problems::print(&warnings, "warning", output::error_problem);
        }
        Ok(())
    }
}

async fn start_watching(watch: &mut Watch, settings: &Settings) -> Result<(), SetupError> {
    let sql = watch.connect().await?;
    // Without a relay's report, only a temporary slot shows whether events are waiting.
    sql.require_own_backend("waiting in WAL mode")?;
    if !settings.is_polling()
        && let Some(position) = slot_copy::start_state(sql, settings).await?.0.start()
    {
        watch.skip_to(position);
    }
    // Opening the DLQ now keeps that from delaying the end.
    watch.dead_letters().await.map(drop)
}
