//! Pauses the stream at a row whose schema has not arrived from the registry, and routes that row again on a timer.

use std::sync::Arc;
use std::time::Duration;

use super::{Cause, Session};
use crate::diagnostics::failure::{Class, Failure};
use crate::problem::Problem;
use crate::protocol::frame::XLogData;
use crate::time::Moment;

/// The bounds of the interval between two attempts, which grows with the wait.
const MIN_INTERVAL: Duration = Duration::from_millis(1);
const MAX_INTERVAL: Duration = Duration::from_millis(250);

/// A shorter wait is an ordinary lookup, and is not reported.
const HOLD_AFTER: Duration = Duration::from_secs(1);

/// A wait for a schema.
#[derive(Debug)]
pub(super) struct Wait {
    failure: Failure,
    since: Moment,
    pub(super) retry_at: Moment,
    is_held: bool,
}

impl Wait {
    /// Begins a wait, or continues the `earlier` one.
    fn new(problem: &Problem, earlier: Option<&Self>, now: Moment) -> Self {
        let since = earlier.map_or(now, |earlier| earlier.since);
        let retry_at = now.after((now.since(since) / 4).clamp(MIN_INTERVAL, MAX_INTERVAL));
        Self { failure: Failure::new(Class::Route, problem), since, retry_at, is_held: now.since(since) >= HOLD_AFTER }
    }

    /// Each attempt to route replays costs a catalog query, so they are retried at the longest interval.
    pub(super) fn for_replays(problem: &Problem, earlier: Option<&Self>, now: Moment) -> Self {
        Self { retry_at: now.after(MAX_INTERVAL), ..Self::new(problem, earlier, now) }
    }

    /// Returns the reason for a wait that has become a hold.
    pub(super) fn hold(&self) -> Option<&Failure> {
        self.is_held.then_some(&self.failure)
    }
}

/// A frame whose row got a [pending](crate::diagnostics::route_error::RouteError::Pending) error.
#[derive(Debug)]
pub(super) struct SchemaWait {
    frame: XLogData,
    problem: Arc<Problem>,
    /// Set by the first poll, because the decoder has no clock.
    pub(super) wait: Option<Wait>,
}

impl SchemaWait {
    pub(super) fn new(frame: XLogData, problem: Arc<Problem>) -> Box<Self> {
        Box::new(Self { frame, problem, wait: None })
    }

    pub(super) fn retry_at(&self) -> Option<Moment> {
        self.wait.as_ref().map(|wait| wait.retry_at)
    }
}

impl Session {
    /// Applies the waiting frame again, if that is due. A session that is ending leaves it to the next.
    #[cold]
    pub(super) fn retry_schema_wait(&mut self, now: Moment) {
        let is_reading = self.is_reading();
        let is_due = |wait: &mut Box<SchemaWait>| is_reading && wait.retry_at().is_none_or(|at| now >= at);
        let Some(wait) = self.decoder.schema_wait.take_if(is_due) else { return };
        match self.decoder.apply(&wait.frame, &mut self.dispatcher.ledger) {
            Ok(Some(item)) => self.admit(item),
            Ok(None) => {}
            Err(error) => self.end(Cause::Broken(error), now),
        }
        if let Some(next) = &mut self.decoder.schema_wait {
            next.wait = Some(Wait::new(&next.problem, wait.wait.as_ref(), now));
        }
    }

    /// Returns when to route the row that waits for its schema again. An ending session leaves it to the next.
    pub(super) fn schema_retry_at(&self) -> Option<Moment> {
        if !self.is_reading() {
            return None;
        }
        self.decoder.schema_wait.as_ref()?.retry_at()
    }

    /// Returns why the replays are held for a schema, if they are.
    pub(super) fn replay_hold(&self) -> Option<&Failure> {
        if self.dispatcher.dlq.unrouted.is_empty() {
            return None;
        }
        self.replay_wait.as_ref()?.hold()
    }
}
