//! Combines the waiting messages into requests, without waiting for more.
//!
//! A batch can fail in part. That keeps the order, because the sink has only one open message for each topic and key.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use walpost_sink::{ErrorKind, SendError};

use super::entry::Entry;
use super::{Api, CONCURRENCY, Outcomes};

const MAX_ENTRIES: usize = 10;

/// The limit of SNS, which is the lower one. A larger message goes alone.
const MAX_BYTES: usize = 256 << 10;

pub(super) struct Batches {
    /// The sink's concurrency bounds it.
    queue: mpsc::UnboundedSender<Job>,
    _task: JoinSet<()>,
}

struct Job {
    target: String,
    entry: Entry,
    outcome: oneshot::Sender<Result<(), SendError>>,
}

impl Batches {
    pub(super) fn start(api: Arc<dyn Api>) -> Self {
        let (queue, jobs) = mpsc::unbounded_channel();
        Self { queue, _task: JoinSet::from_iter([send_all(api, jobs)]) }
    }

    pub(super) async fn send(&self, target: String, entry: Entry) -> Result<(), SendError> {
        let (outcome, receiver) = oneshot::channel();
        // If this fails, so does the receiver.
        let _ = self.queue.send(Job { target, entry, outcome });
        receiver.await.map_err(|_| SendError::new(ErrorKind::Unreachable, "the request was canceled"))?
    }
}

async fn send_all(api: Arc<dyn Api>, mut queue: mpsc::UnboundedReceiver<Job>) {
    let mut requests = JoinSet::new();
    let mut jobs = Vec::new();
    while queue.recv_many(&mut jobs, CONCURRENCY).await > 0 {
        while requests.try_join_next().is_some() {}
        jobs.sort_by(|one, other| one.target.cmp(&other.target));
        while !jobs.is_empty() {
            let batch = jobs.drain(..batch_length(&jobs)).collect();
            requests.spawn(send_batch(Arc::clone(&api), batch));
        }
    }
}

fn batch_length(jobs: &[Job]) -> usize {
    let mut bytes = 0;
    let fitting = jobs.iter().take(MAX_ENTRIES).take_while(|job| {
        bytes += job.entry.bytes();
        job.target == jobs[0].target && bytes <= MAX_BYTES
    });
    fitting.count().max(1)
}

async fn send_batch(api: Arc<dyn Api>, jobs: Vec<Job>) {
    let answer = api.send_batch(jobs[0].target.clone(), jobs.iter().map(|job| job.entry.clone()).collect()).await;
    // One bad entry can fail the whole request.
    let may_be_one_entry = |error: &SendError| matches!(error.kind, ErrorKind::Rejected | ErrorKind::Ambiguous);
    let must_split = jobs.len() > 1 && answer.as_ref().is_err_and(may_be_one_entry);
    for (index, job) in jobs.into_iter().enumerate().filter(|(_, job)| !job.outcome.is_closed()) {
        let outcome = if must_split {
            outcome_of(&api.send_batch(job.target, vec![job.entry]).await, 0)
        } else {
            outcome_of(&answer, index)
        };
        // This fails only if the job was abandoned.
        let _ = job.outcome.send(outcome);
    }
}

fn outcome_of(answer: &Result<Outcomes, SendError>, index: usize) -> Result<(), SendError> {
    let unlisted = || SendError::new(ErrorKind::Temporary, "the answer to a batch does not mention the message");
    answer.as_ref().map_err(Clone::clone)?.get(&index.to_string()).cloned().ok_or_else(unlisted)?
}

#[cfg(test)]
mod tests {
    use walpost_core::diagnostics::finding::Finding;
    use walpost_sink::Pending;

    use super::*;

    /// Fails a request with the body `bad`, and does not mention the body `lost`.
    struct Fake;

    impl Api for Fake {
        fn send_batch(&self, _: String, entries: Vec<Entry>) -> Pending<Outcomes> {
            Box::pin(async move {
                if entries.iter().any(|entry| entry.body == "bad") {
                    return Err(SendError::new(ErrorKind::Rejected, "bad"));
                }
                let stored = entries.iter().enumerate().filter(|(_, entry)| entry.body != "lost");
                Ok(stored.map(|(index, _)| (index.to_string(), Ok(()))).collect())
            })
        }

        fn check(&self, _: String) -> Pending<Option<Finding>> {
            unreachable!("batches check nothing")
        }
    }

    #[tokio::test]
    async fn each_message_gets_its_own_outcome() {
        let batches = Batches::start(Arc::new(Fake));
        let send = async |body: &str| {
            let entry = Entry { body: body.into(), attributes: Vec::new(), group: None, deduplication_id: None };
            batches.send("queue".into(), entry).await.map_err(|error| error.kind)
        };
        assert_eq!(tokio::join!(send("lost"), send("good")), (Err(ErrorKind::Temporary), Ok(())));
        assert_eq!(tokio::join!(send("good"), send("bad")), (Ok(()), Err(ErrorKind::Rejected)));
    }
}
