//! The calls of librdkafka of which rdkafka has no safe form, or none that will do. All `unsafe` of this crate stands here, and
//! `cargo xtask sanitize` runs it under AddressSanitizer.

#![allow(unsafe_code, reason = "calls into C")]

use std::ffi::{CStr, CString, c_void};
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use bytes::Bytes;
use rdkafka::IntoOpaque;
use rdkafka::bindings::rd_kafka_vtype_t::*;
use rdkafka::bindings::{self as c};
use rdkafka::producer::{BaseProducer, Producer as _};
use rdkafka::types::{RDKafkaErrorCode as Code, RDKafkaRespErr};
use walpost_core::record::{Header, Record};

use crate::client::context::Context;
use crate::client::token::Token;

/// A value of so many bytes is lent to the client. A shorter one is copied, into memory that the client allocates for the record anyway.
const LENT_FROM: usize = 1024;

/// A client, and the queue of what it has to tell.
pub(crate) struct Handle {
    producer: BaseProducer<Context>,
    events: *mut c::rd_kafka_queue_t,
    bell: Arc<SyncSender<()>>,
}

/// A topic as its client knows it. By its name the client would look for it with every record: under a lock, in a list of all topics.
pub(crate) struct Topic {
    topic: NonNull<c::rd_kafka_topic_t>,
    handle: Arc<Handle>,
}

// SAFETY: librdkafka's queues and topics have locks of their own, and any thread may use and destroy them.
unsafe impl Send for Handle {}
unsafe impl Sync for Handle {}
unsafe impl Send for Topic {}
unsafe impl Sync for Topic {}

impl Handle {
    /// The bell is rung whenever an event comes and there was none.
    pub(crate) fn new(producer: BaseProducer<Context>, bell: SyncSender<()>) -> Self {
        unsafe extern "C" fn ring(_: *mut c::rd_kafka_t, bell: *mut c_void) {
            // SAFETY: it is the pointer from below. A bell that is full has been rung.
            let _ = unsafe { &*bell.cast::<SyncSender<()>>() }.try_send(());
        }
        let bell = Arc::new(bell);
        // SAFETY: client and bell live until `drop` has taken the callback away, which calls nothing of librdkafka's.
        unsafe {
            let events = c::rd_kafka_queue_get_main(producer.client().native_ptr());
            c::rd_kafka_queue_cb_event_enable(events, Some(ring), Arc::as_ptr(&bell).cast_mut().cast());
            Self { producer, events, bell }
        }
    }

    pub(crate) fn producer(&self) -> &BaseProducer<Context> {
        &self.producer
    }

    pub(crate) fn bell(&self) -> &SyncSender<()> {
        &self.bell
    }

    pub(crate) fn has_events(&self) -> bool {
        // SAFETY: the queue is ours until `drop`.
        unsafe { c::rd_kafka_queue_length(self.events) > 0 }
    }

    /// Tells the client of brokers. Looks up no name and waits for none of them.
    pub(crate) fn add_brokers(&self, servers: &CStr) {
        // SAFETY: the function takes the client's lock, and copies the text, which ends with a NUL.
        unsafe { c::rd_kafka_brokers_add(self.native(), servers.as_ptr()) };
    }

    /// Whether this broker answers a metadata request that names no topic. Blocks for at most `limit`.
    pub(crate) fn ping(&self, broker: i32, limit: Duration) -> bool {
        let mut text = [0; 128];
        // SAFETY: the setters write at most `text.len()` bytes. The request copies the options and holds its own
        // reference to the queue, so both may be destroyed while it runs. Each pointer is destroyed once.
        unsafe {
            let operation = c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECLUSTER;
            let options = c::rd_kafka_AdminOptions_new(self.native(), operation);
            // The setters fail only for values out of range; the request then uses the defaults.
            c::rd_kafka_AdminOptions_set_broker(options, broker, text.as_mut_ptr(), text.len());
            c::rd_kafka_AdminOptions_set_request_timeout(options, millis(limit), text.as_mut_ptr(), text.len());
            let queue = c::rd_kafka_queue_new(self.native());
            c::rd_kafka_DescribeCluster(self.native(), options, queue);
            c::rd_kafka_AdminOptions_destroy(options);
            let event = NonNull::new(c::rd_kafka_queue_poll(queue, millis(limit)));
            let is_answered = event.is_some_and(|event| {
                let error = c::rd_kafka_event_error(event.as_ptr());
                c::rd_kafka_event_destroy(event.as_ptr());
                outcome(error).is_ok()
            });
            c::rd_kafka_queue_destroy(queue);
            is_answered
        }
    }

