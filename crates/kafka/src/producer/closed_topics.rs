//! Returns the records of a missing or denied topic before they reach librdkafka, for a caller that defers them.
//!
//! librdkafka would take seconds to report such a topic, and the failure would withdraw the records of all others. The
//! records instead wait for a lookup of the topic, and fail together if it is closed. That needs no reset.

use rdkafka::producer::Producer as _;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::Delivery;

use super::Producer;

impl Producer {
    /// Reports the records of a missing or denied topic as deferred, and goes on with the other topics.
    pub fn defer_closed_routes(&mut self) {
        self.defers_closed_routes = true;
    }

    /// Fails a topic's records if its last lookup found it closed, and returns whether it did.
    pub(super) fn defer_topic(&mut self, topic: usize) -> bool {
        if !self.defers_closed_routes {
            return false;
        }
        let Some(code) = self.counts.refusal(topic) else { return false };
        let Some(entries) = self.batcher.withdraw_unassigned(topic) else { return false };
        let name = self.counts.name(topic);
        for entry in entries {
            let cause = self.client().context().failure(code, &entry.record.error(code, name).record());
            let failure = Failure { class: Class::Route, is_untried: true, ..cause };
            self.deferred.push(Delivery { ticket: entry.ticket, outcome: Err(failure) });
        }
        true
    }
}
