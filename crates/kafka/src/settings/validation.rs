//! Validates the producer's properties and produces the errors and warnings.
//!
//! A property is rejected if it would break a guarantee (durability before acknowledgement, no dropped records, order),
//! if walpost sets it itself, if it does not apply to a producer, or if librdkafka rejects it. All errors are reported
//! at once, each with a remedy and never with a secret value. Invalid values are never corrected automatically.

use std::collections::BTreeMap;

use rdkafka::config::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaConfRes;

use walpost_core::codes;
use walpost_core::problem::Problem;

use super::error::SettingError;
use super::{KILOBYTES, TIMEOUT, TRANSACTION_TIMEOUT, max_clients, number};
use crate::settings::properties;

/// A property that a delivery guarantee depends on, with the values that it allows and the reason.
struct Requirement {
    name: &'static str,
    allows: fn(&str) -> bool,
    value: &'static str,
    why: &'static str,
}

const REQUIREMENTS: &[Requirement] = &[
    Requirement {
        name: "enable.idempotence",
        allows: is_true,
        value: "true",
        why: "without idempotence, the client's retries can duplicate or reorder records",
    },
    Requirement {
        name: "enable.gapless.guarantee",
        allows: is_true,
        value: "true",
        why: "later records with the same key could overtake a failed record",
    },
    Requirement {
        name: "acks",
        allows: |value| value == "all" || value == "-1",
        value: "all",
        why: "a record would count as delivered before it is durable, so a broker crash could lose it",
    },
    Requirement {
        name: "delivery.timeout.ms",
        allows: |value| value == "0",
        value: "0",
        why: "records must never time out, and 0 means no limit",
    },
    Requirement {
        name: "max.in.flight.requests.per.connection",
        allows: |value| value.parse().is_ok_and(|requests: u32| (1..=5).contains(&requests)),
        value: "5",
        why: "brokers preserve order for at most five requests in flight from an idempotent producer",
    },
    Requirement {
        name: "queuing.strategy",
        allows: |value| value == "fifo",
        value: "fifo",
        why: "any other strategy reorders records",
    },
    Requirement {
        name: "delivery.report.only.error",
        allows: |value| !is_true(value),
        value: "false",
        why: "walpost needs the reports of successful deliveries to confirm a WAL position",
    },
];

/// The shortest transaction timeout, in milliseconds, that leaves a broker time to answer one request.
const MIN_TRANSACTION_TIMEOUT: u64 = 2000;

/// Returns the accepted properties under their canonical names, and an error for each rejected one.
pub(super) fn validate<'a>(
    given: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> (BTreeMap<String, String>, Vec<SettingError>) {
    let mut properties = BTreeMap::new();
    let mut errors = Vec::new();
    let mut accepted = Vec::new();
    for (typed, value) in given {
        let name = properties::canonical(typed);
        let problem = match property_error(name, value) {
            None if properties.insert(name.to_owned(), value.to_owned()).is_some() => {
                Some(format!("the property is set twice, possibly through an alias of {name}; remove one of them"))
            }
            problem => problem,
        };
        match problem {
            None => accepted.push(typed),
            Some(reason) => errors.push(SettingError { name: typed.to_owned(), reason: reason.into() }),
        }
    }
    errors.extend(unused_with_plaintext(&properties, &accepted));
    errors.extend(super::servers::strip_protocols(&mut properties));
    errors.extend(missing_servers_error(&properties, &errors));
    (properties, errors)
}

