//! Pauses the stream at a row whose schema has not arrived from the registry, and routes that row again on a timer.

use std::time::Duration;

use super::{Cause, Session};
use crate::diagnostics::failure::{Class, Failure};
use crate::protocol::frame::XLogData;
use crate::time::Moment;

/// The bounds of the interval between two attempts, which grows with the wait.
const MIN_INTERVAL: Duration = Duration::from_millis(1);
pub(super) const MAX_INTERVAL: Duration = Duration::from_millis(250);

/// A shorter wait is an ordinary lookup, and is not reported.
const HOLD_AFTER: Duration = Duration::from_secs(1);

/// A frame whose row got a [pending](crate::diagnostics::row_error::RowError::pending) error.
#[derive(Debug)]
pub(super) struct SchemaWait {
    frame: XLogData,
    failure: Failure,
    /// When the wait began, and when to try again. Set by the first poll.
    timing: Option<(Moment, Moment)>,
    is_held: bool,
}

impl SchemaWait {
    pub(super) fn new(frame: XLogData, reason: &str) -> Box<Self> {
        Box::new(Self { frame, failure: Failure::new(Class::Route, reason), timing: None, is_held: false })
    }

    /// Returns the reason for a wait that has become a hold.
    pub(super) fn hold(&self) -> Option<&Failure> {
        self.is_held.then_some(&self.failure)
    }

    pub(super) fn retry_at(&self) -> Option<Moment> {
        self.timing.map(|(_, retry_at)| retry_at)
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
            Ok(Some(item)) => self.dispatcher.admit(item),
            Ok(None) => {}
            Err(error) => self.end(Cause::Broken(error), now),
        }
        if let Some(next) = &mut self.decoder.schema_wait {
            let since = wait.timing.map_or(now, |(since, _)| since);
            let interval = (now.since(since) / 4).clamp(MIN_INTERVAL, MAX_INTERVAL);
            next.timing = Some((since, now.after(interval)));
            next.is_held = now.since(since) >= HOLD_AFTER;
        }
    }
}
