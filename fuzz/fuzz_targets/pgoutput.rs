//! Fuzzes the pgoutput parser. Encoding a parsed message must reproduce the input byte for byte.
#![no_main]

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use walpost_core::protocol::pgoutput::Message;

fuzz_target!(|data: &[u8]| {
    match Message::parse(data) {
        Ok(Message::Unknown(tag)) => assert_eq!(data.first(), Some(&tag)),
        Ok(message) => {
            let mut encoded = BytesMut::new();
            message.encode(&mut encoded);
            assert_eq!(&encoded[..], data);
        }
        Err(error) => assert!(!error.to_string().is_empty()),
    }
});
