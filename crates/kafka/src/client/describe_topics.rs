//! Reads the settings of topics over a producer's own connections.
//!
//! It uses librdkafka's own calls, because rdkafka needs another client, and drops the error of a single topic.

#![allow(unsafe_code, reason = "calls into C")]

use std::collections::HashMap;
use std::ffi::{CStr, CString, c_char};
use std::ptr;

use rdkafka::bindings as c;
use rdkafka::producer::Producer as _;
use rdkafka::types::RDKafkaErrorCode as Code;

use super::Client;

const TIMEOUT_MS: i32 = 2000;

/// A topic's settings by name, or why the broker has withheld them.
pub(crate) type Described = Result<HashMap<String, String>, Code>;

/// Returns the answer for each topic, by its name. Blocks the thread for up to two seconds.
pub(crate) fn describe(client: &Client, topics: &[&str]) -> Result<HashMap<String, Described>, Code> {
    let names: Vec<CString> = topics.iter().filter_map(|topic| CString::new(*topic).ok()).collect();
    let native = client.client().native_ptr();
    // SAFETY: `client` outlives the queue. librdkafka copies the names, the resources and the options, and each object
    // is destroyed once. The result is copied before its event is destroyed.
    unsafe {
        let topic_type = c::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC;
        let resources = names.iter().map(|name| c::rd_kafka_ConfigResource_new(topic_type, name.as_ptr()));
        let mut resources: Vec<_> = resources.filter(|resource| !resource.is_null()).collect();
        if resources.is_empty() {
            return Err(Code::InvalidTopic);
        }
        let options = c::rd_kafka_AdminOptions_new(native, c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS);
        c::rd_kafka_AdminOptions_set_request_timeout(options, TIMEOUT_MS, ptr::null_mut(), 0);
        let queue = c::rd_kafka_queue_new(native);
        c::rd_kafka_DescribeConfigs(native, resources.as_mut_ptr(), resources.len(), options, queue);
        let event = c::rd_kafka_queue_poll(queue, 2 * TIMEOUT_MS);
        let outcome = if event.is_null() { Err(Code::OperationTimedOut) } else { outcome_of(event) };
        c::rd_kafka_event_destroy(event);
        c::rd_kafka_queue_destroy(queue);
        c::rd_kafka_AdminOptions_destroy(options);
        c::rd_kafka_ConfigResource_destroy_array(resources.as_mut_ptr(), resources.len());
        outcome
    }
}

/// # Safety
/// The event must be the result of `DescribeConfigs`.
unsafe fn outcome_of(event: *mut c::rd_kafka_event_t) -> Result<HashMap<String, Described>, Code> {
    // SAFETY: the event owns its resources, and the array has `count` of them.
    unsafe {
        succeeded(c::rd_kafka_event_error(event))?;
        let result = c::rd_kafka_event_DescribeConfigs_result(event);
        let mut count = 0;
        let resources = c::rd_kafka_DescribeConfigs_result_resources(result, &raw mut count);
        let mut topics = HashMap::new();
        for index in 0..count {
            let resource = *resources.add(index);
            topics.insert(text(c::rd_kafka_ConfigResource_name(resource)), settings_of(resource));
        }
        Ok(topics)
    }
}

/// # Safety
/// The resource must be part of a result.
unsafe fn settings_of(resource: *const c::rd_kafka_ConfigResource_t) -> Described {
    // SAFETY: the resource owns its entries and their strings, and the array has `count` of them.
    unsafe {
        succeeded(c::rd_kafka_ConfigResource_error(resource))?;
        let mut count = 0;
        let entries = c::rd_kafka_ConfigResource_configs(resource, &raw mut count);
        let mut settings = HashMap::new();
        for index in 0..count {
            let entry = *entries.add(index);
            settings.insert(text(c::rd_kafka_ConfigEntry_name(entry)), text(c::rd_kafka_ConfigEntry_value(entry)));
        }
        Ok(settings)
    }
}

fn succeeded(error: c::rd_kafka_resp_err_t) -> Result<(), Code> {
    match Code::from(error) {
        Code::NoError => Ok(()),
        code => Err(code),
    }
}

/// # Safety
/// The pointer must be null, or point to a C string.
unsafe fn text(pointer: *const c_char) -> String {
    if pointer.is_null() {
        return String::new();
    }
    // SAFETY: the caller guarantees it.
    unsafe { CStr::from_ptr(pointer) }.to_string_lossy().into_owned()
}
