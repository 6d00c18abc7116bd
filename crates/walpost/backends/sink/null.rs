//! A sink that discards every record, for measuring the relay without a broker.

use std::future::pending;

use walpost_core::diagnostics::failure::Failure;
use walpost_core::port::{Delivery, Refusal, Sink, Ticket, Window};
use walpost_core::record::Record;

/// Acknowledges every record immediately. Only the caller limits how many reports wait for
/// [`next_deliveries`](Sink::next_deliveries).
#[derive(Debug, Default)]
pub(crate) struct Null {
    settled: Vec<Ticket>,
}

impl Null {
    /// Returns the remaining delivery reports.
    pub(super) fn close(self) -> Vec<Delivery> {
        self.settled.into_iter().map(delivered).collect()
    }
}

fn delivered(ticket: Ticket) -> Delivery {
    Delivery { ticket, outcome: Ok(()) }
}

impl Sink for Null {
    fn window(&self) -> Window {
        Window::SMALLEST
    }

    fn publish(&mut self, ticket: Ticket, _: &Record) -> Result<(), Refusal> {
        self.settled.push(ticket);
        Ok(())
    }

    async fn next_deliveries(&mut self, into: &mut Vec<Delivery>) {
        if self.settled.is_empty() {
            // Only `publish` adds reports, and it cannot be called while this future borrows the sink.
            return pending().await;
        }
        into.extend(self.settled.drain(..).map(delivered));
    }

    async fn reset(&mut self) -> Result<(), Failure> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backends::sink::line::tests::record;

    #[tokio::test]
    async fn acknowledges_each_record_immediately_and_once() {
        let mut sink = Null::default();
        let mut deliveries = Vec::new();
        for number in 0..3 {
            sink.publish(Ticket(number), &record()).unwrap();
        }
        sink.reset().await.unwrap();
        sink.next_deliveries(&mut deliveries).await;
        let expected: Vec<_> = (0..3).map(|number| Delivery { ticket: Ticket(number), outcome: Ok(()) }).collect();
        assert_eq!(deliveries, expected);
        tokio::select! {
            biased;
            () = sink.next_deliveries(&mut deliveries) => panic!("unexpected delivery report"),
            () = std::future::ready(()) => {}
        }
    }
}
