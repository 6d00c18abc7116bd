//! The librdkafka calls for which rdkafka has no suitable safe wrapper.
//!
//! This module, `create_topic`, `token` and `bearer::receiver` contain all the crate's `unsafe` code.
//! `cargo xtask sanitize` runs it under AddressSanitizer.

#![allow(unsafe_code, reason = "calls into C")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::os::fd::{FromRawFd as _, OwnedFd};
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use bytes::Bytes;
use rdkafka::IntoOpaque;
use rdkafka::bindings::rd_kafka_vtype_t::*;
use rdkafka::bindings::{self as c};
use rdkafka::message::BorrowedMessage;
use rdkafka::producer::{BaseProducer, Producer as _};
use rdkafka::types::{RDKafkaErrorCode as Code, RDKafkaRespErr};
use walpost_core::record::Header;

use crate::client::context::Context;
use crate::client::message::Message;
use crate::client::token::Token;
use crate::oauth::Authenticated;

/// Values of at least this many bytes are passed to librdkafka without a copy. Shorter ones are copied into memory that
/// librdkafka allocates for the message anyway.
const ZERO_COPY_MIN_BYTES: usize = 1024;

/// The requests in flight per connection. It matches the producer's limit on batches.
const REQUESTS_PER_CONNECTION: usize = 100;

/// A client and its event queue.
pub(crate) struct Handle {
    producer: Authenticated<BaseProducer<Context>>,
    events: *mut c::rd_kafka_queue_t,
    wakeup: Arc<SyncSender<()>>,
}

/// A cached topic handle. Producing by name would search the list of all topics, under a lock, for every record.
pub(crate) struct Topic {
    topic: NonNull<c::rd_kafka_topic_t>,
    handle: Arc<Handle>,
}

// SAFETY: librdkafka's queues and topics have their own locks, and any thread may use and destroy them.
unsafe impl Send for Handle {}
unsafe impl Sync for Handle {}
unsafe impl Send for Topic {}
unsafe impl Sync for Topic {}

impl Handle {
    /// Wraps a producer. `wakeup` receives a message whenever the event queue becomes non-empty.
    pub(crate) fn new(producer: Authenticated<BaseProducer<Context>>, wakeup: SyncSender<()>) -> Self {
        unsafe extern "C" fn on_event(_: *mut c::rd_kafka_t, wakeup: *mut c_void) {
            // SAFETY: this is the pointer registered below. A full channel already holds a wakeup.
            let _ = unsafe { &*wakeup.cast::<SyncSender<()>>() }.try_send(());
        }
        let wakeup = Arc::new(wakeup);
        // SAFETY: the client and `wakeup` live until `drop` has removed the callback. The callback calls no librdkafka
        // function.
        unsafe {
            let events = c::rd_kafka_queue_get_main(producer.client().native_ptr());
            c::rd_kafka_queue_cb_event_enable(events, Some(on_event), Arc::as_ptr(&wakeup).cast_mut().cast());
            Self { producer, events, wakeup }
        }
    }

    pub(crate) fn producer(&self) -> &BaseProducer<Context> {
        &self.producer
    }

    pub(crate) fn wakeup(&self) -> &SyncSender<()> {
        &self.wakeup
    }

    pub(crate) fn has_events(&self) -> bool {
        // SAFETY: this handle owns its reference to the queue until `drop`.
        unsafe { c::rd_kafka_queue_length(self.events) > 0 }
    }

    /// Passes the brokers' throttle times to the context. rdkafka has no such callback.
    pub(crate) fn report_throttling(&self) {
        unsafe extern "C" fn on_throttle(
            _: *mut c::rd_kafka_t,
            _: *const c_char,
            broker: i32,
            pause_ms: i32,
            context: *mut c_void,
        ) {
            if let Ok(pause_ms @ 1..) = u64::try_from(pause_ms) {
                // SAFETY: rdkafka makes the context the client's opaque pointer. Only a poll runs this callback.
                unsafe { &*context.cast::<Context>() }.on_throttle(broker, pause_ms);
            }
        }
        // SAFETY: as in `set_property`, this stores one aligned value. Broker threads only compare it with null.
        unsafe { c::rd_kafka_conf_set_throttle_cb(c::rd_kafka_conf(self.native()).cast_mut(), Some(on_throttle)) };
    }

