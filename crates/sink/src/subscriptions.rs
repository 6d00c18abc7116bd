//! Closes a topic that would acknowledge its messages and discard them, because nobody subscribes to it.
//!
//! A message waits until a recent check has found a subscriber at its address. The subscriber can vanish after that
//! check, so a delivery is *unconfirmed* until a later check finds one too. If that finds none, the unconfirmed deliveries
//! are reported as discarded.

use std::collections::{BTreeMap, HashMap};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use walpost_core::problem::hint::Hint;

use crate::{Connection, ErrorKind, Key, Message, SendError, ValueType, Values, lock};

/// An address with unconfirmed deliveries is checked again after this long, in the background. The services limit such
/// calls.
const RENEW_AFTER: Duration = Duration::from_secs(20);

/// A message waits for another check if the last one has found a subscriber this long ago.
const OPEN_FOR: Duration = Duration::from_secs(30);

/// The same if the last check has found none, or has failed.
const CLOSED_FOR: Duration = Duration::from_millis(500);

/// How long a closing sink waits for its last checks.
const LAST_CHECK_LIMIT: Duration = Duration::from_secs(3);

/// The key that lists the [`Exempt`] topics.
pub const EXEMPT_KEY: Key = Key {
    name: "topics_without_subscribers",
    value: ValueType::List,
    is_required: false,
    samples: [r#"["outbox.event.audit"]"#, r#""*""#],
    doc: &[
        "The topics whose events may be discarded because nobody subscribes to them. Any other such topic is closed.",
        "A final `*` stands for any rest of a name.",
    ],
};

/// The topics that need no subscriber.
#[derive(Debug)]
pub struct Exempt(Vec<String>);

impl Exempt {
    /// Reads [`EXEMPT_KEY`].
    #[must_use]
    pub fn new(values: &Values) -> Self {
        Self(values.list(EXEMPT_KEY.name).unwrap_or_default().into_iter().map(str::to_owned).collect())
    }

    /// Returns whether it has no topic.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether it has this topic.
    #[must_use]
    pub fn contains(&self, topic: &str) -> bool {
        self.0.iter().any(|name| name.strip_suffix('*').map_or(name == topic, |prefix| topic.starts_with(prefix)))
    }
}

/// Whether anything would keep a message.
#[derive(Debug)]
pub enum Subscribers {
    /// Something would, or the relay may not look.
    Present,
    /// The destination would discard it. The error comes from [`SendError::unsubscribed`].
    Absent(SendError),
}

impl SendError {
    /// Creates the error for an address without subscribers, at the sink with this name.
    #[must_use]
    pub fn unsubscribed(sink: &str, what: &str, remedy: impl Into<Hint>) -> Self {
        let other_way = format!(". If nobody needs its events, add the topic to sink.{sink}.{}", EXEMPT_KEY.name);
        Self::new(ErrorKind::RouteClosed, format!("{what}, so it would discard its events"))
            .hint(remedy.into().text(other_way))
    }
}

/// The deliveries to a topic that the destination may have discarded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Discarded {
    /// The records' topic.
    pub topic: Arc<str>,
    /// Their number.
    pub events: u64,
    /// Their lowest timestamp.
    pub oldest_timestamp_ms: i64,
}

/// Records a loss, and returns whether it has succeeded. Otherwise the sink calls it again.
pub type RecordLoss = Arc<dyn Fn(Discarded) -> Pin<Box<dyn Future<Output = bool> + Send>> + Send + Sync>;

/// What the sink knows about the subscribers of its addresses. It outlives the connections.
pub(crate) struct Subscriptions {
    addresses: HashMap<String, Arc<Address>>,
    record_loss: RecordLoss,
    /// The background work. A round starts only after the previous one has ended.
    round: JoinSet<()>,
}

impl Subscriptions {
    pub(crate) fn new(record_loss: RecordLoss) -> Self {
        Self { addresses: HashMap::new(), record_loss, round: JoinSet::new() }
    }

    pub(crate) fn address(&mut self, name: String) -> Arc<Address> {
        let new = |name: &String| Arc::new(Address { name: name.clone(), turn: ().into(), state: Mutex::default() });
        Arc::clone(self.addresses.entry(name).or_insert_with_key(new))
    }

