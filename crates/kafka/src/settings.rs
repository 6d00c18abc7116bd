//! The producer's properties: their defaults, and accessors for the rest of this crate.
//!
//! Properties have librdkafka's names and are passed through unchanged. [`validation`] validates them.

mod error;
mod learned;
mod max_clients;
pub(crate) mod properties;
pub(crate) mod secret_files;
mod security;
mod servers;
pub(crate) mod token_source;
mod topic_creation;
mod validation;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

pub use error::SettingError;
use learned::Learned;
pub use learned::{Cluster, KeyPartitions, TopicCounts};
pub(crate) use max_clients::MAX_CLIENTS;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
pub use topic_creation::TopicCreation;
use walpost_core::codes;
use walpost_core::port::Window;
use walpost_core::problem::Problem;

use crate::bearer::Tokens;

/// The relay's limits on in-flight records. The producer's queue is sized so that it never fills first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of records that are accepted but not yet reported.
    pub records: usize,
    /// The maximum total size of those records, in bytes.
    pub bytes: usize,
}

/// The validated producer settings.
#[derive(Clone, PartialEq, Eq)]
pub struct Settings {
    properties: BTreeMap<String, String>,
    /// For each property that is read from a file, the file's path.
    secret_files: BTreeMap<String, String>,
    warnings: Vec<Problem>,
    /// The operator's `linger.ms`.
    linger: Option<Duration>,
    tokens: Tokens,
    topic_creation: Option<Arc<TopicCreation>>,
    /// Whether an old record gets the time of sending.
    redates: bool,
    learned: Learned,
}

/// Default properties. The delivery guarantees depend on the first five.
const DEFAULTS: &[(&str, &str)] = &[
    ("enable.idempotence", "true"),
    ("enable.gapless.guarantee", "true"),
    ("acks", "all"),
    ("delivery.timeout.ms", "0"),
    ("max.in.flight.requests.per.connection", "5"),
    ("client.id", "walpost"),
    // A relay that waits and names the missing topic is better than a topic created by accident.
    ("allow.auto.create.topics", "false"),
    // Matches Kafka's Java client, and therefore Debezium. librdkafka's default hashes keys differently, which would
    // break per-key order across a migration.
    ("partitioner", "murmur2_random"),
    // Matches the Java client. A consumer that lacks the codec, such as KafkaJS, stops at the first compressed batch.
    ("compression.type", "none"),
    ("batch.size", "1000000"),
    ("batch.num.messages", "10000"),
    // The Java client's default for max.request.size.
    ("message.max.bytes", "1048576"),
    ("socket.keepalive.enable", "true"),
    // librdkafka's default of 10 s would prolong every outage.
    ("reconnect.backoff.max.ms", "2000"),
    // Matches the Java client. Brokers close a connection after ten idle minutes, which would look like an outage.
    ("connections.max.idle.ms", "540000"),
    // How long records wait for an unknown topic before they fail. This only has to cover the time between a topic's
    // creation and its appearance in every broker's metadata.
    ("topic.metadata.propagation.max.ms", "5000"),
];

/// The client's properties that differ from the operator's, because the producer does the batching itself.
const BATCHING: &[(&str, &str)] = &[
    // The producer flushes each batch, so this only limits the time to pass one to the client.
    ("linger.ms", "20"),
    // The producer enforces the operator's limits before a record reaches the client.
    (MESSAGES, "2147483647"),
    (KILOBYTES, "2147483647"),
];

/// More bytes than a request needs besides its records, the client ID and the transactional ID.
const REQUEST_OVERHEAD: usize = 500;

const TIMEOUT: &str = "transaction.timeout.ms";

/// The default of both librdkafka and the Java client.
const TRANSACTION_TIMEOUT: &str = "60000";

/// librdkafka's default.
const METADATA_REFRESH: Duration = Duration::from_mins(5);

const MESSAGES: &str = "queue.buffering.max.messages";
const KILOBYTES: &str = "queue.buffering.max.kbytes";

