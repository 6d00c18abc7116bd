//! Runs librdkafka's blocking transaction calls off the event loop, and classifies their errors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rdkafka::error::KafkaError;
use rdkafka::producer::Producer as _;
use rdkafka::types::RDKafkaErrorCode as Code;
use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;

use crate::client::{Client, classify};
use crate::internal_topic;

/// The timeout of one attempt. librdkafka resumes the operation on the next attempt, and between attempts we check for
/// cancellation.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// The minimum time between attempts.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// How long to wait for the client to release records that it has already reported. We flush here because rdkafka's
/// commit would check only every 100 ms.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(20);

/// The number of metadata requests that wait for a connection before opening, and the timeout of each.
const METADATA_ATTEMPTS: usize = 12;
const METADATA_TIMEOUT: Duration = Duration::from_millis(20);

/// A transaction operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    /// Fences earlier producers and begins a transaction.
    Open,
    /// Commits the transaction and begins the next.
    Commit,
    /// Aborts the transaction.
    Abort,
}

/// An error from a transaction call.
#[derive(Debug)]
pub(super) enum CallError {
    /// Every broker rejects this client.
    Fatal(Failure),
    /// librdkafka returned an error.
    Kafka(KafkaError),
    /// The blocking task panicked or was cancelled.
    TaskFailed,
}

/// Runs a call and retries retriable errors, until `limit` passes or the future is dropped.
pub(super) async fn make(client: Client, call: Call, limit: Duration) -> Result<(), CallError> {
    let is_cancelled = Arc::new(AtomicBool::new(false));
    let _guard = CancelOnDrop(Arc::clone(&is_cancelled));
    let deadline = Instant::now() + limit;
    let work = move || {
        let may_retry = || Instant::now() < deadline && !is_cancelled.load(Ordering::Relaxed);
        retry(&client, call, may_retry)
    };
    tokio::task::spawn_blocking(work).await.unwrap_or(Err(CallError::TaskFailed))
}

/// Cancels the retries when dropped.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn retry(client: &Client, call: Call, may_retry: impl Fn() -> bool) -> Result<(), CallError> {
    loop {
        let since = Instant::now();
        let error = match attempt(client, call) {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        if let Some(fatal) = client.context().fatal_login_error() {
            return Err(CallError::Fatal(fatal));
        }
        if !is_retriable(&error) || !may_retry() {
            return Err(CallError::Kafka(error));
        }
        // A broker that is still completing the previous transaction rejects the call at once, so back off. Sleeping is
        // safe on this blocking thread.
        std::thread::sleep(RETRY_BACKOFF.saturating_sub(since.elapsed()));
    }
}

fn attempt(client: &Client, call: Call) -> Result<(), KafkaError> {
    match call {
        Call::Open => client.init_transactions(ATTEMPT_TIMEOUT)?,
        Call::Commit => {
            client.raw().flush(FLUSH_TIMEOUT);
            client.commit_transaction(ATTEMPT_TIMEOUT)?;
        }
        Call::Abort => return client.abort_transaction(ATTEMPT_TIMEOUT),
    }
    client.begin_transaction()
}

/// Waits briefly for a broker connection. A client that has none when it looks for its coordinator retries only after
/// 500 ms (`rd_kafka_txn_coord_query`).
///
/// The client closes the bootstrap connection after the first response, so only a second response proves that it has
/// another. The requests use short timeouts because the client connects only on demand, and at most once in each half
/// of `reconnect.backoff.ms`.
pub(super) async fn await_broker(client: Client, topic: Arc<str>) {
    let responses =
        (0..METADATA_ATTEMPTS).filter(move |_| client.client().fetch_metadata(Some(&topic), METADATA_TIMEOUT).is_ok());
    // If the brokers do not respond, the open call that follows reports the cause.
    let _ = tokio::task::spawn_blocking(|| responses.take(2).count()).await;
}

fn is_retriable(error: &KafkaError) -> bool {
    match error {
        KafkaError::Transaction(error) => error.is_retriable() && !error.is_fatal() && !error.txn_requires_abort(),
        // The records of a commit were not flushed in time.
        KafkaError::Flush(code) => *code == Code::OperationTimedOut,
        _ => false,
    }
}

