//! Finds out what a parked row waits for, and which route it has, because its own entry does not say so.

use walpost_core::dlq::admin::{CauseKind, Filter, Listed, State};
use walpost_core::router::adoption::Adoption;
use walpost_core::router::{OrderScope, outbox};
use walpost_core::rows::Reason;

use crate::backends::dlq::Error;
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::config::Settings;
use crate::hint::command;
use crate::operations::rows::dead_letters::Heads;

/// Reads the entries that parked rows can follow, once the first such row is shown.
#[derive(Default)]
pub(super) struct Explainer(Option<Heads>);

impl Explainer {
    /// Gives a parked row the reason of the deferred row before it, or says that nothing is before it any more.
    pub(super) async fn explain(&mut self, admin: &AnyDlqAdmin, entry: &mut Listed) -> Result<(), Error> {
        if entry.row_reason() != Reason::BehindFailedRow {
            return Ok(());
        }
        let heads = match &mut self.0 {
            Some(heads) => heads,
            unread => unread.insert(read(admin).await?),
        };
        if !heads.explain(entry) && entry.state == State::Waiting {
            let replay = command(&format!("dlq replay --id {}", entry.id));
            entry.set_reason(format!("no failed event is before it any more, so it needs: {replay}"));
        }
        Ok(())
    }
}

async fn read(admin: &AnyDlqAdmin) -> Result<Heads, Error> {
    let causes = CauseKind::ALL.iter().copied().filter(|cause| *cause != CauseKind::Parked).collect();
    let not_parked = Filter { causes, states: State::OPEN.to_vec(), is_by_key: true, ..Filter::default() };
    // The rows behind a marked one follow it.
    let marked =
        Filter { causes: vec![CauseKind::Parked], states: vec![State::Replay, State::Drop], ..Filter::default() };
    let mut heads = Heads::default();
    for filter in [not_parked, marked] {
        admin.visit(&filter, |entry| heads.observe(&entry)).await?;
    }
    Ok(heads)
}

/// Gives each parked or queued entry the route of its row, in place of that of the dead letter that it follows. The
/// entries then no longer show their queue.
pub(super) async fn read_own_routes(settings: &Settings, admin: &mut AnyDlqAdmin, entries: &mut [Listed]) {
    for entry in entries.iter_mut().filter(|entry| entry.cause == CauseKind::Parked || entry.is_in_topic_queue()) {
        let Some(outbox) = outbox::of_table(settings.all_outboxes(), &entry.outbox) else { continue };
        let route = entry.route.as_deref().map(str::as_bytes);
        // If each route has a topic of its own, the topic shows that the stored route is the row's.
        if outbox.router.order_scope() == OrderScope::Route
            && outbox.router.topic_of(route).is_some_and(|topic| entry.topic.as_deref() == Some(&topic))
        {
            continue;
        }
        // A damaged entry keeps its stored route.
        let Some((_, mut dead_letter)) = admin.show(entry.id).await.unwrap_or_default() else { continue };
        Adoption::new(outbox).adopt(&mut dead_letter);
        // A reference may lack the route, and so does an entry whose row was removed when it was sent.
        if let Some(route) = dead_letter.parking_key.and_then(|key| key.route) {
            entry.route = Some(String::from_utf8_lossy(&route).into_owned());
        }
    }
}
