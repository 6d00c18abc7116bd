//! Passes delivery reports from the clients' event threads to the relay.
//!
//! A report allocates only if the record failed, and wakes the relay only if the inbox was empty.

use std::sync::{Mutex, PoisonError};

use rdkafka::types::RDKafkaErrorCode;
use tokio::sync::Notify;

use crate::client::classify::Undelivered;

/// Identifies a record in flight: the producer's queue that it came from, and its position in that queue's batch.
///
/// This is unrelated to PostgreSQL's replication slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slot {
    pub(crate) queue: usize,
    pub(crate) position: usize,
}

impl Slot {
    /// The number of positions in a batch. On a 32-bit machine, this leaves room for 65,536 queues.
    pub(crate) const POSITIONS: usize = 1 << 13;
}

/// The data that travels with a record through librdkafka and returns with its delivery report.
///
/// The error message for a failed record needs two facts that the delivery report lacks. `asks_for_partition` is
/// whether the row requested a partition; librdkafka overwrites that field with the partitioner's choice.
/// `is_dated_by_row` is whether the timestamp comes from a column of the row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tag {
    pub(crate) slot: Slot,
    pub(crate) asks_for_partition: bool,
    pub(crate) is_dated_by_row: bool,
}

impl Tag {
    /// Packs the tag into a number that fits in a [`Token`](super::token::Token).
    pub(crate) fn to_opaque(self) -> usize {
        let slot = self.slot.queue * Slot::POSITIONS + self.slot.position;
        slot << 2 | usize::from(self.is_dated_by_row) << 1 | usize::from(self.asks_for_partition)
    }

    pub(crate) fn from_opaque(opaque: usize) -> Self {
        Self {
            slot: Slot { queue: (opaque >> 2) / Slot::POSITIONS, position: (opaque >> 2) % Slot::POSITIONS },
            asks_for_partition: opaque & 1 == 1,
            is_dated_by_row: opaque & 2 == 2,
        }
    }
}

/// The delivery report for one record.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) slot: Slot,
    pub(crate) outcome: Result<Written, Box<DeliveryError>>,
}

/// Where a record was written.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Written {
    pub(crate) partition: i32,
    /// The broker that acknowledged the record.
    pub(crate) leader: i32,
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

    fn report(queue: usize) -> Report {
        Report { slot: Slot { queue, position: 0 }, outcome: Ok(Written { partition: 0, leader: 1 }) }
    }

    fn queues(reports: &[Report]) -> Vec<usize> {
        reports.iter().map(|report| report.slot.queue).collect()
    }

    #[test]
    fn tag_round_trips() {
        for (asks_for_partition, is_dated_by_row) in [(false, false), (true, false), (false, true), (true, true)] {
            for (queue, position) in [(0, 0), (0, 1), (1, 0), (65_535, Slot::POSITIONS - 1)] {
                let tag = Tag { slot: Slot { queue, position }, asks_for_partition, is_dated_by_row };
                assert_eq!(Tag::from_opaque(tag.to_opaque()), tag);
            }
        }
    }

    #[tokio::test]
    async fn reports_come_out_once_and_in_order() {
        let inbox = Arc::new(Inbox::default());
        let sender = Arc::clone(&inbox);
        let thread = std::thread::spawn(move || (0..10_000).for_each(|queue| sender.put(report(queue))));
        let mut taken = Vec::new();
        while taken.len() < 10_000 {
            inbox.arrived().await;
            inbox.take(&mut taken);
        }
        thread.join().unwrap();
        assert_eq!(queues(&taken), (0..10_000).collect::<Vec<_>>());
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