/// Returns the error message for a property, if it is invalid. `name` must be canonical.
fn property_error(name: &str, value: &str) -> Option<String> {
    if name == "transactional.id" {
        return Some("walpost derives the transactional id from the relay's name; remove it".to_owned());
    }
    if properties::is_reserved(name) {
        return Some("the property is reserved for internal use; remove it".to_owned());
    }
    if properties::CONSUMER.contains(&name) {
        return Some("the property applies only to consumers; remove it".to_owned());
    }
    if let Some(instead) = properties::java_advice(name) {
        return Some(format!("only Kafka's Java client has this property; {instead}"));
    }
    if name == "bootstrap.servers" && value.trim().is_empty() {
        return Some("the value is empty; list at least one broker, as in \"kafka-1:9092,kafka-2:9092\"".into());
    }
    if name == "bootstrap.servers" && super::servers::has_url(value) {
        return Some("the value is a URL; write host:port, as in \"kafka-1:9092,kafka-2:9092\"".into());
    }
    if name == max_clients::PROPERTY {
        return max_clients::error(value);
    }
    if properties::is_own(name) {
        return None;
    }
    guarantee_error(name, value).or_else(|| librdkafka_error(name, value)).or_else(|| number_suffix_error(name, value))
}

/// Rejects a number with a suffix such as a unit. librdkafka silently ignores the suffix, so `30s` would mean 30 ms.
fn number_suffix_error(name: &str, value: &str) -> Option<String> {
    let typed = value.trim();
    let starts_with_digit = typed.trim_start_matches(['-', '+']).starts_with(|ch: char| ch.is_ascii_digit());
    let is_number = typed.parse::<f64>().is_ok() || is_hexadecimal(typed);
    // Only numeric properties are affected. A string property accepts any value, including "x".
    (starts_with_digit && !is_number && librdkafka_error(name, "x").is_some()).then(|| {
        format!(
            "{value:?} is not a number, and librdkafka would ignore everything after the digits; write only the \
             number, in the property's own unit"
        )
    })
}

fn is_hexadecimal(typed: &str) -> bool {
    typed.strip_prefix("0x").is_some_and(|digits| i64::from_str_radix(digits, 16).is_ok())
}

fn guarantee_error(name: &str, value: &str) -> Option<String> {
    let requirement = REQUIREMENTS.iter().find(|requirement| requirement.name == name)?;
    let Requirement { value: required, why, .. } = requirement;
    (!(requirement.allows)(value))
        .then(|| format!("\"{value}\" breaks a delivery guarantee: {why}; set it to {required} or remove it"))
}

/// Has librdkafka validate the property on its own.
fn librdkafka_error(name: &str, value: &str) -> Option<String> {
    if name == "ssl.endpoint.identification.algorithm" && value.is_empty() {
        return Some(
            "librdkafka rejects an empty value; to skip the check of the host name, set it to none".to_owned(),
        );
    }
    let mut config = ClientConfig::new();
    config.set(name, value);
    match config.create_native_config() {
        Ok(_) => None,
        Err(KafkaError::ClientConfig(RDKafkaConfRes::RD_KAFKA_CONF_UNKNOWN, ..)) => Some(unknown_property_error(name)),
        Err(KafkaError::ClientConfig(_, description, ..)) if !properties::is_secret(name) => Some(format!(
            "librdkafka rejects {value:?} ({}); correct or remove it",
            with_property_name(&description, name)
        )),
        Err(_) => Some("librdkafka rejects the value; correct or remove it".to_owned()),
    }
}

/// Rejects `sasl.*` and `ssl.*` properties when `security.protocol` is plaintext, because they would have no effect.
fn unused_with_plaintext(properties: &BTreeMap<String, String>, typed: &[&str]) -> Vec<SettingError> {
    let protocol = properties.get("security.protocol").map_or("plaintext", String::as_str);
    if !protocol.eq_ignore_ascii_case("plaintext") {
        return Vec::new();
    }
    let error_for = |name: &str| {
        let (feature, instead) = match name.split_once('.')?.0 {
            "sasl" => ("authentication", "sasl_ssl (or sasl_plaintext)"),
            "ssl" => ("encryption", "ssl (or sasl_ssl)"),
            _ => return None,
        };
        let reason = format!(
            "the property has no effect, because security.protocol is plaintext, which has no {feature}; set \
             \"security.protocol\" to {instead}, or remove the property"
        );
        Some(SettingError { name: name.to_owned(), reason: reason.into() })
    };
    typed.iter().filter_map(|name| error_for(name)).collect()
}

