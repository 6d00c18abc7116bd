//! A stand-in for a broker, which only receives the token of a login.

use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::thread;

use openssl::ssl::{SslAcceptor, SslFiletype, SslMethod};
use walpost_testkit::relay::toml_string;
use walpost_testkit::servers::Certificates;

use crate::support::rig::Rig;

/// Makes the relay log in to a new stand-in with this mechanism. Returns the token of each attempt.
pub(super) fn stand_in(rig: &mut Rig, mechanism: &str) -> Receiver<String> {
    let certificates = Certificates::make(rig.walpost.folder()).unwrap();
    let mut tls = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server()).unwrap();
    tls.set_certificate_chain_file(&certificates.certificate).unwrap();
    tls.set_private_key_file(&certificates.key, SslFiletype::PEM).unwrap();
    let tls = tls.build();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    for (name, value) in [
        ("bootstrap.servers", listener.local_addr().unwrap().to_string()),
        ("security.protocol", "sasl_ssl".to_owned()),
        ("ssl.ca.location", certificates.authority.display().to_string()),
        ("sasl.mechanism", mechanism.to_owned()),
    ] {
        rig.configure(|config| config.set("sink.kafka", name, &toml_string(&value)));
    }
    let (sender, tokens) = channel();
    thread::spawn(move || {
        for stream in listener.incoming().filter_map(|socket| tls.accept(socket.ok()?).ok()) {
            let Ok(message) = first_sasl_message(stream) else { continue };
            let token = message.split_once("auth=Bearer ").and_then(|(_, rest)| rest.split('\x01').next());
            if sender.send(token.expect(&message).to_owned()).is_err() {
                return;
            }
        }
    });
    tokens
}

/// Plays a broker up to the client's first SASL message, and returns that message.
fn first_sasl_message(mut stream: impl Read + Write) -> io::Result<String> {
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        let mut request = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut request)?;
        let body: &[u8] = match request[1] {
            // ApiVersions v3: no error; ApiVersions 0-3, Metadata 0-1, SaslHandshake 0-1, SaslAuthenticate 0-1.
            18 => &[
                0, 0, 5, 0, 18, 0, 0, 0, 3, 0, 0, 3, 0, 0, 0, 1, 0, 0, 17, 0, 0, 0, 1, 0, 0, 36, 0, 0, 0, 1, 0, 0, 0,
                0, 0, 0,
            ],
            // SaslHandshake: no error, one mechanism.
            17 if request.ends_with(b"OAUTHBEARER") => b"\0\0\0\0\0\x01\0\x0bOAUTHBEARER",
            _ => return Ok(String::from_utf8_lossy(&request).into_owned()),
        };
        stream.write_all(&[&u32::try_from(4 + body.len()).unwrap().to_be_bytes(), &request[4..8], body].concat())?;
    }
}
