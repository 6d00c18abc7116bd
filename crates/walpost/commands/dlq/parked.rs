//! Finds out what a parked row waits for, because its own entry does not say so.

use std::collections::BTreeMap;

use walpost_core::dlq::admin::{CauseKind, Filter, Listed, State};
use walpost_core::rows::Reason;
use walpost_core::table::TableName;

use crate::backends::dlq::Error;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::hint::command;
use crate::operations::rows::dead_letters::reason_of;

/// An outbox, a route and a key.
type Queue = (TableName, Option<String>, Option<String>);

/// The first entry of each queue that parked rows can follow.
#[derive(Default)]
pub(super) struct Heads(Option<BTreeMap<Queue, Head>>);

struct Head {
    id: i64,
    /// Its reason, if it is deferred.
    deferral: Option<String>,
}

impl Heads {
    /// Gives a parked row the reason of the deferred row before it, or says that nothing is before it any more.
    pub(super) async fn explain(&mut self, admin: &AnyDlqAdmin, entry: &mut Listed) -> Result<(), Error> {
        if reason_of(entry) != Reason::BehindFailedRow || entry.state != State::Waiting.word() {
            return Ok(());
        }
        let heads = match &mut self.0 {
            Some(heads) => heads,
            unread => unread.insert(read(admin).await?),
        };
        match heads.get(&queue(entry)).filter(|head| head.id < entry.id) {
            Some(Head { deferral: Some(reason), .. }) => entry.reason = Some(reason.clone()),
            Some(_) => {}
            None => {
                let replay = command(&format!("dlq replay --id {}", entry.id));
                entry.reason = Some(format!("no failed event is before it any more, so it needs: {replay}"));
            }
        }
        Ok(())
    }
}

fn queue(entry: &Listed) -> Queue {
    (entry.outbox.clone(), entry.route.clone(), entry.key.clone())
}

async fn read(admin: &AnyDlqAdmin) -> Result<BTreeMap<Queue, Head>, Error> {
    let causes = CauseKind::ALL.iter().copied().filter(|cause| *cause != CauseKind::Parked).collect();
    let not_parked = Filter { causes, states: State::OPEN.to_vec(), ..Filter::default() };
    // The rows behind a marked one follow it.
    let marked =
        Filter { causes: vec![CauseKind::Parked], states: vec![State::Replay, State::Drop], ..Filter::default() };
    let mut heads: BTreeMap<Queue, Head> = BTreeMap::new();
    for filter in [not_parked, marked] {
        let keep = |entry: Listed| {
            let queue = queue(&entry);
            if heads.get(&queue).is_none_or(|head| entry.id < head.id) {
                let is_deferred = reason_of(&entry) == Reason::Deferred;
                heads.insert(queue, Head { id: entry.id, deferral: entry.reason.filter(|_| is_deferred) });
            }
        };
        admin.visit(&filter, keep).await?;
    }
    Ok(heads)
}