    /// Reports each closed connection to the context, before the client fails or repeats that connection's requests.
    ///
    /// The error callback and the log are no alternative, because librdkafka omits a disconnect like the previous one.
    /// The test `commit_that_lost_its_connection_closes_the_sink` fails if a new version ignores the change.
    pub(crate) fn report_closed_connections(&self) {
        unsafe extern "C" fn close(socket: c_int, context: *mut c_void) -> c_int {
            // SAFETY: rdkafka makes the context the client's opaque pointer, and frees it after the client's threads
            // have exited. librdkafka leaves it to this callback to close the socket, and does not use it again.
            unsafe {
                (*context.cast::<Context>()).on_connection_closed();
                drop(OwnedFd::from_raw_fd(socket));
            }
            0
        }
        // SAFETY: as in `set_property`, this stores one aligned value. Until then, librdkafka closes sockets itself.
        unsafe { c::rd_kafka_conf_set_closesocket_cb(c::rd_kafka_conf(self.native()).cast_mut(), Some(close)) };
    }

    /// Allows more than five requests in flight per connection. Call it right after creating the client, because a
    /// connection reads the limit when it is established.
    ///
    /// A broker remembers a producer's last five batches *per partition*, so idempotence allows five requests per
    /// partition. librdkafka enforces that (`rd_kafka_toppar_producer_serve`). When it creates a client, it also
    /// rejects more than five per connection, like the Java client. But its requests carry only one partition each, so
    /// a broker could then receive only five partitions' records per round trip.
    ///
    /// librdkafka does not promise that its configuration can change after creation. The test
    /// `batches_of_many_partitions_share_a_round_trip` fails if a new version ignores the change.
    pub(crate) fn raise_requests_per_connection(&self) {
        self.set_limit(c"max.in.flight.requests.per.connection", REQUESTS_PER_CONNECTION);
    }

    /// Sets `batch.num.messages`, which a broker thread reads whenever it serves a partition. The partition's lock makes
    /// the new limit visible together with the next record.
    ///
    /// The test `single_record_is_sent_without_a_flush` fails if a new version of librdkafka ignores the change.
    pub(crate) fn set_records_per_request(&self, records: usize) {
        self.set_limit(c"batch.num.messages", records);
    }

    /// Sets `allow.auto.create.topics`, which the client reads for each metadata request.
    ///
    /// The test `idle_relay_lists_and_creates_no_topics` fails if a new version of librdkafka ignores the change.
    pub(crate) fn allow_topic_creation(&self, is_allowed: bool) {
        self.set_limit(c"allow.auto.create.topics", usize::from(is_allowed));
    }

    /// Turns off the debug lines about the producer ID and about transactions.
    pub(crate) fn stop_debugging_eos(&self) {
        self.set_property(c"debug", "-eos");
    }

    /// Changes an integer or boolean property of the running client. The limit must be within the property's range.
    fn set_limit(&self, name: &CStr, limit: usize) {
        self.set_property(name, &limit.to_string());
    }

    /// Changes a property of the running client. librdkafka must store that property as an `int`.
    fn set_property(&self, name: &CStr, value: &str) {
        let value = format!("{value}\0");
        let mut text = [0; 128];
        // SAFETY: the configuration is a mutable part of the client. Setting an integer property stores one aligned
        // `int` and allocates nothing. A broker thread that reads it meanwhile gets the old value or the new one, and
        // both are valid. Both strings are NUL-terminated.
        let result = unsafe {
            let config = c::rd_kafka_conf(self.native()).cast_mut();
            c::rd_kafka_conf_set(config, name.as_ptr(), value.as_ptr().cast(), text.as_mut_ptr(), text.len())
        };
        debug_assert_eq!(result, c::rd_kafka_conf_res_t::RD_KAFKA_CONF_OK, "{name:?}={value}");
    }

    /// Adds brokers to the client, without resolving names or waiting for a connection.
    pub(crate) fn add_brokers(&self, servers: &CStr) {
        // SAFETY: the function takes the client's lock and copies the string, which is NUL-terminated.
        unsafe { c::rd_kafka_brokers_add(self.native(), servers.as_ptr()) };
    }

