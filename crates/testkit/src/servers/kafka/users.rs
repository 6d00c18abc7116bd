//! Manages the SCRAM users of a broker and their ACLs.
//!
//! On a busy machine, an ACL change can take effect seconds after the broker acknowledged it. To detect that moment, a
//! client logs in as the user and tries operations that have no side effects.

use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use super::Kafka;
use super::acls::{self, Operation, Resource};
use super::probe::{Probe, REQUEST_TIMEOUT, Rejection};
use crate::servers::install::kafka_tool;
use crate::servers::process::run;
use crate::servers::{Error, Result, wait_until};

/// How long an ACL change may take to come into effect.
const LIMIT: Duration = Duration::from_secs(60);

const UNAUTHORIZED: RDKafkaErrorCode = RDKafkaErrorCode::TopicAuthorizationFailed;

/// A user who authenticates with SCRAM-SHA-512 over TLS.
#[derive(Clone, Debug)]
pub struct KafkaUser<'a> {
    kafka: &'a Kafka,
    name: String,
    password: String,
}

/// A permission on a topic. Both imply the Describe permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Read records.
    Read,
    /// Write records.
    Write,
}

impl Kafka {
    /// Creates a user without any ACLs.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] if Kafka's configuration tool fails.
    pub fn add_user(&self, name: &str, password: &str) -> Result<KafkaUser<'_>> {
        let mut user = KafkaUser { kafka: self, name: name.to_owned(), password: String::new() };
        user.set_password(password)?;
        Ok(user)
    }
}

impl KafkaUser<'_> {
    /// Returns the user name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Changes the user's password.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] if Kafka's configuration tool fails.
    pub fn set_password(&mut self, password: &str) -> Result<()> {
        let credentials = format!("SCRAM-SHA-512=[password={password}]");
        let user = ["--entity-type", "users", "--entity-name", &self.name];
        let change = [&["--alter", "--add-config", &credentials], &user as &[_]].concat();
        self.administer("org.apache.kafka.tools.ConfigCommand", &change)?;
        password.clone_into(&mut self.password);
        Ok(())
    }

    /// Grants or revokes `operations` on `resource`.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] if the broker is unreachable or rejects the request.
    pub fn allow(&self, is_allowed: bool, resource: Resource<'_>, operations: &[Operation]) -> Result<()> {
        let result = acls::allow(self.kafka.bootstrap(), is_allowed, &self.name, resource, operations);
        result.map_err(|source| Error::Io { doing: format!("cannot change the ACLs of user {}", self.name), source })
    }

    /// Grants or revokes `operations` on an existing topic, and waits until the change takes effect.
    ///
    /// # Errors
    ///
    /// Same as [`KafkaUser::allow`] and [`KafkaUser::wait_until_allowed`].
    pub fn allow_on_topic(&self, is_allowed: bool, topic: &str, operations: &[Operation]) -> Result<()> {
        self.allow(is_allowed, Resource::Topic(topic), operations)?;
        for (operation, right) in [(Operation::Read, Right::Read), (Operation::Write, Right::Write)] {
            if operations.contains(&operation) {
                self.wait_until_allowed(is_allowed, right, topic)?;
            }
        }
        Ok(())
    }

    /// Runs one of Kafka's tools as a superuser.
    fn administer(&self, class: &str, arguments: &[&str]) -> Result<()> {
        let mut tool = kafka_tool(class)?;
        tool.args(["--bootstrap-server", self.kafka.bootstrap()]).args(arguments);
        run(tool, class).map(drop)
    }

    /// Waits until the broker allows or denies this user the given access to an existing topic.
    ///
    /// # Errors
    ///
    /// [`Error::TimedOut`] if the change does not take effect in time.
    pub fn wait_until_allowed(&self, is_allowed: bool, right: Right, topic: &str) -> Result<()> {
        let mut result = Ok(!is_allowed);
        let state = if is_allowed { "allowed" } else { "denied" };
        let what = format!("{right:?} on {topic} to be {state} for {}", self.name);
        let waited = wait_until(&what, LIMIT, || {
            result = self.has_access(right, topic);
            result == Ok(is_allowed)
        });
        waited.map(drop).map_err(|error| match result {
            Err(source) => Error::Kafka { doing: format!("cannot wait for {what}"), source },
            Ok(_) => error,
        })
    }

    fn has_access(&self, right: Right, topic: &str) -> KafkaResult<bool> {
        match right {
            Right::Read => can_read(&self.client()?, topic),
            Right::Write => Ok(Probe::new(&self.client()?)?.send(topic, 0, 0)? != Rejection::Forbidden),
        }
    }

    fn client(&self) -> KafkaResult<ClientConfig> {
        let missing = || KafkaError::ClientCreation("the broker was not built with SASL".to_owned());
        let authority = self.kafka.certificates().ok_or_else(missing)?.authority.display().to_string();
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", self.kafka.sasl_bootstrap().ok_or_else(missing)?)
            .set("security.protocol", "SASL_SSL")
            .set("sasl.mechanism", "SCRAM-SHA-512")
            .set("sasl.username", &self.name)
            .set("sasl.password", &self.password)
            .set("ssl.ca.location", authority);
        Ok(config)
    }
}

/// Reads from the start of the topic. Both a record and the end of the partition prove that reading is allowed.
fn can_read(client: &ClientConfig, topic: &str) -> KafkaResult<bool> {
    let mut config = client.clone();
    // A consumer needs a `group.id`, but never joins the group when it assigns partitions itself.
    let consumer: BaseConsumer = config.set("group.id", "nobody").set("enable.partition.eof", "true").create()?;
    // Check the metadata first, because polling reports nothing for a topic that the user may not describe.
    let metadata = consumer.fetch_metadata(Some(topic), REQUEST_TIMEOUT)?;
    if metadata
        .topics()
        .iter()
        .any(|topic| topic.error().is_some_and(|code| RDKafkaErrorCode::from(code) == UNAUTHORIZED))
    {
        return Ok(false);
    }
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(topic, 0, Offset::Beginning)?;
    consumer.assign(&partitions)?;
    let since = Instant::now();
    while since.elapsed() < REQUEST_TIMEOUT {
        match consumer.poll(REQUEST_TIMEOUT) {
            Some(Ok(_) | Err(KafkaError::PartitionEOF(_))) => return Ok(true),
            Some(Err(error)) if error.rdkafka_error_code() == Some(UNAUTHORIZED) => {
                return Ok(false);
            }
            Some(Err(_)) | None => {}
        }
    }
    Err(KafkaError::AdminOp(RDKafkaErrorCode::RequestTimedOut))
}
