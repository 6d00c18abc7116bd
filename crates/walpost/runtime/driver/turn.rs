//! Awaits a sink commit or reset while everything except publishing continues.
//!
//! A session that ends meanwhile does not wait for the operation. The stored checkpoint then shows whether the commit
//! succeeded, and the next user of the sink must reset it
//! ([`End::needs_reset`](walpost_core::wal::session::End::needs_reset)).

use std::future::Future;
use std::pin::pin;

use walpost_core::diagnostics::failure::Failure;
use walpost_core::port::{Source, TransactionalSink};
use walpost_core::position::Progress;

use super::report::TOLD_APART;
use super::{Driver, Outside};
use crate::telemetry::events;

/// A sink operation that must be awaited.
pub(super) enum Turn {
    Reset,
    Commit(Progress),
}

impl<S: Source> Driver<'_, S> {
    pub(super) async fn give_turn<K: TransactionalSink>(
        &mut self,
        turn: Turn,
        sink: &mut K,
        outside: &mut Outside<'_>,
    ) {
        match turn {
            Turn::Reset => {
                if let Some(outcome) = self.meanwhile::<K, _>(sink.reset(), outside).await {
                    self.on_reset(outcome);
                }
            }
            Turn::Commit(progress) => {
                let checkpoint = self.checkpointer.checkpoint_at(progress);
                if let Some(outcome) = self.meanwhile::<K, _>(sink.commit(&checkpoint), outside).await {
                    self.on_commit(outcome);
                }
            }
        }
    }

    /// Awaits `work` while handling all other events. Returns `None` if the session ends first.
    async fn meanwhile<K: TransactionalSink, T>(
        &mut self,
        work: impl Future<Output = T>,
        outside: &mut Outside<'_>,
    ) -> Option<T> {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                outcome = &mut work => return Some(outcome),
                report = self.next_report(outside) => self.take(report),
            }
            let turn = self.advance(None::<&mut K>);
            debug_assert!(turn.is_none(), "only one sink operation may run at a time");
            if self.end.is_some() {
                return None;
            }
            self.recorder.turn(self.session, self.clock.now());
        }
    }

    fn on_commit(&mut self, outcome: Result<(), Failure>) {
        self.recorder.checkpoint_answered(outcome.is_ok());
        if let Err(failure) = &outcome {
            events::undelivered(failure);
        }
        self.session.committed(outcome, self.clock.now());
    }

    fn on_reset(&mut self, outcome: Result<(), Failure>) {
        self.recorder.reset(outcome.is_ok());
        if let Err(failure) = &outcome {
            events::reset_failed(failure);
        }
        let failures = std::mem::take(&mut self.failures);
        if failures > TOLD_APART {
            events::more_undelivered(failures - TOLD_APART);
        }
        self.session.sink_reset(outcome, self.clock.now());
    }
}