/// Returns whether the error means that our producer epoch is outdated.
pub(super) fn is_fence(code: Code) -> bool {
    // librdkafka maps the other two codes to `Fenced` when it recognizes them as fencing.
    matches!(code, Code::Fenced | Code::ProducerFenced | Code::InvalidProducerEpoch)
}

impl CallError {
    pub(super) fn is_fence(&self) -> bool {
        matches!(self, Self::Kafka(error) if error.rdkafka_error_code().is_some_and(is_fence))
    }

    /// Classifies the error. `was_allowed` means that the brokers have accepted records from this user before.
    pub(super) fn into_failure(
        self,
        call: Call,
        id: &str,
        servers: &str,
        timeout: Duration,
        was_allowed: bool,
    ) -> Failure {
        let error = match self {
            Self::Fatal(failure) => return failure,
            Self::TaskFailed => {
                let reason =
                    Problem::new(codes::TRANSACTION_FAILED, "the Kafka client exited during a transaction call")
                        .hint("retrying");
                return Failure::new(Class::Sink, reason);
            }
            Self::Kafka(error) => error,
        };
        let code = error.rdkafka_error_code().unwrap_or(Code::Unknown);
        if is_fence(code) {
            return fenced(id, timeout);
        }
        let problem = match call {
            Call::Open => Problem::new(
                codes::TRANSACTION_BEGIN_FAILED,
                format!("cannot begin a transaction with transactional id \"{id}\""),
            ),
            Call::Commit => Problem::new(
                codes::TRANSACTION_COMMIT_FAILED,
                "the transaction commit failed or its outcome is unknown",
            ),
            Call::Abort => Problem::new(codes::TRANSACTION_ABORT_FAILED, "cannot abort the transaction"),
        };
        let problem = problem.cause(&error);
        let grant = |access: &str| {
            let command =
                format!("kafka-acls.sh --bootstrap-server {servers} --add --allow-principal <principal> {access}");
            Hint::new("grant access with: ").shell(command)
        };
        let remedy = match code {
            Code::TransactionalIdAuthorizationFailed => {
                grant(&format!("--operation Write --operation Describe --transactional-id {id}"))
            }
            Code::ClusterAuthorizationFailed => grant("--operation IdempotentWrite --cluster"),
            Code::InvalidTransactionTimeout => Hint::new(format!(
                "lower transaction.timeout.ms = {} to the brokers' transaction.max.timeout.ms, or raise that limit",
                timeout.as_millis()
            )),
            Code::UnsupportedFeature | Code::UnsupportedVersion => {
                Hint::new("use another checkpoint store, because the brokers do not support transactions")
            }
            _ if call == Call::Open => {
                let needs = "transactions need as many running brokers as transaction.state.log.replication.factor and \
                             transaction.state.log.min.isr say. On a single broker, set both to 1";
                return Failure::new(Class::Sink, problem.hint(needs));
            }
            _ => return Failure::new(Class::Sink, problem.hint("retrying")),
        };
        // An operator can restore a revoked ACL without restarting the relay.
        if was_allowed && classify::is_non_topic_acl_error(code) {
            return Failure::new(Class::Sink, problem.hint(Hint::new("while walpost retries, ").append(remedy)));
        }
        Failure::new(Class::Configuration, problem.hint(remedy))
    }
}

/// Builds the failure for a fenced producer.
pub(super) fn fenced(id: &str, timeout: Duration) -> Failure {
    Failure::new(
        Class::Configuration,
        Problem::new(codes::TRANSACTION_FENCED, "Kafka fenced this producer")
            .cause(format!(
                "another instance with the same relay name has taken over transactional id \"{id}\", or a transaction \
                 exceeded transaction.timeout.ms = {}",
                timeout.as_millis()
            ))
            .hint("run only one relay per name, or raise transaction.timeout.ms"),
    )
}

