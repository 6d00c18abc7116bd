//! Validates `[sink.redis]`.

use std::time::Duration;

use walpost_core::util::options::OptionError;
use walpost_sink::{Placeholder, Scheme, Servers, Template, Values};

use super::fields::NamedFields;
use super::online_replicas::OnlineReplicas;

const REDIS: Scheme = Scheme { name: "redis", port: 6379 };
pub(super) const REDISS: Scheme = Scheme { name: "rediss", port: 6379 };

pub(super) struct Options {
    pub(super) servers: Servers,
    pub(super) database: u32,
    pub(super) stream: Template,
    /// `None` if the entries have the default fields.
    pub(super) fields: Option<NamedFields>,
    /// 0 if the streams are not trimmed by age.
    pub(super) max_age_ms: u64,
    /// 0 if they are not trimmed by length.
    pub(super) max_length: u64,
    /// `None` stands for those in `online`.
    pub(super) replicas: Option<u64>,
    /// It outlives the connections, because a vanished replica ends them.
    pub(super) online: OnlineReplicas,
    pub(super) needs_fsync: bool,
    pub(super) timeout: Duration,
}

impl Options {
    pub(super) fn trims(&self) -> bool {
        self.max_age_ms > 0 || self.max_length > 0
    }

    /// Returns the number of replicas that the configuration requires.
    pub(super) fn fixed_replicas(&self) -> u64 {
        self.replicas.unwrap_or(0)
    }

    pub(super) fn new(values: &Values) -> Result<Self, OptionError> {
        let servers = Servers::parse(values, REDIS, REDISS)?;
        let database = servers.path.as_deref().unwrap_or("0").parse();
        let stream = values.text("stream").unwrap_or("{topic}");
        if stream.is_empty() || stream.contains(char::is_control) {
            return Err(OptionError::new("stream", "write a name without control characters"));
        }
        Ok(Self {
            database: database.map_err(|_| OptionError::new("url", "its path must be the number of a database"))?,
            stream: Template::parse("stream", stream, &[Placeholder::Topic, Placeholder::Partition], values)?,
            fields: NamedFields::new(values)?,
            max_age_ms: values.number("max_age_ms"),
            max_length: values.number("max_length"),
            replicas: values.text("replicas").map(|_| values.number("replicas")),
            online: OnlineReplicas::default(),
            needs_fsync: values.text("fsync") != Some("false"),
            timeout: Duration::from_millis(values.number("timeout_ms")),
            servers,
        })
    }
}
