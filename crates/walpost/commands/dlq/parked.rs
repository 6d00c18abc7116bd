//! Finds out what a parked row waits for, because its own entry does not say so.

use walpost_core::dlq::admin::{CauseKind, Filter, Listed, State};
use walpost_core::rows::Reason;

use crate::backends::dlq::Error;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::hint::command;
use crate::operations::rows::dead_letters::{Heads, reason_of};

/// Reads the entries that parked rows can follow, once the first such row is shown.
#[derive(Default)]
pub(super) struct Explainer(Option<Heads>);

impl Explainer {
    /// Gives a parked row the reason of the deferred row before it, or says that nothing is before it any more.
    pub(super) async fn explain(&mut self, admin: &AnyDlqAdmin, entry: &mut Listed) -> Result<(), Error> {
        if reason_of(entry) != Reason::BehindFailedRow {
            return Ok(());
        }
        let heads = match &mut self.0 {
            Some(heads) => heads,
            unread => unread.insert(read(admin).await?),
        };
        if !heads.explain(entry) && entry.state == State::Waiting.word() {
            let replay = command(&format!("dlq replay --id {}", entry.id));
            entry.reason = Some(format!("no failed event is before it any more, so it needs: {replay}"));
        }
        Ok(())
    }
}

async fn read(admin: &AnyDlqAdmin) -> Result<Heads, Error> {
    let causes = CauseKind::ALL.iter().copied().filter(|cause| *cause != CauseKind::Parked).collect();
    let not_parked = Filter { causes, states: State::OPEN.to_vec(), ..Filter::default() };
    // The rows behind a marked one follow it.
    let marked =
        Filter { causes: vec![CauseKind::Parked], states: vec![State::Replay, State::Drop], ..Filter::default() };
    let mut heads = Heads::default();
    for filter in [not_parked, marked] {
        admin.visit(&filter, |entry| heads.observe(&entry)).await?;
    }
    Ok(heads)
}