    /// Whether this broker answers a request for a topic's settings, even with a denial. Blocks for at most `limit`.
    ///
    /// It must not be a metadata request of the admin API, whose response can make librdkafka abort the process.
    pub(crate) fn ping(&self, broker: i32, topic: &str, limit: Duration) -> bool {
        // librdkafka creates no resource with an empty name.
        let Some(topic) = CString::new(topic).ok().filter(|topic| !topic.is_empty()) else { return false };
        // SAFETY: the setters get no room for a message, and write none. The request copies the name and the options,
        // and holds its own reference to the queue, so all may be destroyed while it runs. Each is destroyed once.
        unsafe {
            let operation = c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS;
            let options = c::rd_kafka_AdminOptions_new(self.native(), operation);
            // The setters fail only for values out of range; the request then uses the defaults.
            c::rd_kafka_AdminOptions_set_broker(options, broker, ptr::null_mut(), 0);
            c::rd_kafka_AdminOptions_set_request_timeout(options, millis(limit), ptr::null_mut(), 0);
            let queue = c::rd_kafka_queue_new(self.native());
            let mut resource =
                c::rd_kafka_ConfigResource_new(c::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC, topic.as_ptr());
            c::rd_kafka_DescribeConfigs(self.native(), &raw mut resource, 1, options, queue);
            c::rd_kafka_ConfigResource_destroy(resource);
            c::rd_kafka_AdminOptions_destroy(options);
            let event = c::rd_kafka_queue_poll(queue, millis(limit));
            let is_answered = !event.is_null() && outcome(c::rd_kafka_event_error(event)).is_ok();
            c::rd_kafka_event_destroy(event);
            c::rd_kafka_queue_destroy(queue);
            is_answered
        }
    }

    /// Sends all queued records without lingering. Blocks until all are reported or `limit` passes, and returns whether
    /// all were reported.
    ///
    /// rdkafka's own flush checks only every 100 ms, and lets records linger in between.
    pub(crate) fn flush(&self, limit: Duration) -> bool {
        // SAFETY: any thread may flush. No callback runs, because rdkafka configures delivery reports as events.
        outcome(unsafe { c::rd_kafka_flush(self.native(), millis(limit)) }).is_ok()
    }

    /// Returns the native client, which is valid as long as `self` is borrowed.
    fn native(&self) -> *mut c::rd_kafka_t {
        self.producer.client().native_ptr()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // SAFETY: librdkafka invokes and removes the callback under the same lock, so it cannot run afterwards. The
        // client is destroyed after its queue.
        unsafe {
            c::rd_kafka_queue_cb_event_enable(self.events, None, ptr::null_mut());
            c::rd_kafka_queue_destroy(self.events);
        }
    }
}

impl Topic {
    pub(crate) fn new(handle: &Arc<Handle>, name: &str) -> Result<Self, Code> {
        let name = CString::new(name).map_err(|_| Code::InvalidTopic)?;
        // SAFETY: the name is copied. With a null configuration, the topic uses the client's.
        let topic = unsafe { c::rd_kafka_topic_new(handle.native(), name.as_ptr(), ptr::null_mut()) };
        // SAFETY: the function reads a thread-local variable.
        let topic = NonNull::new(topic).ok_or_else(|| Code::from(unsafe { c::rd_kafka_last_error() }))?;
        Ok(Self { topic, handle: Arc::clone(handle) })
    }

    /// Queues a record for `partition`, or for one that the client chooses. The delivery report returns `number`, whose
    /// highest bit must be clear.
    ///
    /// A timestamp of 0 becomes 1 ms, because librdkafka treats 0 as "now" and a duplicate must carry the same
    /// timestamp.
    pub(crate) fn produce(&self, record: &Message, partition: Option<i32>, number: usize) -> Result<(), Code> {
        let retained = record.value.as_ref().filter(|value| value.len() >= ZERO_COPY_MIN_BYTES).cloned();
        let flags = if retained.is_some() { 0 } else { c::RD_KAFKA_MSG_F_COPY };
        let value = parts(retained.as_ref().or(record.value.as_ref()));
        let key = parts(record.key.as_ref());
        let headers = headers(&record.headers);
        let token = Token { number, retained }.into_ptr();
        // SAFETY: each argument has the type that its `RD_KAFKA_V_*` macro in rdkafka.h gives it. The key is copied.
        // The value is either copied or kept alive by the token until the delivery report.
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
        // SAFETY: if the client rejects a record, it keeps none of these pointers and sends no delivery report.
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
        // SAFETY: this releases our only reference, and the client is still alive. In-flight records hold their own
        // references.
        unsafe { c::rd_kafka_topic_destroy(self.topic.as_ptr()) };
    }
}