    /// Starts the checks that are due, records any losses, and forgets the idle addresses.
    pub(crate) fn upkeep(&mut self, connection: Option<&Arc<dyn Connection>>) {
        while self.round.try_join_next().is_some() {}
        if !self.round.is_empty() {
            return;
        }
        self.addresses.retain(|_, address| Arc::strong_count(address) > 1 || !lock(&address.state).is_idle());
        for address in self.addresses.values() {
            let state = lock(&address.state);
            let is_due = !state.unconfirmed.is_empty() && !state.was_checked_within(RENEW_AFTER);
            let connection = connection.filter(|_| is_due).cloned();
            if connection.is_some() || !state.lost.is_empty() {
                self.round.spawn(Arc::clone(address).settle(connection, Duration::MAX, Arc::clone(&self.record_loss)));
            }
        }
    }

    /// Checks all unconfirmed deliveries, and records any losses.
    pub(crate) async fn finish(&mut self, connection: Option<&Arc<dyn Connection>>) {
        // A loss that is being recorded stays in its list, so at worst it is recorded twice.
        self.round = JoinSet::new();
        for address in self.addresses.values() {
            let connection = connection.filter(|_| !lock(&address.state).unconfirmed.is_empty()).cloned();
            self.round.spawn(Arc::clone(address).settle(connection, LAST_CHECK_LIMIT, Arc::clone(&self.record_loss)));
        }
        while self.round.join_next().await.is_some() {}
    }
}

/// A topic or a subject of the destination.
pub(crate) struct Address {
    name: String,
    /// Held during a check, so that the waiting messages share one.
    turn: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The outcome of the last check, and when it ended.
    checked: Option<(Result<(), SendError>, Instant)>,
    /// By topic.
    unconfirmed: BTreeMap<Arc<str>, Unconfirmed>,
    /// The losses that are not recorded yet.
    lost: Vec<Discarded>,
}

/// Deliveries of one topic.
struct Unconfirmed {
    /// Those that ended before the start of the latest check, which can confirm them.
    before_check: Option<Discarded>,
    later: Option<Discarded>,
}

impl Address {
    /// Sends a run like [`Connection::send_run`], unless nobody would get it.
    pub(crate) async fn send(
        self: Arc<Self>,
        connection: Arc<dyn Connection>,
        first: Message,
        later: Vec<Message>,
    ) -> Result<usize, SendError> {
        self.require_subscriber(&connection).await?;
        let topic = Arc::clone(&first.record.topic);
        let oldest_timestamp_ms =
            later.iter().map(|message| message.record.timestamp_ms).fold(first.record.timestamp_ms, i64::min);
        let outcome = connection.send_run(first, later).await;
        let mut state = lock(&self.state);
        match &outcome {
            Ok(later) => state.delivered(Discarded { topic, events: *later as u64 + 1, oldest_timestamp_ms }),
            // The check may have been refused too, and the operator who repairs that may not have subscribed yet.
            Err(SendError { kind: ErrorKind::RouteClosed | ErrorKind::Denied, .. }) => state.checked = None,
            Err(_) => {}
        }
        outcome
    }

    async fn require_subscriber(&self, connection: &Arc<dyn Connection>) -> Result<(), SendError> {
        if let Some(outcome) = lock(&self.state).current() {
            return outcome;
        }
        let _turn = self.turn.lock().await;
        if let Some(outcome) = lock(&self.state).current() {
            return outcome;
        }
        Box::pin(self.check(connection)).await
    }

    /// The caller must hold the turn.
    async fn check(&self, connection: &Arc<dyn Connection>) -> Result<(), SendError> {
        lock(&self.state).begin_check();
        let found = Arc::clone(connection).subscribers(self.name.clone()).await;
        lock(&self.state).end_check(found)
    }

    /// Checks the address if there is a connection, and then records its losses.
    async fn settle(self: Arc<Self>, connection: Option<Arc<dyn Connection>>, limit: Duration, record: RecordLoss) {
        if let Some(connection) = connection {
            let check = async {
                let _turn = self.turn.lock().await;
                self.check(&connection).await
            };
            // The state has the outcome.
            let _ = timeout(limit, check).await;
        }
        loop {
            let Some(loss) = lock(&self.state).lost.first().cloned() else { return };
            if !record(loss.clone()).await {
                return;
            }
            lock(&self.state).lost.retain(|other| *other != loss);
        }
    }
}

impl State {
    /// Returns the outcome of the last check, unless that is too old.
    fn current(&self) -> Option<Result<(), SendError>> {
        let (outcome, ended_at) = self.checked.as_ref()?;
        let lifetime = if outcome.is_ok() { OPEN_FOR } else { CLOSED_FOR };
        (ended_at.elapsed() < lifetime).then(|| outcome.clone())
    }

    fn was_checked_within(&self, period: Duration) -> bool {
        self.checked.as_ref().is_some_and(|(_, ended_at)| ended_at.elapsed() < period)
    }