impl Settings {
    /// Validates the properties and adds walpost's defaults. `limits` are the relay's own in-flight limits.
    ///
    /// # Errors
    /// Returns one error for each property that is unknown, invalid, or breaks a delivery guarantee.
    pub fn from_properties<'a>(
        given: impl IntoIterator<Item = (&'a str, &'a str)>,
        limits: Limits,
    ) -> Result<Self, Vec<SettingError>> {
        let (mut properties, mut errors) = validation::validate(given);
        let warnings = validation::warnings(&properties);
        let linger = parsed::<f64>(&properties, "linger.ms");
        let linger = linger.and_then(|millis| Duration::try_from_secs_f64(millis / 1000.0).ok());
        add_defaults(&mut properties, limits);
        errors.extend(validation::queue_size_error(&properties));
        if errors.is_empty() {
            let secret_files = BTreeMap::new();
            let tokens = Tokens::default();
            let learned = Learned::default();
            Ok(Self {
                properties,
                secret_files,
                warnings,
                linger,
                tokens,
                topic_creation: None,
                redates: false,
                learned,
            })
        } else {
            Err(errors)
        }
    }

    /// Sets whether old records get a new timestamp. At first, they do not.
    #[must_use]
    pub fn with_redating(self, redates: bool) -> Self {
        Self { redates, ..self }
    }

    pub(crate) fn redates(&self) -> bool {
        self.redates
    }

    /// Makes the producer create missing topics by these rules.
    ///
    /// # Errors
    /// `allow.auto.create.topics` is set, so a broker would create the topics first.
    pub fn with_topic_creation(self, rules: TopicCreation) -> Result<Self, SettingError> {
        if self.creates_topics() {
            let reason =
                Problem::new(codes::CONFIG_CONFLICT, "the brokers would create topics with their own defaults first")
                    .hint("remove allow.auto.create.topics from [sink.kafka]");
            return Err(SettingError { name: "default.partitions".to_owned(), reason: reason.into() });
        }
        Ok(Self { topic_creation: Some(Arc::new(rules)), ..self })
    }

    /// Returns the rules by which walpost creates missing topics.
    #[must_use]
    pub fn topic_creation(&self) -> Option<&TopicCreation> {
        self.topic_creation.as_deref()
    }

    /// Returns a warning for each property that is allowed but risky.
    #[must_use]
    pub fn warnings(&self) -> &[Problem] {
        &self.warnings
    }

    /// Returns `bootstrap.servers`.
    #[must_use]
    pub fn servers(&self) -> &str {
        self.get("bootstrap.servers")
    }

    /// Returns `bootstrap.servers` without whitespace, so that it is a single word in a shell command.
    pub fn servers_argument(&self) -> String {
        let servers = self.servers().split([',', ' ', '\t', '\n']).filter(|server| !server.is_empty());
        servers.collect::<Vec<_>>().join(",")
    }

    /// Returns these settings for a transactional producer with this `transactional.id`.
    ///
    /// Records time out shortly before their transaction would. The broker aborts an expired transaction by bumping the
    /// epoch, and librdkafka cannot distinguish that from being fenced by another producer with the same id. Without a
    /// record timeout, every long broker outage would end in that ambiguity. A timeout loses nothing, because the whole
    /// transaction is sent again.
    ///
    /// # Errors
    /// `transaction.timeout.ms` is shorter than one request may take.
    pub fn in_transactions(&self, id: &str) -> Result<Self, SettingError> {
        let mut properties = self.properties.clone();
        let timeout = properties.entry(TIMEOUT.to_owned()).or_insert_with(|| TRANSACTION_TIMEOUT.to_owned());
        if let Some(error) = validation::transaction_timeout_error(timeout) {
            return Err(error);
        }
        let millis: u64 = timeout.parse().unwrap_or(0);
        properties.insert("delivery.timeout.ms".to_owned(), (millis - millis / 10).to_string());
        properties.insert("transactional.id".to_owned(), id.to_owned());
        Ok(Self { properties, ..self.clone() })
    }

    /// Returns the time after which the broker aborts an open transaction.
    #[must_use]
    pub fn transaction_timeout(&self) -> Duration {
        let value = self.properties.get(TIMEOUT).map_or(TRANSACTION_TIMEOUT, String::as_str);
        Duration::from_millis(value.parse().unwrap_or(0))
    }

    /// Returns a property in milliseconds, or librdkafka's default for it. Returns zero for an unknown property.
    pub(crate) fn effective_duration(&self, name: &str) -> Duration {
        let default = || ClientConfig::new().create_native_config().ok()?.get(name).ok()?.parse().ok();
        Duration::from_millis(parsed(&self.properties, name).or_else(default).unwrap_or(0))
    }

    /// Returns the partition counts that all producers with these settings use.
    #[must_use]
    pub fn key_partitions(&self) -> &Arc<KeyPartitions> {
        &self.learned.key_partitions
    }

    /// Returns what the process knows about the cluster's ID.
    #[must_use]
    pub fn cluster(&self) -> &Arc<Cluster> {
        &self.learned.cluster
    }

    /// Returns a copy with one property set, without validation.
    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        let mut changed = self.clone();
        changed.properties.insert(name.to_owned(), value.to_owned());
        changed
    }

    /// Whether the producer asks the broker to create missing topics.
    pub(crate) fn creates_topics(&self) -> bool {
        validation::is_true(self.get("allow.auto.create.topics"))
    }

    /// Whether the producer uses transactions.
    pub(crate) fn is_transactional(&self) -> bool {
        self.properties.contains_key("transactional.id")
    }

    /// Returns `linger.ms`, if the operator has set it.
    pub(crate) fn linger(&self) -> Option<Duration> {
        self.linger
    }

    /// Returns the limits on the records that the producer holds.
    pub(crate) fn capacity(&self) -> Window {
        // librdkafka takes 0 as "no limit".
        let records = Some(number(&self.properties, MESSAGES)).filter(|records| *records > 0).unwrap_or(usize::MAX);
        Window { records, bytes: number(&self.properties, KILOBYTES).saturating_mul(1024) }
    }

    /// Returns the limits of a batch that librdkafka sends as one request.
    pub(crate) fn max_batch(&self) -> Window {
        let bytes = number(&self.properties, "batch.size").min(self.max_record_bytes());
        let overhead = REQUEST_OVERHEAD + self.get("client.id").len() + self.get("transactional.id").len();
        Window { records: number(&self.properties, "batch.num.messages"), bytes: bytes.saturating_sub(overhead) }
    }

    /// Returns `message.max.bytes` as a number.
    pub(crate) fn max_record_bytes(&self) -> usize {
        number(&self.properties, "message.max.bytes")
    }

    /// Whether the operator allows fewer requests in flight than idempotence does.
    pub(crate) fn limits_requests_per_connection(&self) -> bool {
        number(&self.properties, "max.in.flight.requests.per.connection") < 5
    }

    /// Returns the name of the partitioner.
    pub(crate) fn partitioner(&self) -> &str {
        self.get("partitioner")
    }

    /// Returns how often the client refreshes topic metadata, or `None` if it never does.
    pub(crate) fn metadata_refresh(&self) -> Option<Duration> {
        match self.properties.get("topic.metadata.refresh.interval.ms").map(|value| value.trim().parse::<u64>()) {
            None => Some(METADATA_REFRESH),
            Some(value) => value.ok().filter(|millis| *millis > 0).map(Duration::from_millis),
        }
    }

    /// Describes the client as brokers see it: the SASL user, if any, and the client id.
    pub(crate) fn client(&self) -> String {
        match self.get("sasl.username") {
            "" => self.get("client.id").to_owned(),
            user => format!("{user} by {}", self.get("client.id")),
        }
    }

    /// Returns the size of the largest record that the producer accepts, in bytes.
    pub(crate) fn message_max_bytes(&self) -> &str {
        self.get("message.max.bytes")
    }

    /// Returns the maximum size of a record batch, in bytes. `message.max.bytes` also limits it.
    pub(crate) fn batch_size(&self) -> &str {
        self.get("batch.size")
    }

    /// Returns the configuration for librdkafka.
    pub(crate) fn client_config(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        let current = self.with_current_secrets().unwrap_or_else(|_| self.clone());
        config.extend(current.native_properties().map(|(name, value)| (name.to_owned(), value.to_owned())));
        // Otherwise rdkafka takes the level from the `log` crate, which is unaware of the `tracing` subscriber.
        let is_debugging = self.properties.contains_key("debug");
        config.set_log_level(if is_debugging { RDKafkaLogLevel::Debug } else { RDKafkaLogLevel::Info });
        config
    }

    /// Returns the configuration for the client of a [`Producer`](crate::Producer).
    pub(crate) fn producer_config(&self) -> ClientConfig {
        let mut config = self.client_config();
        config.extend(BATCHING.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        config
    }

    /// Returns all properties, including the defaults.
    pub(crate) fn properties(&self) -> impl Iterator<Item = (&str, &str)> {
        self.properties.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the properties that librdkafka gets. walpost handles its own ones itself.
    pub(crate) fn native_properties(&self) -> impl Iterator<Item = (&str, &str)> {
        self.properties().filter(|(name, _)| !properties::is_own(name)).map(|property| match property {
            (name @ "sasl.mechanism", token_source::MSK_MECHANISM | token_source::GOOGLE_MECHANISM) => {
                (name, "OAUTHBEARER")
            }
            property => property,
        })
    }

    /// Returns the token that the clients of these settings share.
    pub(crate) fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    /// Returns a copy that does not keep the shared token alive.
    pub(crate) fn without_tokens(&self) -> Self {
        Self { tokens: Tokens::default(), ..self.clone() }
    }

    pub(crate) fn get(&self, name: &str) -> &str {
        self.properties.get(name).map_or("", String::as_str)
    }
}

/// Shows all properties, with secret values redacted.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |(name, value): (&'_ String, &'_ String)| {
            let value = if properties::is_secret(name) { "(secret)" } else { value };
            (name.clone(), value.to_owned())
        };
        f.debug_map().entries(self.properties.iter().map(shown)).finish()
    }
}

