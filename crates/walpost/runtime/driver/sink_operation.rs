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

use super::{Driver, Inputs};
use crate::telemetry::events;

/// A sink operation that must be awaited.
pub(super) enum SinkOperation {
    Reset,
    Commit(Progress),
}

impl<S: Source> Driver<'_, S> {
    pub(super) async fn run_sink_operation<K: TransactionalSink>(
        &mut self,
        operation: SinkOperation,
        sink: &mut K,
        inputs: &mut Inputs<'_>,
    ) {
        match operation {
            SinkOperation::Reset => {
                if let Some(outcome) = self.await_with_events::<K, _>(sink.reset(), inputs).await {
                    self.on_reset(outcome);
                }
            }
            SinkOperation::Commit(progress) => {
                let checkpoint = self.checkpointer.checkpoint_at(progress);
                if let Some(outcome) = self.await_with_events::<K, _>(sink.commit(&checkpoint), inputs).await {
                    self.on_commit(outcome);
                    self.end_if_sink_closed(sink);
                }
            }
        }
    }

    /// Ends the session if the sink has closed after a successful commit.
    pub(super) fn end_if_sink_closed(&mut self, sink: &impl TransactionalSink) {
        if sink.needs_reopening() {
            self.session.sink_closed(self.clock.now());
        }
    }

    /// Awaits `work` while handling all other events. Returns `None` if the session ends first.
    async fn await_with_events<K: TransactionalSink, T>(
        &mut self,
        work: impl Future<Output = T>,
        inputs: &mut Inputs<'_>,
    ) -> Option<T> {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                outcome = &mut work => return Some(outcome),
                report = self.next_report(inputs) => self.handle(report),
            }
            let operation = self.advance(None::<&mut K>);
            debug_assert!(operation.is_none(), "only one sink operation may run at a time");
            if self.end.is_some() {
                return None;
            }
            self.recorder.turn(self.session, self.clock.now());
        }
    }

    fn on_commit(&mut self, outcome: Result<(), Failure>) {
        self.recorder.checkpoint_answered(outcome.is_ok());
        match &outcome {
            Ok(()) => self.dead_letter_log.all_stored(),
            Err(failure) => events::undelivered(failure),
        }
        self.session.committed(outcome, self.clock.now());
    }

    fn on_reset(&mut self, outcome: Result<(), Failure>) {
        self.recorder.reset(outcome.is_ok());
        if let Err(failure) = &outcome {
            events::reset_failed(failure);
        }
        self.log_further_failures();
        self.session.sink_reset(outcome, self.clock.now());
    }
}
