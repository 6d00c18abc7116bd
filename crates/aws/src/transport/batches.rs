//! Combines the waiting messages into requests.
//!
//! AWS bills and throttles requests, so a batch that is not full waits while another one is open for its target.
//!
//! A batch can fail in part. That keeps the order, because the sink has only one open message for each topic and key.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use walpost_sink::{ErrorKind, SendError};

use super::entry::Entry;
use super::{Api, CONCURRENCY, Outcomes};

pub(super) const MAX_ENTRIES: usize = 10;

/// The longest wait for a batch to fill.
const MAX_WAIT: Duration = Duration::from_millis(200);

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
    send_at: Instant,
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
        let _ = self.queue.send(Job { target, entry, send_at: Instant::now() + MAX_WAIT, outcome });
        receiver.await.map_err(|_| SendError::new(ErrorKind::Unreachable, "the request was canceled"))?
    }
}

async fn send_all(api: Arc<dyn Api>, mut queue: mpsc::UnboundedReceiver<Job>) {
    let mut requests = JoinSet::new();
    let mut open_targets: Vec<String> = Vec::new();
    let mut jobs: Vec<Job> = Vec::new();
    loop {
        let send_at = jobs.iter().map(|job| job.send_at).min();
        tokio::select! {
            count = queue.recv_many(&mut jobs, CONCURRENCY) => if count == 0 { return },
            Some(Ok(target)) = requests.join_next() => {
                if let Some(index) = open_targets.iter().position(|open| *open == target) {
                    open_targets.swap_remove(index);
                }
            }
            () = sleep_until(send_at.unwrap_or_else(Instant::now)), if send_at.is_some() => {}
        }
        jobs.sort_by(|one, other| one.target.cmp(&other.target));
        let mut next = 0;
        while let Some(first) = jobs.get(next) {
            let end = next + batch_length(&jobs[next..]);
            let is_full = end - next == MAX_ENTRIES || jobs.get(end).is_some_and(|job| job.target == first.target);
            if !is_full && open_targets.contains(&first.target) && Instant::now() < first.send_at {
                next = end;
                continue;
            }
            open_targets.push(first.target.clone());
            requests.spawn(send_batch(Arc::clone(&api), jobs.drain(next..end).collect()));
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

/// Returns the target.
async fn send_batch(api: Arc<dyn Api>, jobs: Vec<Job>) -> String {
    let target = jobs[0].target.clone();
    let answer = api.send_batch(target.clone(), jobs.iter().map(|job| job.entry.clone()).collect()).await;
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
    target
}

fn outcome_of(answer: &Result<Outcomes, SendError>, index: usize) -> Result<(), SendError> {
    let unlisted = || SendError::new(ErrorKind::Temporary, "the answer to a batch does not mention the message");
    answer.as_ref().map_err(Clone::clone)?.get(&index.to_string()).cloned().ok_or_else(unlisted)?
}

#[cfg(test)]
mod tests {
    use walpost_core::problem::finding::Finding;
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

    /// Takes 100 ms for a request, and notes its size.
    #[derive(Default)]
    struct Slow(std::sync::Mutex<Vec<usize>>);

    impl Api for Slow {
        fn send_batch(&self, target: String, entries: Vec<Entry>) -> Pending<Outcomes> {
            self.0.lock().unwrap().push(entries.len());
            Box::pin(async {
                tokio::time::sleep(Duration::from_millis(100)).await;
                Fake.send_batch(target, entries).await
            })
        }

        fn check(&self, target: String) -> Pending<Option<Finding>> {
            Fake.check(target)
        }
    }

    #[tokio::test]
    async fn batch_fills_while_another_is_open() {
        let api = Arc::new(Slow::default());
        let batches = Arc::new(Batches::start(api.clone()));
        let mut sends = JoinSet::new();
        for _ in 0..14 {
            let batches = Arc::clone(&batches);
            let entry = Entry { body: "good".into(), attributes: Vec::new(), group: None, deduplication_id: None };
            sends.spawn(async move { batches.send("queue".into(), entry).await.unwrap() });
            tokio::task::yield_now().await;
        }
        sends.join_all().await;
        let sizes = api.0.lock().unwrap();
        assert!(sizes.iter().sum::<usize>() == 14 && sizes.len() <= 4, "{sizes:?}");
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