/// Puts `name` into librdkafka's error text, which may refer to the property by an alias.
fn with_property_name(description: &str, name: &str) -> String {
    let parts = description.trim().split_once("property \"").and_then(|(before, rest)| {
        let (_, after) = rest.split_once('"')?;
        Some(format!("{before}property \"{name}\"{after}"))
    });
    parts.unwrap_or_else(|| description.trim().to_owned())
}

fn unknown_property_error(name: &str) -> String {
    match properties::nearest(name) {
        Some(nearest) => format!("librdkafka has no such property; did you mean {nearest}?"),
        None => "librdkafka has no such property; remove it".to_owned(),
    }
}

fn missing_servers_error(properties: &BTreeMap<String, String>, errors: &[SettingError]) -> Option<SettingError> {
    let is_about_servers = |error: &SettingError| properties::canonical(&error.name) == "bootstrap.servers";
    let is_missing = !properties.contains_key("bootstrap.servers") && !errors.iter().any(is_about_servers);
    is_missing.then(|| SettingError {
        name: "bootstrap.servers".to_owned(),
        reason: "the property is missing; list at least one broker, as in \"kafka-1:9092,kafka-2:9092\"".into(),
    })
}

/// Rejects a queue that cannot hold the largest record.
pub(super) fn queue_size_error(properties: &BTreeMap<String, String>) -> Option<SettingError> {
    let record = number(properties, "message.max.bytes");
    let is_too_small = number(properties, KILOBYTES).saturating_mul(1024) < record;
    is_too_small.then(|| SettingError {
        name: KILOBYTES.to_owned(),
        reason: format!(
            "the queue cannot hold a single record of message.max.bytes = {record}; set it to at least {} or remove it",
            record.div_ceil(1024)
        )
        .into(),
    })
}

/// Rejects a timeout so short that the broker would abort the transaction before it answers one request.
pub(super) fn transaction_timeout_error(timeout: &str) -> Option<SettingError> {
    let is_too_short = timeout.parse().unwrap_or(0) < MIN_TRANSACTION_TIMEOUT;
    is_too_short.then(|| SettingError {
        name: TIMEOUT.to_owned(),
        reason: format!(
            "\"{timeout}\" is too short for a broker to answer; set it to at least {MIN_TRANSACTION_TIMEOUT}, or \
             remove it to use the default of {TRANSACTION_TIMEOUT}"
        )
        .into(),
    })
}

/// Returns a warning for each property that is allowed but risky.
pub(super) fn warnings(properties: &BTreeMap<String, String>) -> Vec<Problem> {
    let is_set = |name: &str, harmful: fn(&str) -> bool| properties.get(name).is_some_and(|value| harmful(value));
    let mut warnings = Vec::new();
    if is_set("allow.auto.create.topics", is_true) {
        warnings.push(
            Problem::new(codes::KAFKA_AUTO_CREATE_TOPICS, "allow.auto.create.topics is on")
                .cause(
                    "a wrong topic name creates a topic with the broker's default partition count and replication \
                        factor",
                )
                .hint("create topics explicitly and remove the property"),
        );
    }
    if is_set("partitioner", |value| value == "random") {
        warnings.push(
            Problem::new(
                codes::KAFKA_PARTITIONER_DIFFERS,
                "the partitioner random ignores keys, so consumers get a key's events out of order",
            )
            .hint("remove the property"),
        );
    } else if is_set("partitioner", |value| !value.starts_with("murmur2")) {
        warnings.push(
            Problem::new(
                codes::KAFKA_PARTITIONER_DIFFERS,
                "partitioner hashes keys differently from Kafka's Java client",
            )
            .cause("a key may go to a different partition than it did with Debezium or other producers")
            .hint("use the default, murmur2_random, unless the topic's earlier producer used this partitioner"),
        );
    }
    if is_set("enable.ssl.certificate.verification", |value| !is_true(value)) {
        warnings.push(
            Problem::new(codes::KAFKA_TLS_UNVERIFIED, "enable.ssl.certificate.verification is off")
                .cause("anyone on the network path can impersonate the broker and read the traffic")
                .hint("set ssl.ca.location to the broker's CA instead"),
        );
    }
    if is_set("sasl.oauthbearer.token.endpoint.url", |url| url.trim().to_ascii_lowercase().starts_with("http:")) {
        warnings.push(
            Problem::new(codes::KAFKA_TOKEN_ENDPOINT_UNENCRYPTED, "sasl.oauthbearer.token.endpoint.url has no TLS")
                .cause("anyone on the network path can read the client secret and the tokens")
                .hint("use an https URL"),
        );
    }
    warnings
}

