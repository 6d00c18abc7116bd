//! Runs a destination for the demo: `destination SINK TOPIC FILE`.
//!
//! It writes the relay's lines under `[sink]` to the file, and then prints each record until it is killed.

use std::{env, fs};

use walpost_testkit::destinations::{self, Nodes};
use walpost_testkit::failure::Error;
use walpost_testkit::relay::Config;

fn main() -> Result<(), Error> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [sink, topic, file] = &arguments[..] else {
        return Err(Error::Options("usage: destination SINK TOPIC FILE".to_owned()));
    };
    let server = destinations::start(sink, Nodes::One)?;
    server.create_topic(topic)?;
    let config = server.configure(Config::new("", ""), &server.ports()).to_string();
    let section = config.split("\n[").find(|section| section.starts_with("sink.")).unwrap_or_default();
    fs::write(file, format!("type = \"{sink}\"\n\n[{section}\n")).map_err(Error::io("write the configuration"))?;
    loop {
        for record in server.take(topic)? {
            println!("id={} key={} {}", record.id().unwrap_or_default(), record.key_text(), record.value_text());
        }
    }
}
