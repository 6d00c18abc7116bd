//! Exports spans for the events whose trace column names a sampled trace.
//!
//! Each delivery attempt has Debezium's two spans. `db-log-write` is a child of the writer's span, and lasts from the
//! commit until the record is passed to the sink. The record's `traceparent` names it. Its child lasts from there to the
//! delivery report.
//!
//! The event loop only queues finished attempts. The [exporter](export) has its own thread, and a full queue drops
//! spans, so a slow receiver never delays an event.
//!
//! The crate `opentelemetry-otlp` would replace only the encoding and the posting, and would bring OpenTelemetry's SDK
//! and a second HTTP client. This module uses the client that the destinations use, with the same TLS settings.

mod client;
mod export;
mod options;
mod otlp;

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use bytes::Bytes;
pub(crate) use export::Exporter;
use options::Sampler;
use tokio::sync::mpsc::Sender;
use walpost_core::diagnostics::label::EventLabel;
use walpost_core::port::{Delivery, Refusal, Sink, Ticket};
use walpost_core::record::Record;
use walpost_core::time::Timestamp;
use walpost_core::trace::TraceParent;

use super::server::wall_clock;
use super::status::SharedStatus;

/// The number of spans for one attempt.
const SPANS: u64 = 2;

/// An attempt whose record is at the sink.
#[derive(Debug)]
struct Open {
    /// The writer's context.
    parent: TraceParent,
    state: Option<Bytes>,
    span_ids: [u64; 2],
    topic: Arc<str>,
    published: Timestamp,
}

#[derive(Debug)]
struct Finished {
    open: Open,
    label: EventLabel,
    committed: Option<Timestamp>,
    reported: Timestamp,
    /// The code of the failure. Its message is left out, because it may name other events.
    error: Option<String>,
}

/// The event loop's side of the exporter.
#[derive(Debug)]
pub(crate) struct Tracer {
    sampler: Sampler,
    open: BTreeMap<Ticket, Open>,
    /// A keyed hash of a counter gives the span IDs.
    ids: (RandomState, u64),
    queue: Sender<Finished>,
    status: SharedStatus,
}

/// Passes a record to the sink, and starts its spans if it is traced.
#[inline]
pub(crate) fn publish(
    tracer: &mut Option<Tracer>,
    sink: &mut impl Sink,
    ticket: Ticket,
    record: &Record,
) -> Result<(), Refusal> {
    match tracer {
        None => sink.publish(ticket, record),
        Some(tracer) => tracer.publish(sink, ticket, record),
    }
}

impl Tracer {
    #[inline(never)]
    fn publish(&mut self, sink: &mut impl Sink, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        let Some((parent, state)) = TraceParent::of(record).filter(|(parent, _)| self.sampler.samples(*parent)) else {
            return sink.publish(ticket, record);
        };
        let span_ids = [self.next_id(), self.next_id()];
        let mut own = parent;
        (own.span_id, own.flags) = (span_ids[0], parent.flags | TraceParent::SAMPLED);
        sink.publish(ticket, &own.replace_in(record))?;
        let (state, topic) = (state.cloned(), Arc::clone(&record.topic));
        self.open.insert(ticket, Open { parent, state, span_ids, topic, published: wall_clock() });
        Ok(())
    }

    /// Ends the spans of a record, if it has any. The times are those of its commit and of the report.
    #[inline(never)]
    pub(crate) fn finish(
        &mut self,
        delivery: &Delivery,
        (committed, reported): (Option<Timestamp>, Timestamp),
        label: impl FnOnce() -> EventLabel,
    ) {
        let Some(open) = self.open.remove(&delivery.ticket) else { return };
        let Ok(slot) = self.queue.try_reserve() else {
            self.status.lock().spans.get_or_insert_default().dropped += SPANS;
            return;
        };
        let failure = delivery.outcome.as_ref().err();
        let error = failure.map(|failure| failure.problem.code.name().to_owned());
        slot.send(Finished { open, label: label(), committed, reported, error });
    }

    /// Drops the spans of the records that a session left unreported.
    pub(super) fn forget_open(&mut self) {
        let attempts = std::mem::take(&mut self.open).len() as u64;
        self.status.lock().spans.get_or_insert_default().dropped += attempts * SPANS;
    }

    fn next_id(&mut self) -> u64 {
        self.ids.1 += 1;
        self.ids.0.hash_one(self.ids.1).max(1)
    }
}
