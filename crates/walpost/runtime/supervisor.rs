//! Makes connections, for as long as there is sense in it.
//!
//! Each attempt [connects](connect), which takes hold of slot and checkpoint, and [streams](stream) until its session ends.
//! What follows from its end, the next attempt or the end of the process, is for [deciding](mod@decide). The sink outlives the
//! attempts; so does, in [memory], how far the last one got.

mod busy;
mod bypasses;
mod connect;
mod decide;
mod login;
mod progress;
mod publications;
mod stream;
mod synchronous;

use std::sync::Arc;
use std::time::Duration;

use decide::{Decision, Trouble, decide};
use progress::Memory;
use tokio::time::{Instant, sleep};
use walpost_core::port::Ticket;
use walpost_core::position::Identity;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::util::backoff::Backoff;
use walpost_core::wal::session;
use walpost_core::wal::session::Bisection;
use walpost_postgres::admin::preflight::Coverage;
use walpost_postgres::admin::synchronous::Conflict;

use crate::backends::dlq;
use crate::backends::dlq::AnyDlq;
use crate::backends::sink::AnySink;
use crate::config::Settings;
use crate::exit::Outcome;
use crate::runtime::driver::Clock;
use crate::runtime::signals::Stop;
use crate::telemetry::lock_wait;
use crate::telemetry::recorder::Recorder;

/// The longest wait before the slot is looked at again while somebody else has it.
const STAND_BY_INTERVAL: Duration = Duration::from_secs(1);

/// See the module's documentation.
#[derive(Debug)]
pub struct Supervisor {
    settings: Settings,
    session_settings: session::Settings,
    sink: AnySink,
    stop: Stop,
    clock: Clock,
    /// Between attempts that fail.
    backoff: Backoff,
    /// Between two looks at a slot that somebody else has.
    patience: Backoff,
    seed: u64,
    recorder: Recorder,
    memory: Option<Memory>,
    /// What sessions learned of records whose failure takes a group with it.
    lessons: Bisection,
    /// What the last session settled behind what it owed; see `memory`.
    settled_ahead: Arc<[Identity]>,
    letter_memory: dlq::AnyDlqCache,
    /// Reads them into that memory while another instance writes them.
    letters_of_another: Option<AnyDlq>,
    next_ticket: Ticket,
    has_streamed: bool,
    /// What may be created was created, or was there.
    is_prepared: bool,
    /// Whom the log says that we wait for.
    stands_by_for: Option<String>,
    /// By what the outboxes were published when that was last looked at.
    coverage: Option<Coverage>,
    bypasses: bypasses::BypassWatch,
    /// The server's process that last read the slot for us.
    reader: Option<u32>,
    /// Why and when the relay last closed its stream because it was a synchronous standby.
    last_conflict: Option<(Conflict, Instant)>,
    /// How long a busy walsender may stay silent.
    busy_limit: Duration,
}

impl Supervisor {
    /// A supervisor of this relay. It stops by itself at `until`, if that is given. `seed` makes the waits of many relays
    /// differ.
    #[must_use]
    pub fn new(
        settings: Settings,
        until: Option<Lsn>,
        sink: AnySink,
        stop: Stop,
        clock: Clock,
        seed: u64,
        recorder: Recorder,
    ) -> Self {
        let session_settings = session::Settings { stop_at: until, ..settings.session() };
        let (initial, ceiling) = (session_settings.retry_initial, session_settings.retry_ceiling);
        Self {
            letter_memory: dlq::AnyDlqCache::new(&settings),
            letters_of_another: None,
            settings,
            session_settings,
            sink,
            stop,
            clock,
            backoff: Backoff::new(initial, ceiling, seed),
            patience: Backoff::new(initial.min(STAND_BY_INTERVAL), STAND_BY_INTERVAL, seed),
            seed,
            recorder,
            memory: None,
            lessons: Bisection::default(),
            settled_ahead: Arc::default(),
            next_ticket: Ticket(0),
            has_streamed: false,
            is_prepared: false,
            stands_by_for: None,
            coverage: None,
            bypasses: bypasses::BypassWatch::default(),
            reader: None,
            last_conflict: None,
            busy_limit: busy::INITIAL_LIMIT,
        }
    }

