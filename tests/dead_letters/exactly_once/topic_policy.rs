//! Brokers that refuse a setting of walpost's own topics, as Confluent Cloud and MSK Serverless do.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use walpost_testkit::servers::{Kafka, shared_postgres};

use crate::support::rig::Rig;

/// Forwards requests, and spoils the value that the test has chosen, so that the broker refuses it.
fn forward(mut client: TcpStream, mut broker: TcpStream, refused: &Mutex<&str>) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    while let count @ 1.. = client.read(&mut buffer)? {
        let value = refused.lock().unwrap().as_bytes();
        if let Some(at) = buffer[..count].windows(value.len()).position(|bytes| bytes == value) {
            buffer[at] = b'x';
        }
        broker.write_all(&buffer[..count])?;
    }
    Ok(())
}

#[test]
#[ignore = "slow: starts a broker"]
fn init_leaves_out_refused_tuning_and_reports_the_reason_for_any_other_refusal() {
    let front = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = front.local_addr().unwrap();
    let kafka = Kafka::builder().proxied_by(address.port()).start().unwrap();
    let port = kafka.proxied_port().unwrap();
    let refused = Arc::new(Mutex::new("compact"));
    let shared = Arc::clone(&refused);
    thread::spawn(move || {
        for mut client in front.incoming().flatten() {
            let Ok(mut broker) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)) else { return };
            let (from, to, refused) = (client.try_clone().unwrap(), broker.try_clone().unwrap(), Arc::clone(&shared));
            thread::spawn(move || forward(from, to, &refused));
            thread::spawn(move || io::copy(&mut broker, &mut client));
        }
    });
    let mut rig = Rig::with_tables_on(shared_postgres(), kafka.endpoint(), "policy", &["public.outbox"]);
    rig.configure(|config| config.kafka(&address.to_string()));
    rig.keep_all_in_kafka();
    rig.call(&["init"]).assert_said(6, &["[topic_create_failed] … xompact … cleanup.policy"]);
    *refused.lock().unwrap() = "3600000";
    rig.init();
}