    /// Has all that is queued sent without lingering, and blocks until it is reported or the time is over; answers whether it is.
    ///
    /// rdkafka's own flush looks only every 100 ms, and lets records linger in between.
    pub(crate) fn flush(&self, limit: Duration) -> bool {
        // SAFETY: any thread may flush. Nothing is called back, for rdkafka has reports come as events.
        outcome(unsafe { c::rd_kafka_flush(self.native(), millis(limit)) }).is_ok()
    }

    /// Valid as long as `self` is borrowed.
    fn native(&self) -> *mut c::rd_kafka_t {
        self.producer.client().native_ptr()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: the callback is called and taken away under the same lock, so none runs afterwards. The client goes after its queue.
        unsafe {
            c::rd_kafka_queue_cb_event_enable(self.events, None, ptr::null_mut());
            c::rd_kafka_queue_destroy(self.events);
        }
    }
}

impl Topic {
    pub(crate) fn new(handle: &Arc<Handle>, name: &str) -> Result<Self, Code> {
        let name = CString::new(name).map_err(|_| Code::InvalidTopic)?;
        // SAFETY: the name is copied; without settings the topic has those of the client.
        let topic = unsafe { c::rd_kafka_topic_new(handle.native(), name.as_ptr(), ptr::null_mut()) };
        // SAFETY: it reads a variable of this thread.
        let topic = NonNull::new(topic).ok_or_else(|| Code::from(unsafe { c::rd_kafka_last_error() }))?;
        Ok(Self { topic, handle: Arc::clone(handle) })
    }

    /// Queues a record for this partition, or for one of the client's choice. Its report brings the number back, which is at most [`Token::MAX`].
    ///
    /// A timestamp of 0 becomes 1 ms, because librdkafka takes 0 for "now", and a repeat has to carry the same timestamp.
    pub(crate) fn produce(&self, record: &Record, partition: Option<i32>, number: usize) -> Result<(), Code> {
        let lent = record.value.as_ref().filter(|value| value.len() >= LENT_FROM).cloned();
        let flags = if lent.is_some() { 0 } else { c::RD_KAFKA_MSG_F_COPY };
        let (value, key) = (parts(lent.as_ref().or(record.value.as_ref())), parts(record.key.as_ref()));
        let (headers, token) = (headers(&record.headers), Token { number, lent }.into_ptr());
        // SAFETY: each argument has the type that `RD_KAFKA_V_*` of rdkafka.h gives it. The key is copied; so is the value, or else the
        // token keeps it until the report.
        #[rustfmt::skip]
        let queued = outcome(unsafe {
            c::rd_kafka_producev(
                self.handle.native(),
                RD_KAFKA_VTYPE_RKT, self.topic.as_ptr(),
                RD_KAFKA_VTYPE_PARTITION, partition.unwrap_or(-1),
                RD_KAFKA_VTYPE_MSGFLAGS, flags,
                RD_KAFKA_VTYPE_VALUE, value.0, value.1,
                RD_KAFKA_VTYPE_KEY, key.0, key.1,
                RD_KAFKA_VTYPE_TIMESTAMP, record.timestamp_ms.max(1),
                RD_KAFKA_VTYPE_HEADERS, headers,
                RD_KAFKA_VTYPE_OPAQUE, token,
                RD_KAFKA_VTYPE_END,
            )
        });
        // SAFETY: of a record that it refuses the client keeps nothing, and reports nothing.
        queued.inspect_err(|_| unsafe {
            drop(Token::from_ptr(token));
            if !headers.is_null() {
                c::rd_kafka_headers_destroy(headers);
            }
        })
    }
}

impl Drop for Topic {
    fn drop(&mut self) {
        // SAFETY: it is our one reference, and the client still lives. Records that are on their way have references of their own.
        unsafe { c::rd_kafka_topic_destroy(self.topic.as_ptr()) };
    }
}

/// A list of just their number, which the caller owns; null for none.
fn headers(headers: &[Header]) -> *mut c::rd_kafka_headers_t {
    if headers.is_empty() {
        return ptr::null_mut();
    }
    // SAFETY: names and values are copied, by their lengths. Neither call can fail.
    unsafe {
        let list = c::rd_kafka_headers_new(headers.len());
        for Header { name, value } in headers {
            let (value, length) = parts(value.as_ref());
            c::rd_kafka_header_add(list, name.as_ptr().cast(), name.len().cast_signed(), value, length.cast_signed());
        }
        list
    }
}

/// None is null; empty bytes are not.
fn parts(bytes: Option<&Bytes>) -> (*const c_void, usize) {
    bytes.map_or((ptr::null(), 0), |bytes| (bytes.as_ptr().cast(), bytes.len()))
}

fn millis(limit: Duration) -> i32 {
    i32::try_from(limit.as_millis()).unwrap_or(i32::MAX)
}

fn outcome(error: RDKafkaRespErr) -> Result<(), Code> {
    if error == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR { Ok(()) } else { Err(error.into()) }
}
