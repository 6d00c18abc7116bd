//! The value that librdkafka keeps for a record until its delivery report.

#![allow(unsafe_code, reason = "librdkafka passes the token as a raw pointer")]

use std::ffi::c_void;
use std::ptr;

use bytes::Bytes;
use rdkafka::util::IntoOpaque;

/// A record's opaque pointer. An odd pointer encodes `number` directly, and an even one is a `Box<Token>`.
pub(crate) struct Token {
    pub(crate) number: usize,
    /// Keeps the record's value alive if librdkafka has not copied it.
    pub(super) retained: Option<Bytes>,
}

impl IntoOpaque for Token {
    fn into_ptr(self) -> *mut c_void {
        match self.retained {
            None => ptr::without_provenance_mut(self.number << 1 | 1),
            Some(_) => Box::into_raw(Box::new(self)).cast(),
        }
    }

    unsafe fn from_ptr(pointer: *mut c_void) -> Self {
        match pointer.addr() & 1 {
            1 => Self { number: pointer.addr() >> 1, retained: None },
            // SAFETY: the caller got the pointer from `into_ptr` and passes it back only once.
            _ => *unsafe { Box::from_raw(pointer.cast()) },
        }
    }
}
