//! Steps 3 to 5: records the takeover, fences the previous producer, and claims the checkpoint.

use walpost_core::continuity::Occasion;
use walpost_core::port::Checkpoints;
use walpost_core::position::{Checkpoint, Epoch};
use walpost_core::problem::lasting::Lifetime;
use walpost_core::router::Input;
use walpost_core::router::outbox::Outbox;

use crate::backends::factory;
use crate::operations::checking::reused_ids;
use crate::operations::earlier;
use crate::operations::reconfiguring::{added_outboxes, confirmation};
use crate::operations::recovering::continuity;
use crate::operations::setting_up::older_rows;
use crate::runtime::supervisor::Supervisor;
use crate::runtime::supervisor::continuity::{Checker, report_adoptions};
use crate::runtime::supervisor::decide::AttemptEnd;
use crate::telemetry::findings::raise_once;

use super::observe::{Observed, ResumePoint};
use super::slot::Acquired;

/// The relay's records say that this instance publishes.
pub(super) struct Recorded {
    observed: Observed,
}

/// The previous holder of the slot can commit no further Kafka transaction, and none of its transactions is open.
pub(super) struct Fenced {
    observed: Observed,
}

/// The store accepts only this instance's checkpoints.
pub(super) struct Claimed {
    pub(super) observed: Observed,
    /// The checkpoint as it was claimed.
    pub(super) checkpoint: Checkpoint,
}

/// Returns whether the claim stored the expected position. A claim keeps any progress that another instance wrote just
/// before it, and this session would then start from an outdated position.
fn is_as_expected(kept: Option<&Checkpoint>, claimed: &Checkpoint) -> bool {
    kept.is_some_and(|kept| (kept.position, kept.settled_rows) == (claimed.position, claimed.settled_rows))
}

impl Supervisor {
    pub(super) async fn record_takeover(&self, acquired: Acquired) -> Result<Recorded, AttemptEnd> {
        let Acquired { observed } = acquired;
        self.record_start(&observed).await?;
        Ok(Recorded { observed })
    }

    /// Initializes the sink's transactions.
    pub(super) async fn fence_previous_producer(&mut self, recorded: Recorded) -> Result<Fenced, AttemptEnd> {
        let Recorded { observed } = recorded;
        // In exactly-once mode, the previous holder of the slot may have left a transaction open, which hides all later
        // records.
        self.sink.open_transactions().await.map_err(AttemptEnd::Transaction)?;
        // Any transaction that is still open belongs to another relay.
        self.await_open_transactions(&observed.point.store).await?;
        Ok(Fenced { observed })
    }

    /// Records that this instance publishes from now on.
    async fn record_start(&self, observed: &Observed) -> Result<(), AttemptEnd> {
        let ResumePoint { sql, server, stored, position, .. } = &observed.point;
        let records = added_outboxes::records(sql, &self.settings).load().await?;
        let lacks_record = |outbox: &Outbox| {
            outbox.input() != Input::Messages && records.iter().all(|record| record.columns.table != outbox.table)
        };
        let follows_other_program = records.iter().any(|record| record.ignored_since.is_some());
        if follows_other_program || self.settings.all_outboxes().iter().any(lacks_record) {
            report_adoptions(&continuity::apply(sql, &self.settings, Occasion::Takeover).await?);
        }
        confirmation::adopt(sql, &self.configured, self.walsender.pid).await?.map_err(AttemptEnd::Unpublished)?;
        older_rows::end(sql, &self.settings).await?;
        continuity::claim(sql, &self.settings, server, stored.as_ref()).await?;
        for finding in reused_ids::after_lost_commits(sql, &self.settings, server, stored.as_ref()).await? {
            raise_once(finding, Lifetime::HOUR);
        }
        earlier::record_drops_in_table(sql, &self.settings).await;
        // Before the claim, which would hide that there was no checkpoint.
        let start = Occasion::Start { position: *position, has_checkpoint: stored.is_some() };
        let status = self.recorder.status();
        let attachments = &observed.outboxes.attachments;
        let last_check = self.watches.last_check();
        let checker = Checker { sql, settings: &self.settings, attachments, status, last: &last_check };
        Ok(checker.start(start).await?)
    }

    /// Claims the checkpoint, provided that it is unchanged since it was observed.
    pub(super) async fn claim_checkpoint(&mut self, fenced: Fenced) -> Result<Claimed, AttemptEnd> {
        let Fenced { mut observed } = fenced;
        self.check_unchanged(&mut observed.point).await?;
        let checkpoint = self.first_checkpoint(&observed.point);
        let epoch = self.write_claim(&mut observed.point, &checkpoint).await?;
        Ok(Claimed { observed, checkpoint: Checkpoint { epoch, ..checkpoint } })
    }

    async fn check_unchanged(&self, point: &mut ResumePoint) -> Result<(), AttemptEnd> {
        let ResumePoint { store, stored, acknowledged, .. } = point;
        // The previous holder of the slot may have advanced since we read the checkpoint.
        if store.keeps_a_checkpoint()
            && store.load().await.map_err(|error| self.classify_store_error(error))? != *stored
        {
            return Err(AttemptEnd::CheckpointMoved);
        }
        // At-least-once mode can fall back on the last session or the slot. In exactly-once mode both may lag behind
        // what consumers have read, which would cause duplicates.
        if self.sink.is_transactional()
            && self.carryover.last_session.is_some_and(|last_session| last_session.is_gone(stored.as_ref()))
        {
            return Err(AttemptEnd::CheckpointGone { place: store.place(), confirmed: *acknowledged });
        }
        Ok(())
    }

    fn first_checkpoint(&self, point: &ResumePoint) -> Checkpoint {
        let ResumePoint { server, known, position, .. } = point;
        let commit_time = known.as_ref().and_then(|known| known.commit_time);
        // On another timeline the same LSN may belong to another transaction.
        let is_of_timeline = |known: &&Checkpoint| known.timeline == server.timeline;
        let settled_rows = known.as_ref().filter(is_of_timeline).and_then(|known| known.settled_rows);
        factory::checkpoint_at(&self.settings, *position, commit_time, settled_rows, server)
    }

    /// Stores the checkpoint under a new epoch, and returns that.
    async fn write_claim(&mut self, point: &mut ResumePoint, checkpoint: &Checkpoint) -> Result<Epoch, AttemptEnd> {
        let resumes_last_session = point.last_session.is_some();
        let ResumePoint { store, stored, position, .. } = point;
        // Keep the last session's progress valid after the claim, even if this attempt fails.
        if resumes_last_session && let Some(last_session) = &mut self.carryover.last_session {
            last_session.begin_claim(stored.as_ref(), *position);
        }
        let epoch = if self.sink.is_transactional() {
            self.sink.claim(stored.as_ref(), checkpoint).await.map_err(AttemptEnd::Transaction)?.epoch
        } else {
            store.claim(checkpoint).await.map_err(|error| self.classify_store_error(error))?
        };
        if resumes_last_session && let Some(last_session) = &mut self.carryover.last_session {
            last_session.claimed(epoch);
        }
        if !self.sink.is_transactional() && store.keeps_a_checkpoint() {
            let kept = store.load().await.map_err(|error| self.classify_store_error(error))?;
            if !is_as_expected(kept.as_ref(), &checkpoint.claimed(stored.as_ref())) {
                return Err(AttemptEnd::CheckpointMoved);
            }
        }
        Ok(epoch)
    }
}
