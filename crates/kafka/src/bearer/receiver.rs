//! The librdkafka calls that set a token on a client, for which rdkafka has no safe wrapper.

#![allow(unsafe_code, reason = "calls into C")]

use std::ffi::{CStr, CString};
use std::time::{SystemTime, UNIX_EPOCH};

use rdkafka::bindings as c;
use rdkafka::types::RDKafkaRespErr;

/// A client to set OAUTHBEARER tokens on. `oauth::Authenticated` removes it before the client is destroyed.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct TokenReceiver(*mut c::rd_kafka_t);

// SAFETY: the two functions below take the client's locks, and any thread may call them.
unsafe impl Send for TokenReceiver {}
unsafe impl Sync for TokenReceiver {}

impl TokenReceiver {
    pub(crate) fn new(client: *mut c::rd_kafka_t) -> Self {
        Self(client)
    }

    /// Sets the token for new connections and reauthentications. An error is librdkafka's message.
    pub(crate) fn set_token(
        &self,
        token: &str,
        expires_at: SystemTime,
        extensions: &[(String, String)],
    ) -> Result<(), String> {
        let c_string = |text: &str| CString::new(text).unwrap_or_default();
        let extensions: Vec<CString> =
            extensions.iter().flat_map(|(key, value)| [key, value]).map(|text| c_string(text)).collect();
        let mut pointers: Vec<_> = extensions.iter().map(|text| text.as_ptr()).collect();
        let expiry_ms = expires_at.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let token = c_string(token);
        let mut text = [0; 256];
        // SAFETY: the client is alive, and copies the strings. It writes at most `text.len()` bytes, ending in a NUL.
        // The principal's name appears only in librdkafka's debug output.
        unsafe {
            let error = c::rd_kafka_oauthbearer_set_token(
                self.0,
                token.as_ptr(),
                i64::try_from(expiry_ms).unwrap_or(0),
                c"walpost".as_ptr(),
                pointers.as_mut_ptr(),
                pointers.len(),
                text.as_mut_ptr(),
                text.len(),
            );
            if error == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR {
                return Ok(());
            }
            Err(CStr::from_ptr(text.as_ptr()).to_string_lossy().into_owned())
        }
    }

    /// Makes the client raise an authentication error with this reason, unless it is the same as the last one.
    pub(crate) fn set_failure(&self, reason: &str) {
        let reason = CString::new(reason.replace('\0', "")).unwrap_or_default();
        // SAFETY: the client is alive, and copies the string.
        unsafe { c::rd_kafka_oauthbearer_set_token_failure(self.0, reason.as_ptr()) };
    }
}
