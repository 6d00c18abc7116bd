//! How many partitions topics have, asked one after the other and beside everything else.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::Duration;

use rdkafka::producer::Producer as _;
use tracing::info;

use crate::client::Client;

/// How long brokers may take to answer. Who is not answered asks again with another record, or where a number is known, at the next recount.
const ANSWER_TIME: Duration = Duration::from_secs(2);

/// A topic by its number, and how many partitions it has, if brokers say so.
pub(super) type Answer = (usize, Option<usize>);

/// How many partitions a topic has, of which so many are known.
#[derive(Debug)]
pub(super) struct Question {
    pub(super) number: usize,
    pub(super) topic: Arc<str>,
    pub(super) known: Option<usize>,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Counts {
    questions: Vec<Question>,
    /// Where the answers come, while somebody asks.
    answers: Option<Receiver<Answer>>,
}

impl Counts {
    /// Puts a question down.
    pub(super) fn note(&mut self, question: Question) {
        self.questions.push(question);
    }

    /// Has the questions asked that were put down, once those before them are answered.
    pub(super) fn ask(&mut self, client: &Client) {
        if self.questions.is_empty() || self.answers.is_some() {
            return;
        }
        let (sender, receiver) = channel();
        self.answers = Some(receiver);
        let (client, questions) = (client.clone(), std::mem::take(&mut self.questions));
        tokio::task::spawn_blocking(move || {
            for Question { number, topic, known } in questions {
                let count = count_of(&client, &topic);
                if sender.send((number, count)).is_err() {
                    return;
                }
                // Only now, for it holds of the next record.
                if let Some((before, partitions)) = known.zip(count).filter(|(known, count)| known != count) {
                    info!(code = "topic_partitions_changed", %topic, before, partitions, "keys are spread over another number of partitions from now on");
                }
            }
        });
    }

    /// The next answer that has come.
    pub(super) fn next(&mut self) -> Option<Answer> {
        match self.answers.as_ref()?.try_recv() {
            Ok(answer) => Some(answer),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => {
                self.answers = None;
                None
            }
        }
    }

    #[cfg(test)]
    pub(super) fn take_questions(&mut self) -> Vec<usize> {
        self.questions.drain(..).map(|question| question.number).collect()
    }
}

fn count_of(client: &Client, topic: &str) -> Option<usize> {
    let metadata = client.client().fetch_metadata(Some(topic), ANSWER_TIME).ok()?;
    let found = metadata.topics().iter().find(|found| found.name() == topic && found.error().is_none())?;
    Some(found.partitions().len()).filter(|count| *count > 0)
}
