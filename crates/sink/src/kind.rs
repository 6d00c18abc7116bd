//! A type of destination: its name, and the keys of its section in the configuration.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::util::options::OptionError;
use walpost_http::{Network, Proxy, Roots, TlsFiles};

use crate::{CONNECT_TIMEOUT, Destination};

/// Validates the values without any I/O. An error must not quote a secret.
pub type Build = fn(&Values) -> Result<Arc<dyn Destination>, OptionError>;

/// A value of `sink.type`. The configuration's reader, its reference page and its JSON schema all follow from it.
#[derive(Debug)]
pub struct Kind {
    /// Its name, which is also that of its cargo feature.
    pub name: &'static str,
    /// Its name in a sentence, such as "Redis" or "the webhook".
    pub display_name: &'static str,
    /// The header of its section, which is `[sink.NAME]`.
    pub header: &'static str,
    /// The lines that describe the section.
    pub doc: &'static [&'static str],
    /// The section's keys, in groups.
    pub key_groups: &'static [&'static [Key]],
    /// OpenTelemetry's `messaging.system`.
    pub messaging_system: &'static str,
    /// Whether its messages can be read without consuming them.
    pub has_reader: bool,
    /// Whether its messages carry the [deduplication ID](crate::Message::deduplication_id).
    pub has_deduplication_id: bool,
    /// The keys that only an unusual set-up can omit. `config new` asks the user to set them.
    pub recommended_keys: &'static [&'static str],
    /// How to import the matching sink of Debezium Server.
    pub debezium: DebeziumSink,
    /// `None` in a build without its feature.
    pub build: Option<Build>,
}

impl Kind {
    /// Returns all keys.
    pub fn keys(&self) -> impl Iterator<Item = &'static Key> + use<> {
        self.key_groups.iter().copied().flatten()
    }
}