pub(super) fn is_true(value: &str) -> bool {
    // The spellings that librdkafka accepts.
    value.eq_ignore_ascii_case("true") || value.eq_ignore_ascii_case("t") || value == "1"
}

#[cfg(test)]
mod tests {
    use super::super::Settings;
    use super::super::tests::{LIMITS, SERVERS, settings};
    use super::*;

    fn errors(given: &[(&str, &str)]) -> Vec<SettingError> {
        Settings::from_properties(given.iter().copied().chain([SERVERS]), LIMITS).unwrap_err()
    }

    #[test]
    fn rejects_invalid_properties_with_a_reason() {
        for (name, value, fragment) in [
            ("enable.idempotence", "false", "reorder"),
            ("enable.gapless.guarantee", "0", "overtake"),
            ("acks", "1", "durable"),
            ("acks", "0", "durable"),
            ("request.required.acks", "1", "durable"),
            ("delivery.timeout.ms", "120000", "never time out"),
            ("message.timeout.ms", "1", "never time out"),
            ("max.in.flight", "6", "five requests"),
            ("max.in.flight.requests.per.connection", "many", "five requests"),
            ("queuing.strategy", "lifo", "reorders"),
            ("delivery.report.only.error", "true", "reports"),
            ("transactional.id", "walpost", "relay's name"),
            ("dr_msg_cb", "0x1", "remove it"),
            ("opaque", "1", "remove it"),
            ("log_level", "7", "remove it"),
            ("test.mock.num.brokers", "1", "remove it"),
            ("group.id", "g", "consumer"),
            ("auto.offset.reset", "earliest", "consumer"),
            ("isolation.level", "read_committed", "consumer"),
            ("max.request.size", "1", "message.max.bytes"),
            ("ssl.truststore.location", "/t.jks", "ssl.ca.location"),
            ("linger.ms", "soon", "librdkafka rejects"),
            ("compression.type", "brotli", "librdkafka rejects"),
            ("partitioner", "by luck", "librdkafka rejects"),
            ("client.id", "a\0b", "rejects the value"),
            ("boostrap.server", "x", "bootstrap.servers"),
            ("socket.timeout.ms", "30s", "\"30s\" is not a number"),
            ("linger.ms", "5ms", "write only the number"),
            ("message.max.bytes", "2000kB", "is not a number"),
            ("batch.size", "1_000_000", "is not a number"),
            ("socket.timeout.ms", "1", "librdkafka rejects"),
            ("reconnect.backoff.ms", "99999999999", "librdkafka rejects"),
            ("frobnicate", "1", "no such property"),
            ("", "1", "no such property"),
        ] {
            let errors = errors(&[(name, value)]);
            assert_eq!(errors.len(), 1, "{name}: {errors:?}");
            assert_eq!(errors[0].name, name);
            assert!(errors[0].reason.to_string().contains(fragment), "{name}: {}", errors[0].reason);
        }
    }

    #[test]
    fn accepts_any_number_format_and_strings_that_start_with_digits() {
        for (name, value) in [
            ("client.id", "30s"),
            ("client.rack", "1a"),
            ("linger.ms", "0.5"),
            ("socket.timeout.ms", " 30000 "),
            ("socket.timeout.ms", "0x7530"),
            ("compression.level", "-1"),
        ] {
            let found = Settings::from_properties([(name, value), SERVERS], LIMITS);
            assert!(found.is_ok(), "{name}={value}: {found:?}");
        }
    }

