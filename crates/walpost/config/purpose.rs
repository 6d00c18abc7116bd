//! Lets a command run without the secrets that it does not use.
//!
//! Only the relay's user may be able to read the broker's password, while an on-call user needs `walpost status`. If
//! a file or variable is missing in a part that the command has no use for, the configuration is read again without
//! that part. [`Omitted`] records this, so that no command compares or stores a placeholder.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::finding::KeyFinding;
use super::overrides;

/// What a command does with the configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// It is the relay, or checks that the relay can run, so it needs everything.
    Relay,
    /// It routes rows, and writes to the destination or reads from it.
    Sending,
    /// It routes or archives rows, without the destination.
    Routing,
    /// It routes no row, so it works without the key files and contracts, which its user may be unable to read.
    Inspection,
    /// Like `Inspection`, but it also connects to Kafka.
    KafkaInspection,
    /// It only asks the running relay.
    Watching,
    /// It only prints SQL, so it also works without the addresses of the servers.
    Migration,
}

impl Purpose {
    pub(super) fn routes_rows(self) -> bool {
        matches!(self, Self::Relay | Self::Sending | Self::Routing)
    }

    fn uses_sink(self) -> bool {
        matches!(self, Self::Relay | Self::Sending | Self::KafkaInspection)
    }

    fn needs_token(self) -> bool {
        matches!(self, Self::Relay | Self::Watching)
    }
}

/// The parts of a configuration that were left out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Omitted {
    /// The keys of the sink whose variables or files are missing. If there is one, the sink has no login.
    sink_keys: Vec<String>,
    pub(crate) http_token: bool,
    database: bool,
    registries: bool,
}

impl Omitted {
    /// Returns the parts that have caused these errors, and that a command with this purpose does not use.
    pub(super) fn because_of(errors: &[KeyFinding], purpose: Purpose) -> Self {
        let mut omitted = Self::default();
        for error in errors.iter().filter(|error| error.is_missing_secret()) {
            // The key of a value from a variable is followed by that variable's name.
            let key = error.key.split(" (from ").next().unwrap_or_default();
            if key.starts_with("sink.") && !purpose.uses_sink() {
                omitted.sink_keys.push(key.replace('"', ""));
            }
            omitted.http_token |= key == "http.token" && !purpose.needs_token();
            omitted.database |= key.starts_with("source.") && purpose == Purpose::Watching;
            omitted.registries |= key.starts_with("outbox") && key.contains(".registry.") && !purpose.routes_rows();
        }
        omitted
    }

    pub(super) fn has_sink_login(&self) -> bool {
        !self.sink_keys.is_empty()
    }

    /// Returns the same without the sink, for a relay whose checkpoint or dead letters are in Kafka.
    pub(super) fn except_sink(&self) -> Self {
        Self { sink_keys: Vec::new(), ..self.clone() }
    }

    /// Returns whether Kafka's bootstrap servers are a placeholder.
    pub(super) fn has_brokers(&self) -> bool {
        self.sink_keys.iter().any(|key| key == "sink.kafka.bootstrap.servers")
    }

    /// Removes the parts from the syntax tree of the file.
    pub(super) fn remove_from(&self, root: &mut DeTable<'_>) {
        if self.http_token {
            overrides::remove(root.get_mut("http"), &["token"]);
        }
        if self.database {
            overrides::remove_database(root);
        }
        if self.registries {
            overrides::remove_registries(root);
        }
        if self.has_sink_login()
            && let Some(DeValue::Table(sink)) = root.get_mut("sink").map(Spanned::get_mut)
        {
            for (name, section) in sink.iter_mut() {
                if let DeValue::Table(table) = section.get_mut() {
                    self.remove_sink_keys(name.get_ref(), table);
                }
            }
        }
        if self.has_brokers() {
            overrides::remove_brokers(root);
        }
    }

    /// Kafka's login goes as a whole, because its remaining properties would be invalid without the missing one.
    fn remove_sink_keys(&self, section: &str, table: &mut DeTable<'_>) {
        const KAFKA_LOGIN: [&str; 5] = ["sasl", "ssl", "https", "security", "enable.ssl"];
        let names: Vec<String> = table.keys().map(|name| name.get_ref().to_string()).collect();
        for name in names {
            let key = format!("sink.{section}.{name}");
            let is_missing = self.sink_keys.iter().any(|other| *other == key || other.starts_with(&format!("{key}.")));
            let is_login = section == "kafka" && KAFKA_LOGIN.iter().any(|prefix| name.starts_with(prefix));
            if is_missing || is_login {
                table.remove(name.as_str());
            }
        }
    }
}
