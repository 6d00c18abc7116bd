//! Reads what the DLQ says about the rows of each outbox.

use std::collections::BTreeMap;

use walpost_core::codes;
use walpost_core::dlq::admin::{Filter, Listed, State};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::rows::Reason;
use walpost_core::table::TableName;
use walpost_postgres::own_records::dropped::Recorded;

use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};

/// Reasons by event ID. A NULL is an empty ID, and a long one is truncated to 100 characters.
pub(crate) type ById = BTreeMap<String, Reason>;

/// Dead letters, by the name that their table had when they were written. Poll mode has none.
#[derive(Debug, Default)]
pub(crate) struct DeadLetters(BTreeMap<TableName, ById>);

impl DeadLetters {
    /// Reads the open dead letters.
    pub(crate) async fn open(settings: &Settings) -> Result<Self, CommandError> {
        let mut all = Self::default();
        if let Some(admin) = open_whole(settings).await? {
            all.read(&admin, &Filter { states: State::OPEN.to_vec(), ..Filter::default() }, |_| true).await?;
        }
        Ok(all)
    }

    /// Also reads the dropped ones that have no record, because an earlier release dropped them, or a relay just has.
    /// Read `recorded` before the rows. With `sought`, it reads only the matching rows of the topic queues.
    pub(crate) async fn open_and_dropped(
        admin: Option<&AnyDlqAdmin>,
        recorded: &Recorded,
        sought: Option<&[Filter]>,
    ) -> Result<Self, CommandError> {
        let mut all = Self::default();
        let Some(admin) = admin else { return Ok(all) };
        // A row leaves its queue for the other entries, and those for the dropped ones, so this order misses none.
        for filter in sought.unwrap_or_default() {
            all.read(admin, filter, Listed::is_in_topic_queue).await?;
        }
        let open = Filter { states: State::OPEN.to_vec(), is_by_key: sought.is_some(), ..Filter::default() };
        all.read(admin, &open, |_| true).await?;
        let is_unrecorded = |entry: &Listed| !recorded.contains(entry.event_id.as_deref().unwrap_or_default());
        all.read(admin, &Filter { states: vec![State::Dropped], ..Filter::default() }, is_unrecorded).await?;
        Ok(all)
    }

    /// Returns those that [may belong](may_be_of) to an outbox.
    pub(crate) fn of_table(&self, settings: &Settings, table: &TableName) -> ById {
        let mut all = ById::new();
        for (_, ids) in self.0.iter().filter(|(name, _)| may_be_of(settings, name, table)) {
            for (id, reason) in ids {
                add(&mut all, id.clone(), *reason);
            }
        }
        all
    }

    async fn read(
        &mut self,
        admin: &AnyDlqAdmin,
        filter: &Filter,
        is_wanted: impl Fn(&Listed) -> bool,
    ) -> Result<(), CommandError> {
        let mut heads = Heads::default();
        let keep = |mut entry: Listed| {
            heads.pass_on_reason(&mut entry);
            if is_wanted(&entry) {
                let reason = entry.row_reason();
                add(self.0.entry(entry.outbox).or_default(), entry.event_id.unwrap_or_default(), reason);
            }
        };
        Ok(admin.visit(filter, keep).await?)
    }
}

/// The first open entry of each outbox, route and key. It decides whether the parked rows behind it need an operator.
#[derive(Default)]
pub(crate) struct Heads(BTreeMap<(TableName, Option<String>, Option<String>), Head>);

struct Head {
    id: i64,
    /// Its reason, if it is deferred.
    deferral: Option<String>,
    /// Whether it is a parked row that the relay is sending, as after its route has opened.
    is_being_sent: bool,
}

impl Heads {
    pub(crate) fn observe(&mut self, entry: &Listed) {
        if entry.is_in_topic_queue() {
            return;
        }
        let reason = entry.row_reason();
        let key = (entry.outbox.clone(), entry.route.clone(), entry.key.clone());
        let is_first = self.0.get(&key).is_none_or(|head| entry.id < head.id);
        if is_first && !matches!(reason, Reason::Settled | Reason::Dropped) {
            let deferral = entry.reason.clone().filter(|_| reason == Reason::Deferred);
            let is_being_sent = reason == Reason::BehindFailedRow && entry.state == State::Replay;
            self.0.insert(key, Head { id: entry.id, deferral, is_being_sent });
        }
    }

    /// Gives a parked row that leaves by itself the reason of a deferred one. Returns whether an entry is before it.
    pub(crate) fn explain(&self, entry: &mut Listed) -> bool {
        let key = (entry.outbox.clone(), entry.route.clone(), entry.key.clone());
        let Some(head) = self.0.get(&key).filter(|head| head.id < entry.id) else { return false };
        if entry.row_reason() != Reason::BehindFailedRow {
            return true;
        }
        if let Some(deferral) = &head.deferral {
            entry.set_reason(deferral.clone());
        } else if head.is_being_sent && entry.state == State::Waiting {
            let what = format!("it follows the entry {}, which is being sent", head.id);
            entry.set_reason(Problem::new(codes::ROW_DEFERRED, what).to_stored());
        }
        true
    }

    /// Does both, for a caller that visits the entries in the order of their IDs.
    pub(crate) fn pass_on_reason(&mut self, entry: &mut Listed) {
        self.observe(entry);
        self.explain(entry);
    }
}

/// Opens the DLQ, if the relay has one. Fails unless all of it is readable.
pub(crate) async fn open_whole(settings: &Settings) -> Result<Option<AnyDlqAdmin>, CommandError> {
    if settings.is_polling() || !settings.dead_letter().is_used() {
        return Ok(None);
    }
    let admin = AnyDlqAdmin::open(settings).await?;
    if admin.unreadable().is_empty() && admin.warnings().is_empty() {
        return Ok(Some(admin));
    }
    let failure = Problem::new(codes::DLQ_ENTRY_UNREADABLE, "cannot determine which rows are dead letters")
        .cause("part of the DLQ is unreadable")
        .hint(Hint::new("for details, run: ").walpost("dlq list"));
    Err(CommandError::new(Exit::CheckpointRefused, failure))
}

/// Returns whether a dead letter with this table name may be of an outbox. A name that no outbox has now may be any
/// table's former name.
pub(crate) fn may_be_of(settings: &Settings, name: &TableName, outbox: &TableName) -> bool {
    name == outbox || settings.all_outboxes().iter().all(|current| current.table != *name)
}

/// Of several dead letters with one ID, an open one counts.
fn add(ids: &mut ById, id: String, reason: Reason) {
    let known = ids.entry(id).or_insert(reason);
    *known = reason.min(*known);
}
