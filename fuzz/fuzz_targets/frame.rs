//! Fuzzes the frame parser. Encoding a parsed frame and parsing it again must produce the same frame.
#![no_main]

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use walpost_core::protocol::frame::{Frame, FrameError};

fuzz_target!(|data: &[u8]| {
    match Frame::parse(Bytes::copy_from_slice(data)) {
        Ok(frame) => {
            let mut encoded = BytesMut::new();
            frame.encode(&mut encoded);
            let again = Frame::parse(encoded.freeze());
            assert_eq!(again, Ok(frame));
        }
        Err(FrameError::Empty) => assert!(data.is_empty()),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
});