/// Adds the defaults and sizes the queue for the relay's in-flight limits.
fn add_defaults(properties: &mut BTreeMap<String, String>, limits: Limits) {
    for (name, value) in DEFAULTS {
        properties.entry((*name).to_owned()).or_insert_with(|| (*value).to_owned());
    }
    security::add_default_ca(properties, |name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
    // Both queue limits are 32-bit and signed in librdkafka.
    let largest = i32::MAX.unsigned_abs() as usize;
    // A record may exceed the byte limit. The relay then sends it when nothing else is in flight.
    let kilobytes = limits.bytes.max(number(properties, "message.max.bytes")).div_ceil(1024);
    for (name, needed) in [(MESSAGES, limits.records), (KILOBYTES, kilobytes)] {
        properties.entry(name.to_owned()).or_insert_with(|| needed.clamp(1, largest).to_string());
    }
}

/// Returns a property's value as librdkafka parses it, which includes hexadecimal numbers. Returns `None` if the
/// property is unset or invalid.
fn parsed<T: FromStr>(properties: &BTreeMap<String, String>, name: &str) -> Option<T> {
    ClientConfig::new().set(name, properties.get(name)?).create_native_config().ok()?.get(name).ok()?.parse().ok()
}

/// Returns the property as a number, or 0 if it is not one. librdkafka has already rejected such a value.
fn number(properties: &BTreeMap<String, String>, name: &str) -> usize {
    parsed(properties, name).unwrap_or(0)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(super) const LIMITS: Limits = Limits { records: 1000, bytes: 4 << 20 };
    pub(super) const SERVERS: (&str, &str) = ("bootstrap.servers", "127.0.0.1:9092");

    pub(crate) fn settings(given: &[(&str, &str)]) -> Settings {
        Settings::from_properties(given.iter().copied().chain([SERVERS]), LIMITS).unwrap()
    }

    fn errors(given: &[(&str, &str)]) -> Vec<SettingError> {
        Settings::from_properties(given.iter().copied().chain([SERVERS]), LIMITS).unwrap_err()
    }

    #[test]
    fn defaults_need_only_bootstrap_servers() {
        let settings = settings(&[]);
        for (name, value) in [
            ("bootstrap.servers", "127.0.0.1:9092"),
            ("enable.idempotence", "true"),
            ("enable.gapless.guarantee", "true"),
            ("acks", "all"),
            ("delivery.timeout.ms", "0"),
            ("partitioner", "murmur2_random"),
            ("allow.auto.create.topics", "false"),
            ("compression.type", "none"),
            ("message.max.bytes", "1048576"),
            ("client.id", "walpost"),
            ("queue.buffering.max.messages", "1000"),
            ("queue.buffering.max.kbytes", "4096"),
        ] {
            assert_eq!(settings.get(name), value, "{name}");
        }
        assert!(settings.warnings().is_empty());
        assert!(settings.client_config().create_native_config().is_ok());
    }

    #[test]
    fn property_overrides_default_under_any_alias() {
        let settings = settings(&[
            ("queue.buffering.max.ms", "30"),
            ("compression.codec", "zstd"),
            ("request.required.acks", "-1"),
            ("message.timeout.ms", "0"),
            ("enable.idempotence", "True"),
            ("max.in.flight", "1"),
            ("client.id", "orders"),
        ]);
        for (name, value) in [
            ("linger.ms", "30"),
            ("compression.type", "zstd"),
            ("acks", "-1"),
            ("max.in.flight.requests.per.connection", "1"),
            ("client.id", "orders"),
        ] {
            assert_eq!(settings.get(name), value, "{name}");
        }
        assert_eq!(settings.linger(), Some(Duration::from_millis(30)));
        assert!(!settings.properties.contains_key("compression.codec"));
    }

    #[test]
    fn transactional_records_time_out_before_their_transaction() {
        for (given, timeout, delivery) in
            [(&[] as &[_], 60_000, "54000"), (&[("transaction.timeout.ms", "2000")], 2000, "1800")]
        {
            let settings = settings(given).in_transactions("walpost-orders").unwrap();
            assert_eq!(settings.transaction_timeout(), Duration::from_millis(timeout));
            assert_eq!(settings.get("delivery.timeout.ms"), delivery);
            assert_eq!(settings.get("transactional.id"), "walpost-orders");
            assert!(settings.client_config().create_native_config().is_ok());
        }
        let error = settings(&[("transaction.timeout.ms", "1999")]).in_transactions("walpost-orders").unwrap_err();
        assert_eq!(error.name, "transaction.timeout.ms");
        assert!(error.reason.to_string().contains("at least 2000"), "{error}");
    }

    #[test]
    fn client_description_includes_sasl_user() {
        let user = [("security.protocol", "sasl_ssl"), ("sasl.username", "app"), ("client.id", "desk")];
        for (given, client) in [(&user[..], "app by desk"), (&user[2..], "desk")] {
            assert_eq!(settings(given).client(), client);
        }
    }

    #[test]
    fn servers_argument_is_one_word() {
        let settings = Settings::from_properties([("bootstrap.servers", " a:9092, b:9092")], LIMITS).unwrap();
        assert_eq!(settings.servers_argument(), "a:9092,b:9092");
    }

    #[test]
    fn debug_output_hides_secrets() {
        let shown = format!(
            "{:?}",
            settings(&[
                ("security.protocol", "sasl_ssl"),
                ("sasl.password", "hunter2"),
                ("ssl.key.password", "hunter2")
            ])
        );
        assert!(!shown.contains("hunter2"), "{shown}");
        assert!(shown.contains("sasl.password"), "{shown}");
        for name in ["sasl.password", "ssl.key.pem", "sasl.pasword", "sasl.jaas.config", "ssl.truststore.password"] {
            for value in ["hunter2", "hunter2\0"] {
                let outcome = Settings::from_properties([(name, value), SERVERS], LIMITS);
                assert!(!format!("{outcome:?}").contains("hunter2"), "{name}");
            }
        }
    }

    #[test]
    fn queue_fits_largest_record_and_relay_limits() {
        let large = settings(&[("message.max.bytes", "100000000")]);
        assert_eq!(large.get(KILOBYTES), "97657");
        let limits = Limits { records: usize::MAX, bytes: usize::MAX };
        let unlimited = Settings::from_properties([SERVERS], limits).unwrap();
        assert_eq!(unlimited.get(MESSAGES), "2147483647");
        assert!(unlimited.client_config().create_native_config().is_ok());
        let none = Settings::from_properties([SERVERS], Limits { records: 0, bytes: 0 }).unwrap();
        assert_eq!((none.get(MESSAGES), none.get(KILOBYTES)), ("1", "1024"));

        let small = errors(&[(KILOBYTES, "10")]);
        assert!(small[0].reason.to_string().contains("at least 1024"), "{}", small[0]);
    }
}