/// Returns the ID of the broker that acknowledged a record.
pub(crate) fn broker_of(record: &BorrowedMessage<'_>) -> i32 {
    // SAFETY: the message is valid while it is borrowed, and the function only reads a field.
    unsafe { c::rd_kafka_message_broker_id(record.ptr()) }
}

/// Returns a native header list of exactly the needed size, which the caller owns, or null if there are no headers.
fn headers(headers: &[Header]) -> *mut c::rd_kafka_headers_t {
    if headers.is_empty() {
        return ptr::null_mut();
    }
    // SAFETY: names and values are copied using explicit lengths. Neither call can fail.
    unsafe {
        let list = c::rd_kafka_headers_new(headers.len());
        for Header { name, value } in headers {
            let (value, length) = parts(value.as_ref());
            c::rd_kafka_header_add(list, name.as_ptr().cast(), name.len().cast_signed(), value, length.cast_signed());
        }
        list
    }
}

/// Returns a pointer and a length. The pointer is null for `None`, but not for empty bytes.
fn parts(bytes: Option<&Bytes>) -> (*const c_void, usize) {
    bytes.map_or((ptr::null(), 0), |bytes| (bytes.as_ptr().cast(), bytes.len()))
}

fn millis(limit: Duration) -> i32 {
    i32::try_from(limit.as_millis()).unwrap_or(i32::MAX)
}

fn outcome(error: RDKafkaRespErr) -> Result<(), Code> {
    if error == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR { Ok(()) } else { Err(error.into()) }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;
    use std::time::Instant;

    use rdkafka::mocking::MockCluster;
    use rdkafka::producer::BaseRecord;

    use super::*;
    use crate::client::Client;
    use crate::{Limits, Settings};

    /// The mock cluster does not describe settings, so the test can only compare the two results.
    #[test]
    fn ping_survives_a_cluster_that_lists_no_brokers() {
        let host: BaseProducer = rdkafka::ClientConfig::new().set("test.mock.num.brokers", "1").create().unwrap();
        // SAFETY: the cluster and its list of servers live as long as `host`.
        let cluster = unsafe { c::rd_kafka_handle_mock_cluster(host.client().native_ptr()) };
        let servers = unsafe { CStr::from_ptr(c::rd_kafka_mock_cluster_bootstraps(cluster)) }.to_str().unwrap();
        let limits = Limits { records: 10, bytes: 16 << 20 };
        let settings = Settings::from_properties([("bootstrap.servers", servers)], limits).unwrap();
        let client = Client::new(&settings, Context::new(&settings)).unwrap();
        let limit = Duration::from_secs(60);
        client.client().fetch_metadata(None, limit).unwrap();
        let before = client.raw().ping(1, "orders", limit);

        // SAFETY: as above.
        outcome(unsafe { c::rd_kafka_mock_broker_remove_from_metadata(cluster, 1) }).unwrap();
        assert_eq!(client.raw().ping(1, "orders", limit), before);
    }

    #[test]
    fn single_record_is_sent_without_a_flush() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("orders", 1, 1).unwrap();
        let servers = cluster.bootstrap_servers();
        let limits = Limits { records: 10, bytes: 16 << 20 };
        let settings = Settings::from_properties([("bootstrap.servers", servers.as_str())], limits).unwrap();
        let mut config = settings.producer_config();
        config.set("linger.ms", "600000");
        let producer: BaseProducer<Context> = config.create_with_context(Context::new(&settings)).unwrap();
        let producer = Authenticated::new(&settings, producer, |producer| producer.client().native_ptr()).unwrap();
        let handle = Handle::new(producer, sync_channel(1).0);

        handle.set_records_per_request(1);
        let record = BaseRecord::<(), _, _>::with_opaque_to("orders", Token { number: 0, retained: None });
        assert!(handle.producer().send(record.payload("event")).is_ok());

        let deadline = Instant::now() + Duration::from_secs(60);
        let mut reports = Vec::new();
        while handle.producer().context().inbox().take(&mut reports) == 0 {
            assert!(Instant::now() < deadline, "the record is waiting for linger.ms");
            handle.producer().poll(Duration::from_millis(10));
        }
        assert!(reports[0].outcome.is_ok());
    }
}
