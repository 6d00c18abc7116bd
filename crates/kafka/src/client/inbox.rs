//! Passes delivery reports from the client's event thread to the relay.
//!
//! A report allocates only if the record failed, and wakes the relay only if the inbox was empty.

use std::sync::{Mutex, PoisonError};

use rdkafka::types::RDKafkaErrorCode;
use tokio::sync::Notify;
use walpost_core::port::Ticket;

use crate::client::classify::Undelivered;
use crate::client::token::Token;

/// The data that travels with a record through librdkafka and returns with its delivery report.
///
/// librdkafka overwrites a message's partition with the partitioner's choice, so the message does not show whether the
/// row requested one. librdkafka does not know where the timestamp came from either.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tag {
    pub(crate) ticket: Ticket,
    pub(crate) asks_for_partition: bool,
    pub(crate) is_dated_by_row: bool,
}

impl Tag {
    /// The highest ticket that fits in a tag.
    pub(crate) const LAST: Ticket = Ticket((Token::MAX / 4) as u64);

    /// Packs the tag into a number that fits in a [`Token`]. Returns `None` if the ticket is too large.
    pub(crate) fn to_opaque(self) -> Option<usize> {
        let ticket = usize::try_from(self.ticket.0).ok().filter(|_| self.ticket <= Self::LAST)?;
        Some(ticket << 2 | usize::from(self.is_dated_by_row) << 1 | usize::from(self.asks_for_partition))
    }

    pub(crate) fn from_opaque(opaque: usize) -> Self {
        Self {
            ticket: Ticket((opaque / 4) as u64),
            asks_for_partition: opaque & 1 == 1,
            is_dated_by_row: opaque & 2 == 2,
        }
    }
}

/// The delivery report for one record.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) ticket: Ticket,
    /// The record's partition, or a negative number if none was chosen.
    pub(crate) partition: i32,
    pub(crate) outcome: Result<(), Box<DeliveryError>>,
}

/// Why a record was not delivered, with the facts that the error message needs.
#[derive(Debug)]
pub(crate) struct DeliveryError {
    pub(crate) code: RDKafkaErrorCode,
    pub(crate) topic: String,
    pub(crate) size: usize,
    /// The partition that the row requested, if any.
    pub(crate) partition: Option<i32>,
    /// Whether the timestamp comes from a column of the row.
    pub(crate) is_dated_by_row: bool,
}

impl DeliveryError {
    pub(crate) fn record(&self) -> Undelivered<'_> {
        Undelivered {
            topic: &self.topic,
            size: self.size,
            partition: self.partition,
            // librdkafka does not return the timestamp of a failed record (`rd_kafka_message_timestamp`).
            timestamp_ms: None,
            is_dated_by_row: self.is_dated_by_row,
        }
    }
}

/// Delivery reports that the producer has not collected yet, in arrival order.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    reports: Mutex<Vec<Report>>,
    arrived: Notify,
}

impl Inbox {
    /// Adds a report. The client's event thread calls this.
    pub(crate) fn put(&self, report: Report) {
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        reports.push(report);
        let is_first = reports.len() == 1;
        drop(reports);
        if is_first {
            self.arrived.notify_one();
        }
    }

    /// Wakes the waiting task without a report.
    pub(crate) fn wake(&self) {
        self.arrived.notify_one();
    }

    /// Appends all reports to `into` and returns how many there were.
    pub(crate) fn take(&self, into: &mut Vec<Report>) -> usize {
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        let count = reports.len();
        if into.is_empty() {
            // Swapping reuses both buffers, so neither is reallocated.
            std::mem::swap(&mut *reports, into);
        } else {
            into.append(&mut reports);
        }
        count
    }

    /// Waits until a report has arrived or [`wake`](Self::wake) was called since the last wait. Cancel-safe.
    pub(crate) async fn arrived(&self) {
        self.arrived.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn report(ticket: u64) -> Report {
        Report { ticket: Ticket(ticket), partition: 0, outcome: Ok(()) }
    }

    fn tickets(reports: &[Report]) -> Vec<u64> {
        reports.iter().map(|report| report.ticket.0).collect()
    }

    #[test]
    fn tag_round_trips_up_to_the_last_ticket() {
        let tag = |ticket, asks_for_partition, is_dated_by_row| Tag {
            ticket: Ticket(ticket),
            asks_for_partition,
            is_dated_by_row,
        };
        for (asks, dated) in [(false, false), (true, false), (false, true), (true, true)] {
            for ticket in [0, 1, 2, 3, Tag::LAST.0] {
                let tag = tag(ticket, asks, dated);
                assert_eq!(tag.to_opaque().map(Tag::from_opaque), Some(tag));
            }
        }
        assert_eq!(tag(Tag::LAST.0 + 1, false, false).to_opaque(), None);
    }

    #[tokio::test]
    async fn reports_come_out_once_and_in_order() {
        let inbox = Arc::new(Inbox::default());
        let sender = Arc::clone(&inbox);
        let thread = std::thread::spawn(move || (0..10_000).for_each(|ticket| sender.put(report(ticket))));
        let mut taken = Vec::new();
        while taken.len() < 10_000 {
            inbox.arrived().await;
            inbox.take(&mut taken);
        }
        thread.join().unwrap();
        assert_eq!(tickets(&taken), (0..10_000).collect::<Vec<_>>());
        assert_eq!(inbox.take(&mut taken), 0);
    }

    #[tokio::test]
    async fn cancelled_wait_loses_no_report() {
        let inbox = Inbox::default();
        {
            let wait = inbox.arrived();
            tokio::pin!(wait);
            assert!(futures_poll_once(wait.as_mut()).await.is_none());
            inbox.put(report(1));
        }
        inbox.arrived().await;
        let mut taken = Vec::new();
        assert_eq!(inbox.take(&mut taken), 1);
    }

    async fn futures_poll_once<F: Future + Unpin>(mut future: F) -> Option<F::Output> {
        use std::pin::Pin;
        use std::task::Poll;
        std::future::poll_fn(|context| match Pin::new(&mut future).poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => Poll::Ready(None),
        })
        .await
    }
}
