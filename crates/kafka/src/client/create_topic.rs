//! Creates a topic with librdkafka's own calls, because rdkafka drops the broker's reason for a refusal.

#![allow(unsafe_code, reason = "calls into C")]

use std::ffi::{CStr, CString};
use std::ptr;
use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions, ConfigResource, ResourceSpecifier};
use rdkafka::bindings as c;
use rdkafka::client::DefaultClientContext;
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::runtime::Handle;

use super::topic_configs::value_of;
use crate::settings::Settings;

const TIMEOUT_MS: i32 = 10_000;

/// The time limit for each step of reading a broker's defaults.
const DEFAULTS_TIMEOUT_MS: u16 = 2000;

const MIN_IN_SYNC: &str = "min.insync.replicas";

/// Stands for a number that the brokers choose.
const BROKERS_DEFAULT: i32 = -1;

/// The answers of a cluster that has too few brokers, or that chooses the replication factor itself. Confluent's replica
/// placement answers `INVALID_REQUEST`.
const FACTOR_REFUSALS: [Code; 4] =
    [Code::InvalidReplicationFactor, Code::PolicyViolation, Code::InvalidConfig, Code::InvalidRequest];

type Admin = AdminClient<DefaultClientContext>;

/// A topic to create. A number of -1 stands for the broker's default.
pub(crate) struct NewTopic<'a> {
    pub(crate) name: &'a str,
    pub(crate) partitions: i32,
    pub(crate) replication_factor: i32,
    pub(crate) config: Vec<(&'a str, &'a str)>,
}

/// Why a topic was not created.
pub(crate) struct Refusal {
    pub(crate) code: Code,
    pub(crate) reason: String,
}

impl NewTopic<'_> {
    /// Returns `false` if the topic exists already. Blocks the thread.
    pub(crate) fn create(&self, settings: &Settings) -> Result<bool, Refusal> {
        let admin = super::admin(settings)
            .map_err(|error| refusal(Code::InvalidConfig, &super::creation_problem(&error).without_code()))?;
        let needs_defaults = self.replication_factor == BROKERS_DEFAULT || self.may_need_min_in_sync();
        let broker = if needs_defaults { broker_config(&admin) } else { None };
        let broker_default = |name: &str| value_of(broker.as_ref()?, name)?.parse().ok();
        for replication_factor in self.safer_factors(broker_default("default.replication.factor")) {
            let safer = Self { replication_factor, config: self.config.clone(), ..*self };
            match safer.create_with(&admin, broker_default) {
                Err(refusal) if FACTOR_REFUSALS.contains(&refusal.code) => {}
                outcome => return outcome,
            }
        }
        self.create_with(&admin, broker_default)
    }

    /// Returns the replication factors to try before the brokers' default, which is 1 unless someone has changed it.
    ///
    /// The controller's answer decides how many brokers there are, because the metadata lacks those that are restarting.
    fn safer_factors(&self, brokers_default: Option<i32>) -> Vec<i32> {
        if self.replication_factor != BROKERS_DEFAULT {
            return Vec::new();
        }
        [3, 2].into_iter().filter(|factor| Some(*factor) > brokers_default).collect()
    }

    /// A topic with three replicas gets `min.insync.replicas=2`. With Kafka's default of 1, a broker acknowledges a
    /// record that only it has.
    fn create_with(&self, admin: &Admin, broker_default: impl Fn(&str) -> Option<i32>) -> Result<bool, Refusal> {
        if self.may_need_min_in_sync() && self.needs_min_in_sync(broker_default) {
            match self.request(admin, &[&self.config[..], &[(MIN_IN_SYNC, "2")]].concat()) {
                // Some services choose this setting themselves.
                Err(Refusal { code: Code::PolicyViolation | Code::InvalidConfig, .. }) => {}
                outcome => return outcome,
            }
        }
        self.request(admin, &self.config)
    }

    fn may_need_min_in_sync(&self) -> bool {
        !matches!(self.replication_factor, 1 | 2) && self.config.iter().all(|(name, _)| *name != MIN_IN_SYNC)
    }

    /// A stricter default of the brokers stays. With too few replicas, the setting would block every write.
    fn needs_min_in_sync(&self, broker_default: impl Fn(&str) -> Option<i32>) -> bool {
        let replicas = match self.replication_factor {
            BROKERS_DEFAULT => broker_default("default.replication.factor"),
            replicas => Some(replicas),
        };
        replicas >= Some(3) && broker_default(MIN_IN_SYNC).is_none_or(|default| default < 2)
    }

    fn request(&self, admin: &Admin, config: &[(&str, &str)]) -> Result<bool, Refusal> {
        let invalid = || refusal(Code::InvalidConfig, "its name or one of its settings is invalid");
        let text = |text: &str| CString::new(text).map_err(|_| invalid());
        let name = text(self.name)?;
        let config = config.iter().map(|(name, value)| Ok((text(name)?, text(value)?)));
        let config: Vec<(CString, CString)> = config.collect::<Result<_, _>>()?;
        let client = admin.inner().native_ptr();
        // SAFETY: `admin` outlives the queue. librdkafka copies the strings and the topic, and each object is destroyed
        // once. The result is copied before its event is destroyed.
        let outcome = unsafe {
            let mut topic =
                c::rd_kafka_NewTopic_new(name.as_ptr(), self.partitions, self.replication_factor, ptr::null_mut(), 0);
            if topic.is_null() {
                return Err(invalid());
            }
            for (name, value) in &config {
                c::rd_kafka_NewTopic_set_config(topic, name.as_ptr(), value.as_ptr());
            }
            let queue = c::rd_kafka_queue_new(client);
            c::rd_kafka_CreateTopics(client, &raw mut topic, 1, ptr::null(), queue);
            let event = c::rd_kafka_queue_poll(queue, TIMEOUT_MS);
            let outcome = (!event.is_null()).then(|| outcome_of(event));
            c::rd_kafka_event_destroy(event);
            c::rd_kafka_queue_destroy(queue);
            c::rd_kafka_NewTopic_destroy(topic);
            outcome
        };
        match outcome.unwrap_or_else(|| refusal(Code::OperationTimedOut, "the brokers did not answer in time")) {
            Refusal { code: Code::NoError, .. } => Ok(true),
            Refusal { code: Code::TopicAlreadyExists, .. } => Ok(false),
            refusal => Err(refusal),
        }
    }
}

