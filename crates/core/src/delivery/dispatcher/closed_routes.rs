//! [Defers](crate::dlq::deferral) the records of a closed route, without a bisection and without holding the other
//! routes.
//!
//! The first failure gives the topic a [queue](crate::dlq::topic_queue), which takes its later rows untried. Where rows
//! are deferred by key instead, a sink that isolates keys simply tries the first row of each key.
//!
//! Kafka's producer needs a reset after a failure. The dispatcher therefore remembers each closed topic, and defers its
//! rows untried until a probe succeeds. The producer avoids the reset if its metadata shows that the topic is closed,
//! and then reports the record as untried.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::Dispatcher;
use super::retry::{Disposition, Flow};
use crate::delivery::ledger::Item;
use crate::diagnostics::failure::{Class, Failure};
use crate::dlq::deferral::Deferred;
use crate::dlq::{Cause, DeadLetterId};
use crate::pause;
use crate::port::Ticket;
use crate::record::Record;
use crate::router::own_headers::TYPE_HEADER;
use crate::time::Moment;
use crate::util::quotable::is_quotable;

/// The bounds of the pause after an attempt that has cost a reset. It doubles each time.
pub(super) const MIN_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// Topic names come from rows, so their number needs a bound. A forgotten topic is only tried again.
const MAX_TOPICS: usize = 10_000;

#[derive(Debug)]
pub(super) struct ClosedTopic {
    pub(super) cause: Cause,
    /// No record of the topic is sent before this time.
    pub(super) paused_until: Moment,
    pause: Duration,
}

impl<P: Copy + Ord> Dispatcher<P> {
    /// Handles the failure of a record that is waiting again. Returns `false` if deferral does not apply to it.
    #[cold]
    pub(super) fn defer(&mut self, ticket: Ticket, failure: &Failure, now: Moment) -> bool {
        let Some(item @ Item { made: Ok(record), .. }) = self.ledger.item(ticket) else { return false };
        let replay = item.replay_id();
        let applies = match (failure.class, replay) {
            (Class::Route, None) => self.dlq.deferral.is_configured,
            (Class::Route, Some(_)) => self.dlq.deferral.is_active,
            // Retrying it here would block all other replays and drops.
            (Class::Sink, Some(id)) => self.isolates_keys && self.dlq.may_defer(id),
            _ => false,
        };
        if !applies {
            return false;
        }
        // A record that the sink has not tried has failed because of its whole topic.
        let is_about_address = self.addresses_by_key || event_type(record).is_some();
        let is_about_topic = failure.is_untried || !self.isolates_keys || !is_about_address;
        let has_queue = self.dlq.topics.has_room() || self.dlq.topics.get(&record.topic).is_some();
        let cause = if is_about_topic && has_queue && self.dlq.deferral.has_topic_queues {
            Cause::Queued(Deferred::for_topic(&record.topic, None, failure.into()).into())
        } else {
            Cause::Deferred(Deferred::for_topic(&record.topic, event_type(record), failure.into()).into())
        };
        if !self.isolates_keys {
            self.close_topic(Arc::clone(&record.topic), cause.clone(), !failure.is_untried, now);
        }
        match replay {
            Some(id) if self.dlq.may_defer(id) => self.return_replay(ticket, id, cause),
            Some(id) => self.return_replay(ticket, id, Cause::Route(Arc::clone(&failure.problem))),
            // If the topic has a queue, the row joins that when it reaches the front, because it may have later rows.
            None if self.isolates_keys && !self.has_queue_for(ticket) => {
                self.apply_disposition(ticket, Disposition::DeadLetter(cause), failure, now);
            }
            // The rows of the topic are deferred in WAL order, as each reaches the front of the queue.
            None => {}
        }
        true
    }

    /// Defers the rows of these topics untried. Call it before the first row.
    pub(crate) fn pause_topics(&mut self, topics: &BTreeSet<Arc<str>>) {
        for topic in topics {
            let reason = Arc::new(Deferred::for_topic(topic, None, pause::row_reason(topic)));
            if let Some(queue) = self.dlq.topics.get_mut(topic) {
                queue.pause(&reason);
            }
            let cause = Cause::Queued(reason);
            self.paused_topics
                .insert(Arc::clone(topic), if self.dlq.deferral.has_topic_queues { cause } else { cause.by_key() });
        }
    }

    /// Returns the cause with which a replay stays in the DLQ, if its topic is paused.
    pub(super) fn paused_replay(&self, ticket: Ticket, id: DeadLetterId) -> Option<Cause> {
        let topic = &self.ledger.record(ticket)?.topic;
        let deferred = self.paused_topics.get(topic)?;
        Some(if self.dlq.may_defer(id) { deferred.clone() } else { Cause::Route(pause::row_reason(topic).into()) })
    }

    pub(super) fn close_topic(&mut self, topic: Arc<str>, cause: Cause, needs_reset: bool, now: Moment) {
        let mut pause = self.closed_topics.remove(&topic).map_or(Duration::ZERO, |closed| closed.pause);
        if !needs_reset {
            pause = Duration::ZERO;
        } else if !self.is_resetting() {
            pause = (2 * pause).clamp(MIN_PAUSE, MAX_PAUSE);
            self.flow = Flow::Resetting { is_requested: false };
            // The brokers have answered, so the other topics need no long backoff.
            self.backoff.reset();
        }
        if self.closed_topics.len() >= MAX_TOPICS {
            self.closed_topics.pop_first();
        }
        self.closed_topics.insert(topic, ClosedTopic { cause, paused_until: now.after(pause), pause });
    }

    /// Returns the topic of an item, if it is known to be closed and the item may be deferred.
    pub(super) fn closed_topic(&self, ticket: Ticket) -> Option<&ClosedTopic> {
        if self.closed_topics.is_empty() {
            return None;
        }
        let item = self.ledger.item(ticket)?;
        let may_defer = item.replay_id().map_or(self.dlq.deferral.is_configured, |id| self.dlq.may_defer(id));
        if !may_defer {
            return None;
        }
        self.closed_topics.get(&item.made.as_ref().ok()?.topic)
    }

    /// Ends a waiting replay, whose dead letter stays open.
    pub(super) fn return_replay(&mut self, ticket: Ticket, id: DeadLetterId, cause: Cause) {
        self.ledger.cancel_replay(ticket);
        // The failure of an earlier replay of its key may have cancelled it while it was in flight.
        if self.dlq.is_replaying(id) {
            self.fail_replay(id, cause);
        }
        self.note_progress(ticket);
    }
}

/// A record has its type only if the destination's address depends on it.
fn event_type(record: &Record) -> Option<&str> {
    let header = record.headers.iter().find(|header| *header.name == *TYPE_HEADER)?;
    std::str::from_utf8(header.value.as_ref()?).ok().filter(|name| is_quotable(name))
}