/// Classifies a failed checkpoint write. No row caused it, so dead-lettering cannot help, and the transaction cannot
/// commit without the checkpoint.
///
/// If writes have succeeded before (`was_allowed`), the relay retries, because an operator can restore access without a
/// restart. Otherwise the failure is a configuration error.
pub(super) fn checkpoint_failure(failure: Failure, topic: &str, was_allowed: bool) -> Failure {
    let class = failure.class;
    let problem = Problem::new(codes::CHECKPOINT_WRITE_FAILED, "cannot write the checkpoint").because(failure);
    let check = |start: &str| Hint::new(format!("{start} check topic \"{topic}\", run: ")).walpost("check");
    match class {
        Class::Row | Class::Route if was_allowed => {
            Failure::new(Class::Sink, problem.also(check("retrying the whole transaction. To")))
        }
        Class::Row | Class::Route => Failure::new(Class::Configuration, problem.also(check("to"))),
        Class::Sink | Class::Withdrawn | Class::Configuration => Failure::new(class, problem),
    }
}

/// Builds the failure for a checkpoint that was withdrawn when its transaction failed. `why` is the client's reason.
pub(super) fn withdrawn_checkpoint(servers: &str, topic: &str, why: &str) -> Failure {
    Failure::new(
        Class::Withdrawn,
        Problem::new(
            codes::CHECKPOINT_WRITE_FAILED,
            format!("cannot write the checkpoint to topic \"{topic}\" because its transaction failed"),
        )
        .cause(why)
        .hint(
            Hint::new("retrying the whole transaction. Check the topics with ").walpost("check").text(format!(
                ", and if this one lacks an ACL, run: {}",
                internal_topic::grant_command(servers, topic)
            )),
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::classify::Undelivered;

    fn failure(code: Code, was_allowed: bool) -> Failure {
        let record = Undelivered {
            topic: "checkpoints",
            size: 42,
            partition: Some(0),
            timestamp_ms: None,
            is_dated_by_row: false,
        };
        let classify_code = if was_allowed { classify::failure_after_delivery } else { classify::failure };
        checkpoint_failure(classify_code(code, &record, "<broker>"), "checkpoints", was_allowed)
    }

    #[test]
    fn rejected_checkpoint_names_topic_and_is_retried_only_after_earlier_success() {
        use Code::*;
        for code in [
            TopicAuthorizationFailed,
            UnknownTopic,
            UnknownTopicOrPartition,
            UnknownTopicId,
            UnknownPartition,
            MessageSizeTooLarge,
            MessageBatchTooLarge,
            InvalidRecord,
            InvalidTimestamp,
        ] {
            for (was_allowed, class) in [(false, Class::Configuration), (true, Class::Sink)] {
                let failure = failure(code, was_allowed);
                assert_eq!(failure.class, class, "{code:?} {failure}");
                for word in ["cannot write the checkpoint", &format!("{code:?}"), "\"checkpoints\"", "walpost check"] {
                    assert!(failure.problem.to_string().contains(word), "{word} in {failure}");
                }
            }
        }
    }

    #[test]
    fn retries_transient_errors_always_and_acl_errors_after_earlier_success() {
        use Code::*;
        for (code, never_allowed, once_allowed) in [
            (NotEnoughReplicas, Class::Sink, Class::Sink),
            (NotEnoughReplicasAfterAppend, Class::Sink, Class::Sink),
            (MessageTimedOut, Class::Sink, Class::Sink),
            (PolicyViolation, Class::Sink, Class::Sink),
            (KafkaStorageError, Class::Sink, Class::Sink),
            (PurgeQueue, Class::Withdrawn, Class::Withdrawn),
            (ClusterAuthorizationFailed, Class::Configuration, Class::Sink),
            (TransactionalIdAuthorizationFailed, Class::Configuration, Class::Sink),
            (SaslAuthenticationFailed, Class::Configuration, Class::Configuration),
        ] {
            assert_eq!(
                (failure(code, false).class, failure(code, true).class),
                (never_allowed, once_allowed),
                "{code:?}"
            );
        }
    }
}