fn refusal(code: Code, reason: &str) -> Refusal {
    Refusal { code, reason: reason.to_owned() }
}

/// Returns the settings of one broker. They have no entries without the ACL `DescribeConfigs` on the cluster.
fn broker_config(admin: &Admin) -> Option<ConfigResource> {
    // SAFETY: the client outlives the call.
    let broker = unsafe { c::rd_kafka_controllerid(admin.inner().native_ptr(), DEFAULTS_TIMEOUT_MS.into()) };
    if broker < 0 {
        return None;
    }
    let options = AdminOptions::new().request_timeout(Some(Duration::from_millis(DEFAULTS_TIMEOUT_MS.into())));
    let described = Handle::current().block_on(admin.describe_configs(&[ResourceSpecifier::Broker(broker)], &options));
    described.ok()?.pop()?.ok()
}

/// # Safety
/// The event must be the result of a request for one topic.
unsafe fn outcome_of(event: *mut c::rd_kafka_event_t) -> Refusal {
    // SAFETY: the event owns its results and their strings. A request that has failed has no results.
    unsafe {
        let mut count = 0;
        let topics =
            c::rd_kafka_CreateTopics_result_topics(c::rd_kafka_event_CreateTopics_result(event), &raw mut count);
        let (error, reason) = match count {
            0 => (c::rd_kafka_event_error(event), c::rd_kafka_event_error_string(event)),
            _ => (c::rd_kafka_topic_result_error(*topics), c::rd_kafka_topic_result_error_string(*topics)),
        };
        let code = Code::from(error);
        let reason = (!reason.is_null()).then(|| CStr::from_ptr(reason).to_string_lossy().into_owned());
        Refusal { code, reason: reason.unwrap_or_else(|| code.to_string()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_without_a_replication_factor_gets_as_many_replicas_as_it_can_up_to_three() {
        for (replication_factor, brokers_default, expected) in [
            (-1, Some(1), &[3, 2][..]),
            (-1, None, &[3, 2]),
            (-1, Some(2), &[3]),
            (-1, Some(3), &[]),
            (-1, Some(5), &[]),
            (1, Some(1), &[]),
        ] {
            let topic = NewTopic { name: "orders", partitions: 1, replication_factor, config: Vec::new() };
            assert_eq!(topic.safer_factors(brokers_default), expected, "{replication_factor} {brokers_default:?}");
        }
    }

    #[test]
    fn only_a_topic_with_three_replicas_and_no_stricter_setting_gets_min_in_sync() {
        for (replication_factor, config, broker, expected) in [
            (3, &[][..], None, true),
            (3, &[], Some((1, 1)), true),
            (-1, &[], Some((3, 1)), true),
            (5, &[], Some((5, 3)), false),
            (3, &[(MIN_IN_SYNC, "1")], None, false),
            (2, &[], Some((3, 1)), false),
            (-1, &[], Some((1, 1)), false),
            (-1, &[], None, false),
        ] {
            let topic = NewTopic { name: "orders", partitions: 1, replication_factor, config: config.to_vec() };
            let default = |name: &str| broker.map(|(factor, min)| if name == MIN_IN_SYNC { min } else { factor });
            let is_set = topic.may_need_min_in_sync() && topic.needs_min_in_sync(default);
            assert_eq!(is_set, expected, "{replication_factor} {config:?} {broker:?}");
        }
    }
}
