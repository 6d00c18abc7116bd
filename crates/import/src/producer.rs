//! Writes `[sink]` and `[sink.kafka]`, translating the Java producer's properties into librdkafka's.

mod properties;
mod sasl;
pub(crate) mod security;

pub(crate) use properties::Properties;
use properties::property;

use super::draft::{Draft, Heading};
use super::text::{has_reference, literal};
use crate::Support;
use crate::options::{self, PRODUCER};

/// Properties that have a different name in librdkafka.
const RENAMED: &[(&str, &str)] = &[
    ("max.request.size", "message.max.bytes"),
    ("send.buffer.bytes", "socket.send.buffer.bytes"),
    ("receive.buffer.bytes", "socket.receive.buffer.bytes"),
    ("ssl.truststore.certificates", "ssl.ca.pem"),
    ("ssl.keystore.certificate.chain", "ssl.certificate.pem"),
    ("ssl.keystore.key", "ssl.key.pem"),
];

/// Writes `[sink]` and `[sink.kafka]`. `servers` is the worker's `bootstrap.servers`.
pub(crate) fn sink(mut properties: Properties, (servers, creates_topics): (Option<&str>, bool), draft: &mut Draft) {
    draft.section("[sink]");
    draft.key("type", "kafka");
    draft.section("[sink.kafka]");
    let name = properties.get("bootstrap.servers").map(|_| properties.full_name("bootstrap.servers"));
    let own_servers = properties.take("bootstrap.servers");
    let servers = own_servers.as_deref().or(servers);
    match servers {
        Some(servers) => {
            draft.comment(name.as_deref().unwrap_or("bootstrap.servers"));
            // The Java client ignores a listener name such as `PLAINTEXT://`.
            let address = |server: &str| {
                let parts = server.split_once("://").filter(|(listener, _)| !listener.contains('$'));
                parts.map_or(server, |(_, address)| address).trim().to_owned()
            };
            property("bootstrap.servers", &servers.split(',').map(address).collect::<Vec<_>>().join(","), draft);
        }
        None => {
            draft.check("bootstrap.servers: no worker file names the brokers; set them here.");
            draft.option("bootstrap.servers", "localhost:9092");
        }
    }
    if !creates_topics {
        draft.comment(
            "Connect lets the broker create missing topics. Once all topics exist, set false so that a typo cannot \
             create one.",
        );
        draft.option("allow.auto.create.topics", "true");
    }
    sasl::import(&mut properties, servers.unwrap_or_default(), draft);
    security::import(&mut properties, draft);
    compression_level(&mut properties, draft);
    let rest: Vec<(String, String)> =
        properties.remaining.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    for (name, value) in rest {
        import_property(&name, &value, &properties, draft);
    }
}

/// Imports the compression level of the selected codec.
fn compression_level(properties: &mut Properties, draft: &mut Draft) {
    let name = format!("compression.{}.level", properties.get("compression.type").unwrap_or("none"));
    if let Some(level) = properties.take(&name) {
        draft.comment(&properties.full_name(&name));
        property("compression.level", &level, draft);
    }
}

fn import_property(name: &str, value: &str, properties: &Properties, draft: &mut Draft) {
    let full = properties.full_name(name);
    let entry = options::find(PRODUCER, name);
    match entry {
        Some(entry) if entry.fate == Support::Decide && value.trim() == entry.default => {
            draft.omit(Heading::Needless, &full, value, "walpost already behaves this way.");
            return;
        }
        Some(entry) if entry.fate == Support::Decide => {
            draft.decide(&full, value, entry.note);
            draft.undecided(name, &literal(value));
            return;
        }
        Some(entry) if entry.fate != Support::Same && !entry.name.contains('*') => {
            draft.omit(entry.fate.into(), &full, value, entry.note);
            return;
        }
        _ => {}
    }
    let target = RENAMED.iter().find(|(java, _)| *java == name).map_or(name, |(_, target)| *target);
    let validation = if has_reference(value) { Ok(()) } else { validate(target, value) };
    match (validation, entry) {
        (Ok(()), _) => {
            draft.comment(&full);
            property(target, value, draft);
        }
        (Err(_), Some(entry)) if entry.fate != Support::Same => {
            draft.omit(entry.fate.into(), &full, value, entry.note);
        }
        (Err(reason), Some(_)) => draft.omit(Heading::Cannot, &full, value, &format!("{reason}.")),
        (Err(reason), None) => draft.omit(Heading::Unknown, &full, value, &format!("{reason}.")),
    }
}

/// Checks that walpost's producer accepts the property.
#[cfg(feature = "kafka")]
pub(crate) fn validate(name: &str, value: &str) -> Result<(), String> {
    use walpost_kafka::{Limits, Settings};
    let servers = [("bootstrap.servers", "localhost:9092")];
    // With `sasl_ssl`, all SASL and TLS properties apply.
    let base = servers.into_iter().chain([("security.protocol", "sasl_ssl")]);
    let properties = [(name, value)].into_iter().chain(base.filter(|(base, _)| *base != name));
    let limits = Limits { records: 1000, bytes: 1 << 24 };
    match Settings::from_properties(properties, limits) {
        Ok(_) => Ok(()),
        Err(errors) => Err(errors.iter().map(|error| error.reason.to_string()).collect::<Vec<_>>().join("; ")),
    }
}

/// Accepts every property, because a build without Kafka cannot validate them.
#[cfg(not(feature = "kafka"))]
pub(crate) fn validate(_: &str, _: &str) -> Result<(), String> {
    Ok(())
}
