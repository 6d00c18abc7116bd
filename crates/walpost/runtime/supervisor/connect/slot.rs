//! Step 2: starts the stream, which acquires the slot.

use walpost_core::router::Input;
use walpost_core::wal::reassembly::Reassembler;
use walpost_postgres::admin::inspect;
use walpost_postgres::wal::report::Walsender;
use walpost_postgres::wal::stream::Stream;
use walpost_postgres::wal::streaming;

use crate::operations::recovering::backfill;
use crate::runtime::supervisor::Supervisor;
use crate::runtime::supervisor::decide::AttemptEnd;

use super::observe::{Observed, ResumePoint};

/// The relay holds the slot, for as long as its [`OpenStream`] exists.
pub(super) struct Acquired {
    pub(super) observed: Observed,
}

/// The stream is separate from [`Acquired`], because the relay may have to close it in the middle of a later step.
pub(super) struct OpenStream {
    pub(super) stream: Stream,
    /// Set if the stream uses protocol 2.
    pub(super) reassembler: Option<Reassembler>,
}

impl Supervisor {
    pub(super) async fn take_slot(&mut self, observed: Observed) -> Result<(OpenStream, Acquired), AttemptEnd> {
        let sql = &observed.point.sql;
        let stream = self.start_stream(&observed).await?;
        let slot = inspect::slot_state(sql, self.settings.slot()).await?;
        self.walsender.pid = slot.and_then(|slot| slot.active_pid);
        // Without it, the relay reports no progress, and commands decode a copy of the slot.
        let walsender = Walsender::of(sql, self.walsender.pid.unwrap_or(0)).await.ok();
        self.recorder.status().lock().walsender = walsender;
        self.renew_unused_sink();
        // Before the claim, whose commit would wait for this relay.
        if let Some(conflict) = self.walsender_watch().check(sql).await?.conflict {
            return Err(self.close_for(conflict));
        }
        Ok((stream, Acquired { observed }))
    }

    async fn start_stream(&self, observed: &Observed) -> Result<OpenStream, AttemptEnd> {
        let ResumePoint { sql, position, acknowledged, .. } = &observed.point;
        let source = self.settings.source();
        let version = inspect::version(sql).await?;
        let start = observed.point.retraces_from().unwrap_or(*position);
        let mut settings = source
            .stream(start, *acknowledged)
            .with_server_version(version)
            .with_messages(self.configured.reads(Input::Messages));
        // A backfill reads the stream without a reassembler, and the relay reconnects after it.
        let needs_protocol_1 = backfill::may_be_pending(sql, &self.settings).await?;
        let mut reassembler =
            if needs_protocol_1 { None } else { self.reassembler(&observed.outboxes.coverage, version) };
        if let Some(reassembler) = &mut reassembler {
            let unlisted = observed.outboxes.unlisted.iter();
            reassembler.kept_tables = unlisted.map(|unlisted| unlisted.table.table.clone()).collect();
            settings = streaming::enable(settings);
        }
        let stream = Stream::connect(source.connection(), sql.endpoint(), &settings).await?;
        Ok(OpenStream { stream, reassembler })
    }
}
