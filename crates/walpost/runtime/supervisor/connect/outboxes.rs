//! The second half of step 1: checks the outboxes, and reads which tables the stream will include.

use walpost_core::dlq::deferral::UnlistedTable;
use walpost_core::problem::lasting::log_finding;
use walpost_core::table::TableName;
use walpost_postgres::admin::checks::{self, Coverage};
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::retention::attachments::Attachments;

use crate::backends::factory;
use crate::operations::checking::schema_check;
use crate::operations::reconfiguring::orphaned_dlq::LookupError;
use crate::operations::reconfiguring::{added_outboxes, orphaned_dlq};
use crate::operations::recovering::continuity;
use crate::operations::rows::origin;
use crate::operations::setting_up::older_rows;
use crate::runtime::supervisor::decide::AttemptEnd;
use crate::runtime::supervisor::{Supervisor, attachments};

use super::observe::ResumePoint;

/// The outboxes as they were before the stream started.
pub(super) struct CheckedOutboxes {
    /// The outboxes whose setup has not run yet.
    pub(super) awaited: Vec<TableName>,
    /// The first candidate for the horizon.
    pub(super) sample: origin::Sample,
    /// How the outboxes are published.
    pub(super) coverage: Coverage,
    /// The attached partitions that the stream includes.
    pub(super) attachments: Attachments,
    pub(super) unlisted: Vec<UnlistedTable>,
}

impl Supervisor {
    /// Also leaves the awaited outboxes out of the settings of this attempt.
    pub(super) async fn check_outboxes(&mut self, point: &ResumePoint) -> Result<CheckedOutboxes, AttemptEnd> {
        let ResumePoint { sql, server, stored, position, .. } = point;
        let awaited = added_outboxes::awaited(sql, &self.configured).await?;
        self.settings = self.configured.without_tables(&awaited);
        // Before this relay writes any WAL, so that even the shortest session can pass the sample.
        let sample = origin::sample(sql, &self.settings).await?;
        let coverage = self.check_publications(sql).await?;
        if !self.milestones.has_streamed
            && let Some(refusal) = Box::pin(older_rows::refusal(sql, &self.settings)).await?
        {
            return Err(AttemptEnd::Unpublished(refusal));
        }
        let horizon = origin::horizon(sql, &self.settings, server, stored.as_ref()).await?;
        let passed = self.watches.passed_attachments();
        let attachments = attachments::at_start(sql, &self.settings, horizon, *position, passed).await?;
        let unlisted = added_outboxes::unlisted(sql, &self.configured).await?;
        Ok(CheckedOutboxes { awaited, sample, coverage, attachments, unlisted })
    }

    /// Checks that the publications cover the outboxes.
    async fn check_publications(&mut self, sql: &sql::Session) -> Result<Coverage, AttemptEnd> {
        let published = match self.watches.read_publications(sql, &self.settings, self.recorder.status()).await? {
            Ok(published) => published,
            Err(finding) => {
                // A rollback of the change could hide it.
                continuity::record_gaps(sql, &self.settings).await?;
                return Err(AttemptEnd::Unpublished(finding));
            }
        };
        let subject = factory::subject(&self.settings);
        if !self.milestones.has_streamed {
            for filter in checks::filters(&published, &subject) {
                log_finding!(&filter);
            }
            self.check_before_first_stream(sql, &published).await?;
        }
        Ok(Coverage::of(&published, &subject))
    }

    /// Checks the encoding and the outboxes' columns, and searches for orphaned dead letters.
    async fn check_before_first_stream(
        &self,
        sql: &sql::Session,
        published: &[inspect::Publication],
    ) -> Result<(), AttemptEnd> {
        let encoding = inspect::encoding(sql).await?;
        if let Some(finding) = checks::encoding(&encoding) {
            log_finding!(&finding);
        }
        let mismatches = schema_check::of_outboxes(sql, &self.settings, published).await?;
        if !mismatches.is_empty() {
            return Err(AttemptEnd::SchemaMismatch(mismatches));
        }
        let unreferable = schema_check::of_references(sql, &self.settings, published).await?;
        if let Some(finding) = unreferable {
            return Err(AttemptEnd::Unpublished(finding));
        }
        match orphaned_dlq::orphans(sql, &self.settings).await {
            Ok(None) => Ok(()),
            Ok(Some(finding)) => Err(AttemptEnd::OrphanedDlq(finding)),
            Err(LookupError::Postgres(error)) => Err(AttemptEnd::Postgres(error)),
            Err(LookupError::Dlq(error)) => Err(self.classify_dlq_error(error)),
        }
    }
}