    /// Connects and drives until told to stop, or until only an operator can help. `on_first_stream` is called once, when a
    /// stream has started.
    ///
    /// The sink comes back with the outcome: it is for the caller to close.
    pub async fn run(mut self, on_first_stream: impl Fn()) -> (AnySink, Outcome) {
        loop {
            let trouble = self.attempt(&on_first_stream).await;
            let cause = trouble.word();
            let is_fenced = matches!(trouble, Trouble::Fenced(_));
            match self.retry_login(&trouble).unwrap_or_else(|| decide(trouble, self.relay())) {
                Decision::End(outcome) => {
                    self.recorder.stopping();
                    return (self.sink, outcome);
                }
                Decision::Again(reason) => {
                    self.recorder.reconnecting(cause, &reason);
                    let wait = self.backoff.next_wait();
                    let wait_ms = wait.as_millis();
                    tracing::warn!(
                        code = "reconnecting",
                        reason,
                        tries = self.backoff.tries(),
                        wait_ms,
                        "trying again"
                    );
                    self.wait(wait).await;
                }
                Decision::StandBy(reason) => {
                    if is_fenced {
                        self.recorder.reconnecting(cause, &reason);
                    }
                    self.recorder.standing_by(&reason);
                    if self.is_new_reason(&reason) {
                        tracing::warn!(code = "standing_by", reason, "standing by");
                    }
                    self.wait_for_slot().await;
                    self.read_along().await;
                }
                Decision::Pause(reason) => {
                    self.recorder.reconnecting(cause, &reason);
                    if self.is_new_reason(&reason) {
                        synchronous::log_pause(&reason);
                    }
                    self.wait(STAND_BY_INTERVAL).await;
                }
                Decision::Linger(reason) => {
                    self.recorder.reconnecting(cause, &reason);
                    if self.is_new_reason(&reason) {
                        tracing::warn!(
                            code = "slot_held_by_own_connection",
                            reason,
                            "waiting for the previous connection to end"
                        );
                    }
                    self.wait_for_slot().await;
                }
            }
        }
    }

    fn relay(&self) -> decide::Relay<'_> {
        decide::Relay {
            slot: self.settings.source().slot().as_str(),
            keeps_a_checkpoint: self.settings.checkpoint().is_beside_the_slot(),
            sink_refusal: self.sink.exit(),
        }
    }

    /// Records the reason for a wait, and returns whether it has changed, so that each reason is logged once.
    fn is_new_reason(&mut self, reason: &str) -> bool {
        self.stands_by_for.replace(reason.to_owned()).is_none_or(|previous| previous != reason)
    }

    /// Waits briefly for the slot. Resets the backoff, so that a long wait for the slot does not delay later retries.
    async fn wait_for_slot(&mut self) {
        self.backoff.reset();
        let wait = self.patience.next_wait();
        self.wait(wait).await;
    }

    /// Keeps up with the dead letters while standing by, so that a takeover does not take longer the more there are.
    async fn read_along(&mut self) {
        if !self.session_settings.poison.needs_store() {
            return;
        }
        let open = || AnyDlq::of_sink(&self.settings, &self.sink, &self.letter_memory);
        let letters = self.letters_of_another.get_or_insert_with(open);
        tokio::select! {
            read = letters.catch_up() => if let Err(error) = read {
                tracing::debug!(reason = error.message(), "the dead letters are read when the slot is taken over");
            },
            () = self.stop.asked() => {}
        }
    }

    /// Waits, but not beyond a stop; the next attempt sees it.
    async fn wait(&mut self, wait: Duration) {
        tokio::select! {
            () = sleep(wait) => {}
            () = self.stop.asked() => {}
        }
    }

    async fn attempt(&mut self, on_first_stream: &impl Fn()) -> Trouble {
        let mut stop = self.stop.clone();
        let (source, board) = (self.settings.source().connection().clone(), self.recorder.status().clone());
        let connected = tokio::select! {
            connected = lock_wait::reporting(&source, |wait| lock_wait::record(&board, wait), self.connect()) => connected,
            () = stop.asked() => Err(Trouble::StoppedBefore(self.save_memory().await)),
        };
        match connected {
            Ok(connection) => self.stream(connection, on_first_stream).await,
            Err(trouble) => trouble,
        }
    }
}