    #[test]
    fn rejects_sasl_and_ssl_properties_with_plaintext() {
        for (protocol, name, is_rejected) in [
            (None, "sasl.username", true),
            (None, "ssl.ca.location", true),
            (Some("plaintext"), "sasl.username", true),
            (Some("PLAINTEXT"), "ssl.ca.location", true),
            (Some("ssl"), "ssl.ca.location", false),
            (Some("sasl_plaintext"), "sasl.username", false),
            (Some("SASL_SSL"), "ssl.ca.location", false),
        ] {
            let protocol = protocol.map(|protocol| ("security.protocol", protocol));
            let given = [SERVERS, (name, "x")].into_iter().chain(protocol);
            let errors = Settings::from_properties(given, LIMITS).err().unwrap_or_default();
            assert_eq!(errors.len(), usize::from(is_rejected), "{protocol:?} {name}: {errors:?}");
            let names = errors
                .iter()
                .all(|error| error.name == name && error.reason.to_string().contains("set \"security.protocol\" to"));
            assert!(names, "{errors:?}");
        }
    }

    #[test]
    fn librdkafka_error_uses_the_canonical_name() {
        for (name, value, reason) in [
            (
                "linger.ms",
                "soon",
                "librdkafka rejects \"soon\" (Invalid value for configuration property \"linger.ms\"); correct or \
                 remove it",
            ),
            (
                "compression.type",
                "brotli",
                "(Invalid value \"brotli\" for configuration property \"compression.type\")",
            ),
        ] {
            let errors = errors(&[(name, value)]);
            assert!(errors[0].reason.to_string().contains(reason), "{errors:?}");
        }
    }

    #[test]
    fn rejects_urls_in_bootstrap_servers() {
        for servers in ["http://kafka:9092", "PLAINTEXT://u:hunter2@kafka:9092", "kafka:9092,https://u:hunter2@k:1"] {
            let errors = Settings::from_properties([("bootstrap.servers", servers)], LIMITS).unwrap_err();
            assert_eq!(errors.len(), 1, "{errors:?}");
            assert!(errors[0].reason.to_string().starts_with("the value is a URL; write host:port"), "{errors:?}");
            assert!(!errors[0].reason.to_string().contains("hunter2"), "{errors:?}");
        }
    }

    #[test]
    fn reports_all_errors_at_once() {
        let given = [("acks", "1"), ("frobnicate", "1"), ("linger.ms", "x")];
        let found = Settings::from_properties(given, LIMITS).unwrap_err();
        let names: Vec<&str> = found.iter().map(|error| error.name.as_str()).collect();
        assert_eq!(names, ["acks", "frobnicate", "linger.ms", "bootstrap.servers"]);
    }

    #[test]
    fn empty_bootstrap_servers_is_one_error() {
        for name in ["bootstrap.servers", "metadata.broker.list"] {
            let found = Settings::from_properties([(name, " ")], LIMITS).unwrap_err();
            assert_eq!(found.len(), 1, "{found:?}");
            assert!(found[0].reason.to_string().contains("empty"));
        }
    }

    #[test]
    fn rejects_property_set_under_two_aliases() {
        let found = errors(&[("linger.ms", "5"), ("queue.buffering.max.ms", "50")]);
        assert_eq!(found.len(), 1);
        assert!(found[0].to_string().starts_with("queue.buffering.max.ms: the property is set twice"), "{}", found[0]);
    }

    #[test]
    fn warns_about_risky_properties() {
        for (name, value) in [
            ("allow.auto.create.topics", "true"),
            ("partitioner", "consistent_random"),
            ("enable.ssl.certificate.verification", "false"),
        ] {
            let warnings = settings(&[(name, value)]).warnings().to_vec();
            assert_eq!(warnings.len(), 1, "{name}");
            assert!(warnings[0].to_string().contains(name), "{}", warnings[0]);
        }
        assert!(settings(&[("partitioner", "random")]).warnings()[0].to_string().contains("out of order"));
    }
}
