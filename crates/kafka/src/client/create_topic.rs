//! Creates a topic with librdkafka's own calls, because rdkafka drops the broker's reason for a refusal.

#![allow(unsafe_code, reason = "calls into C")]

use std::ffi::{CStr, CString};
use std::ptr;

use rdkafka::bindings as c;
use rdkafka::types::RDKafkaErrorCode as Code;

use crate::settings::Settings;

const TIMEOUT_MS: i32 = 10_000;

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
        let refusal = |code, reason: &str| Refusal { code, reason: reason.to_owned() };
        let invalid = || refusal(Code::InvalidConfig, "its name or one of its settings is invalid");
        let admin = super::admin(settings)
            .map_err(|error| refusal(Code::InvalidConfig, &super::creation_error_message(&error)))?;
        let text = |text: &str| CString::new(text).map_err(|_| invalid());
        let name = text(self.name)?;
        let config = self.config.iter().map(|(name, value)| Ok((text(name)?, text(value)?)));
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