    fn is_idle(&self) -> bool {
        self.unconfirmed.is_empty() && self.lost.is_empty() && self.current().is_none()
    }

    fn delivered(&mut self, run: Discarded) {
        let none = Unconfirmed { before_check: None, later: None };
        let unconfirmed = self.unconfirmed.entry(Arc::clone(&run.topic)).or_insert(none);
        unconfirmed.later = sum(unconfirmed.later.take(), Some(run));
    }

    fn begin_check(&mut self) {
        for unconfirmed in self.unconfirmed.values_mut() {
            unconfirmed.before_check = sum(unconfirmed.before_check.take(), unconfirmed.later.take());
        }
    }

    fn end_check(&mut self, found: Result<Subscribers, SendError>) -> Result<(), SendError> {
        let was_open = matches!(self.checked, Some((Ok(()), _)));
        let outcome = match found {
            Ok(Subscribers::Present) => {
                self.confirm();
                Ok(())
            }
            Ok(Subscribers::Absent(error)) => {
                let all = std::mem::take(&mut self.unconfirmed).into_values();
                self.lost.extend(all.filter_map(|unconfirmed| sum(unconfirmed.before_check, unconfirmed.later)));
                Err(error)
            }
            Err(error) => match error.kind {
                // The topic is missing, so it has refused the messages since then.
                ErrorKind::RouteClosed => {
                    self.confirm();
                    Err(error)
                }
                // The refusal of a check is no fault of a message, and publishing shows whether the login works.
                ErrorKind::Unfit | ErrorKind::Rejected | ErrorKind::Ambiguous | ErrorKind::Denied => Ok(()),
                // An outage of the checks alone must not stop the events.
                _ if was_open => Ok(()),
                _ => Err(error),
            },
        };
        self.checked = Some((outcome.clone(), Instant::now()));
        outcome
    }

    fn confirm(&mut self) {
        self.unconfirmed.retain(|_, unconfirmed| {
            unconfirmed.before_check = None;
            unconfirmed.later.is_some()
        });
    }
}

fn sum(one: Option<Discarded>, other: Option<Discarded>) -> Option<Discarded> {
    match (one, other) {
        (Some(one), Some(other)) => Some(Discarded {
            topic: one.topic,
            events: one.events + other.events,
            oldest_timestamp_ms: one.oldest_timestamp_ms.min(other.oldest_timestamp_ms),
        }),
        (one, other) => one.or(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(events: u64, oldest_timestamp_ms: i64) -> Discarded {
        Discarded { topic: "orders".into(), events, oldest_timestamp_ms }
    }

    fn check(state: &mut State, found: Result<Subscribers, SendError>) -> Result<(), ErrorKind> {
        state.begin_check();
        state.end_check(found).map_err(|error| error.kind)
    }

    #[test]
    fn check_confirms_only_the_deliveries_before_its_start() {
        let mut state = State::default();
        state.delivered(run(5, 10));
        state.begin_check();
        state.delivered(run(2, 30));
        state.end_check(Ok(Subscribers::Present)).unwrap();
        state.delivered(run(1, 20));
        assert_eq!(check(&mut state, Err(SendError::new(ErrorKind::TimedOut, ""))), Ok(()));
        assert!(state.lost.is_empty());
        for _ in 0..2 {
            assert_eq!(
                check(&mut state, Ok(Subscribers::Absent(SendError::unsubscribed("sns", "", "")))),
                Err(ErrorKind::RouteClosed)
            );
            assert_eq!(state.lost, [run(3, 20)]);
        }
    }

    #[test]
    fn failed_check_opens_no_new_or_closed_address_and_rejects_no_message() {
        let failure = |kind| Err(SendError::new(kind, ""));
        let mut state = State::default();
        assert_eq!(check(&mut state, failure(ErrorKind::Temporary)), Err(ErrorKind::Temporary));
        assert_eq!(
            check(&mut state, Ok(Subscribers::Absent(SendError::unsubscribed("sns", "", "")))),
            Err(ErrorKind::RouteClosed)
        );
        assert_eq!(check(&mut state, failure(ErrorKind::TimedOut)), Err(ErrorKind::TimedOut));
        assert_eq!(check(&mut state, failure(ErrorKind::Rejected)), Ok(()));
    }

    #[test]
    fn exempt_topics_match_whole_names_or_prefixes() {
        let exempt = Exempt::new(&Values::from([(EXEMPT_KEY.name, "audit,debug.*")]));
        let topics = ["audit", "audit.log", "debug.a", "orders"];
        assert_eq!(topics.map(|topic| exempt.contains(topic)), [true, false, true, false]);
    }
}
