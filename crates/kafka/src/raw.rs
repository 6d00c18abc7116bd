//! The calls of librdkafka of which rdkafka has no safe form, or none that will do. All `unsafe` of this crate stands here.

#![allow(unsafe_code, reason = "calls into C")]

use std::ffi::CStr;
use std::time::Duration;

use rdkafka::bindings::{rd_kafka_brokers_add, rd_kafka_flush};
use rdkafka::producer::{Producer as _, ThreadedProducer};
use rdkafka::types::RDKafkaRespErr;

use crate::context::Context;

/// Tells the client of brokers. Looks up no name and waits for none of them.
pub(crate) fn add_brokers(client: &ThreadedProducer<Context>, servers: &CStr) {
    // SAFETY: the handle lives as long as the client is borrowed; the function takes the handle's lock, and copies the text, which ends with a NUL.
    unsafe { rd_kafka_brokers_add(client.client().native_ptr(), servers.as_ptr()) };
}

/// Has all that is queued sent without lingering, and blocks until it is reported or the time is over; answers whether it is.
///
/// rdkafka's own flush looks only every 100 ms, and lets records linger in between.
pub(crate) fn flush(client: &ThreadedProducer<Context>, limit: Duration) -> bool {
    let millis = i32::try_from(limit.as_millis()).unwrap_or(i32::MAX);
    // SAFETY: the handle lives as long as the client is borrowed, and any thread may flush. Nothing is called back: rdkafka has reports come as
    // events, which its own thread takes.
    unsafe { rd_kafka_flush(client.client().native_ptr(), millis) == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR }
}