impl PartialEq for Kind {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Kind {}

/// Returns the value of an option of Debezium Server, and marks the option as imported.
pub type TakeOption<'a> = &'a mut dyn FnMut(&str) -> Option<String>;

/// A sink of Debezium Server. The names of its options lack the prefix `debezium.sink.NAME.`.
#[derive(Debug)]
pub struct DebeziumSink {
    /// The value of `debezium.sink.type`.
    pub name: &'static str,
    /// Each option that becomes a key, and that key.
    pub keys: &'static [(&'static str, &'static str)],
    /// Returns the value of a key that follows from several options.
    pub derive: fn(key: &str, TakeOption<'_>) -> Option<String>,
    /// Each option that walpost can match with only one value, and that value.
    pub only: &'static [(&'static str, &'static str)],
    /// What consumers receive differently. The user must confirm it.
    pub differences: &'static str,
}

/// A key of a destination's section.
#[derive(Debug)]
pub struct Key {
    /// Its name.
    pub name: &'static str,
    /// Its type.
    pub value: ValueType,
    /// Whether it must be set.
    pub is_required: bool,
    /// Two values in TOML syntax. The first is the manual's example.
    pub samples: [&'static str; 2],
    /// The lines of its description.
    pub doc: &'static [&'static str],
}

/// The type of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names of the fields say it all")]
pub enum ValueType {
    /// A string.
    Text,
    /// A URL, which may contain a password.
    Url,
    /// A list of such URLs.
    Urls,
    /// A string that others must not read.
    Secret,
    /// A list of such strings.
    Secrets,
    /// A list of strings or numbers.
    List,
    /// The path of a file, whose change makes the relay reconnect.
    File,
    /// `true` or `false`.
    Flag { default: bool },
    /// An integer, which may be zero only if its default is.
    Number { default: u64, max: u64 },
    /// An integer without a default.
    OptionalNumber { max: u64 },
    /// A positive duration.
    Millis { default: u64, max: u64 },
    /// A nested section of strings under any names.
    Section,
}

/// The keys of a broker's user and password.
pub const LOGIN_KEYS: &[Key] = &[
    Key {
        name: "username",
        value: ValueType::Text,
        is_required: false,
        samples: [r#""walpost""#, r#""other""#],
        doc: &["The user, unless the URL has one."],
    },
    Key {
        name: "password",
        value: ValueType::Secret,
        is_required: false,
        samples: [r#""${file:/run/secrets/sink}""#, r#""other""#],
        doc: &["The password, unless the URL has one. Here it needs no percent-encoding."],
    },
];

/// The key of a broker's timeout.
pub const TIMEOUT_KEY: Key = Key {
    name: "timeout_ms",
    value: ValueType::Millis { default: 15_000, max: 600_000 },
    is_required: false,
    samples: ["30000", "5000"],
    doc: &["How long to wait for an acknowledgement before an event is sent again."],
};

/// The key for an HTTP proxy.
pub const PROXY_KEY: Key = Key {
    name: "proxy",
    value: ValueType::Url,
    is_required: false,
    samples: [r#""http://proxy.example.com:3128""#, r#""http://other:8080""#],
    doc: &["An HTTP proxy, with its port and any user and password. Variables such as `HTTPS_PROXY` are ignored."],
};

/// The keys for TLS, which every destination has.
pub const TLS_KEYS: &[Key] = &[
    Key {
        name: "ca_file",
        value: ValueType::File,
        is_required: false,
        samples: [r#""/etc/walpost/ca.pem""#, r#""/etc/walpost/other-ca.pem""#],
        doc: &["A PEM file with the certificate authorities to trust, in place of the system's."],
    },
    Key {
        name: "certificate_file",
        value: ValueType::File,
        is_required: false,
        samples: [r#""/etc/walpost/client.pem""#, r#""/etc/walpost/other.pem""#],
        doc: &["A PEM file with the relay's client certificate. It needs `key_file`."],
    },
    Key {
        name: "key_file",
        value: ValueType::File,
        is_required: false,
        samples: [r#""/etc/walpost/client.key""#, r#""/etc/walpost/other.key""#],
        doc: &["A PEM file with the unencrypted key of the client certificate."],
    },
];

/// No key can have these names.
const NAMED_HEADERS: &str = "named headers";
const ORDER: &str = "order of keys";

/// The values of a section, by name. The reader has checked their types, and added the defaults of the numbers.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Values(pub BTreeMap<String, String>);

impl Values {
    /// Returns a string.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns a number, or a number of milliseconds.
    #[must_use]
    pub fn number<T: std::str::FromStr + Default>(&self, name: &str) -> T {
        self.text(name).and_then(|text| text.parse().ok()).unwrap_or_default()
    }

    /// Returns the items of a list. Commas and white space separate them, so that one file can hold several.
    #[must_use]
    pub fn list(&self, name: &str) -> Option<Vec<&str>> {
        Some(self.text(name)?.split(',').flat_map(str::split_whitespace).collect())
    }

    /// Adds the names of the headers that must stay visible to filters: the type's, and those that the file defines.
    pub fn set_named_headers(&mut self, names: &[&str]) {
        self.0.insert(NAMED_HEADERS.to_owned(), names.join(","));
    }

    /// Returns the names from [`set_named_headers`](Self::set_named_headers).
    #[must_use]
    pub fn named_headers(&self) -> Vec<&str> {
        self.list(NAMED_HEADERS).unwrap_or_default()
    }

    /// Returns the names and values of a nested section.
    pub fn section(&self, name: &str) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(move |(key, value)| Some((key.strip_prefix(name)?.strip_prefix('.')?, value.as_str())))
    }

    /// Adds the names of the values of the nested sections, in the order of the file.
    pub fn set_order(&mut self, names: &[&str]) {
        self.0.insert(ORDER.to_owned(), names.join("\n"));
    }

    /// Like [`section`](Self::section), in the order from [`set_order`](Self::set_order).
    #[must_use]
    pub fn ordered_section(&self, name: &str) -> Vec<(&str, &str)> {
        let order = self.text(ORDER).unwrap_or_default();
        let mut values = Vec::from_iter(self.section(name));
        values.sort_by_cached_key(|(inner, _)| order.lines().position(|key| key == format!("{name}.{inner}")));
        values
    }

    /// Returns the paths in the [`TLS_KEYS`].
    #[must_use]
    pub fn tls_files(&self) -> TlsFiles {
        let path = |name| self.text(name).map(str::to_owned);
        let roots = path("ca_file").map_or(Roots::System, Roots::Only);
        TlsFiles { roots, certificate: path("certificate_file"), key: path("key_file") }
    }

    /// Returns how to reach an HTTP server.
    ///
    /// # Errors
    /// The proxy is invalid.
    pub fn network(&self) -> Result<Network, OptionError> {
        let invalid = || OptionError::new(PROXY_KEY.name, "write http://HOST:PORT, and percent-encode any password");
        let timeout = Duration::from_millis(self.number("timeout_ms"));
        Ok(Network {
            tls: self.tls_files(),
            proxy: self.text(PROXY_KEY.name).map(|url| Proxy::parse(url).ok_or_else(invalid)).transpose()?,
            is_http2: self.text("http2") == Some("true"),
            // A dead address must leave time for the next one, and for the request.
            connect_timeout: Some(CONNECT_TIMEOUT.min(timeout) / 2),
        })
    }

    /// Checks that the [`TLS_KEYS`] fit together, and fit a URL that does or does not ask for TLS.
    ///
    /// # Errors
    /// A file would be ignored.
    pub fn check_tls(&self, is_encrypted: bool) -> Result<(), OptionError> {
        if let Some(key) = TLS_KEYS.iter().find(|key| !is_encrypted && self.text(key.name).is_some()) {
            let conflict = Problem::new(codes::CONFIG_CONFLICT, "the URL does not use TLS").hint("change its scheme");
            return Err(OptionError::new(key.name, conflict));
        }
        let missing = |what| Problem::new(codes::CONFIG_MISSING_KEY, what);
        match (self.text("certificate_file"), self.text("key_file")) {
            (Some(_), None) => Err(OptionError::new("certificate_file", missing("set key_file too"))),
            (None, Some(_)) => Err(OptionError::new("key_file", missing("set certificate_file too"))),
            _ => Ok(()),
        }
    }
}

impl<const N: usize> From<[(&str, &str); N]> for Values {
    fn from(pairs: [(&str, &str); N]) -> Self {
        Self(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into())
    }
}

/// Shows only the names, because the values include secrets.
impl fmt::Debug for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}
