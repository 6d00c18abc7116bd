//! The settings with which a queue loses confirmed messages.

use serde_json::Value;
use walpost_sink::SHORT_RETENTION_SECONDS;

/// A queue, as the management API describes it.
pub(super) struct Queue {
    pub(super) settings: Value,
    /// Whether the broker's quorum queues have a delivery limit by default.
    pub(super) limits_deliveries: bool,
}

impl Queue {
    fn setting(&self, name: &str) -> Option<&Value> {
        let argument = self.settings["arguments"].get(format!("x-{name}"));
        let policy = self.settings["effective_policy_definition"].get(name);
        // Only for a quorum queue's overflow does a policy take precedence over the argument.
        if name == "overflow" && self.settings["type"] == "quorum" { policy.or(argument) } else { argument.or(policy) }
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.setting(name)?.as_str()
    }

    /// Returns whether it refuses messages now. The counts are a few seconds old.
    pub(super) fn is_full(&self) -> bool {
        let has_reached = |limit: &str, count: &str| {
            let limit = self.setting(limit).and_then(Value::as_u64);
            limit.is_some_and(|limit| self.settings[count].as_u64() >= Some(limit))
        };
        let is_at_limit =
            has_reached("max-length", "messages_ready") || has_reached("max-length-bytes", "message_bytes_ready");
        is_at_limit && self.rejects()
    }

    /// A quorum queue treats reject-publish-dlx as drop-head.
    fn rejects(&self) -> bool {
        match self.text("overflow") {
            Some("reject-publish-dlx") => self.settings["type"] == "classic",
            overflow => overflow == Some("reject-publish"),
        }
    }

    /// Returns whether its limits can remove a message.
    pub(super) fn can_drop(&self) -> bool {
        self.risks(false) != self.risks(true)
    }

    /// Returns each warning with its remedy. `keeps_dead_letters` says whether what it drops reaches another queue.
    pub(super) fn risks(&self, keeps_dead_letters: bool) -> Vec<(&'static str, &'static str)> {
        let queue = &self.settings;
        let has = |name: &str| self.setting(name).is_some();
        if queue["type"] == "stream" {
            let is_brief = self.text("max-age").and_then(seconds).is_some_and(|age| age < SHORT_RETENTION_SECONDS);
            let risk = ("it can drop unread events within a day", "limit the stream only by a longer max-age");
            return Vec::from_iter((is_brief || has("max-length-bytes")).then_some(risk));
        }
        let mut risks = Vec::new();
        if queue["durable"] == false || queue["auto_delete"] == true || queue["exclusive"] == true || has("expires") {
            risks.push(("it is temporary, and its events disappear with it", "use a quorum queue that never expires"));
        } else if queue["type"] == "classic" {
            risks.push(("a classic queue can lose confirmed events when its node fails", "use a quorum queue"));
        }

        if (has("max-length") || has("max-length-bytes")) && !self.rejects() && !keeps_dead_letters {
            risks.push(("it drops its oldest events when it is full", "set its overflow to reject-publish"));
        }
        let delivery_limit = self.setting("delivery-limit").and_then(Value::as_i64);
        let is_limited = delivery_limit.map_or(self.limits_deliveries, |limit| limit >= 0);
        if queue["type"] == "quorum" && is_limited && !keeps_dead_letters {
            let remedy = "set its delivery-limit to -1, or give it a dead-letter exchange with such a queue";
            risks.push(("it drops events that consumers fail to process too often, by default 20 times", remedy));
        }
        if has("message-ttl") && !keeps_dead_letters {
            risks.push(("it drops events that outlive its message-ttl", "give it a dead-letter exchange with a queue"));
        }
        risks
    }
}

/// Parses a `max-age`, unless its unit is a day or more.
fn seconds(age: &str) -> Option<u64> {
    let in_unit = |(unit, factor)| age.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(factor);
    [('s', 1), ('m', 60), ('h', 3600)].into_iter().find_map(in_unit)
}
