//! The value that librdkafka keeps for a record until its delivery report.

#![allow(unsafe_code, reason = "librdkafka passes the token as a raw pointer")]

use std::ffi::c_void;
use std::ptr;

use bytes::Bytes;
use rdkafka::util::IntoOpaque;
/// What the client keeps for a record until its report, in one pointer: an odd one is the number itself, an even one a box.
pub(crate) struct Token {
    pub(crate) number: usize,
    pub(super) lent: Option<Bytes>,
}

impl Token {
    pub(crate) const MAX: usize = usize::MAX >> 1;
}

impl IntoOpaque for Token {
    fn into_ptr(self) -> *mut c_void {
        match self.lent {
            None => ptr::without_provenance_mut(self.number << 1 | 1),
            Some(_) => Box::into_raw(Box::new(self)).cast(),
        }
    }

    unsafe fn from_ptr(pointer: *mut c_void) -> Self {
        match pointer.addr() & 1 {
            1 => Self { number: pointer.addr() >> 1, lent: None },
            // SAFETY: the caller has it from `into_ptr`, and gives it back once.
            _ => *unsafe { Box::from_raw(pointer.cast()) },
        }
    }
}
