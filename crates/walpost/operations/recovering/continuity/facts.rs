//! Gathers the [`CatalogFacts`] from the server and the configuration.

use std::collections::BTreeSet;

use walpost_core::codes::{self, Code};
use walpost_core::continuity::{
    Backlog, Bypass, CatalogFacts, Occasion, OutboxFacts, PublicationEntry, Records, needs_backlog, needs_details,
    needs_origin,
};
use walpost_core::router::Input;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::checks;
use walpost_postgres::admin::inspect::{self, InsertPath, Publication};
use walpost_postgres::continuity::{
    backlog, details, entries_of_patterns, entries_of_table, is_view_of, moment, names_of_tables, origin,
    written_unlogged_tables,
};
use walpost_postgres::own_records::outbox_records::OutboxRecords;
use walpost_postgres::retention::attachments::Attachments;

use super::Continuity;
use crate::backends::factory;
use crate::operations::rows::{coverage, proof};
use crate::operations::setting_up::patterns;

/// The bypasses whose rows never reach the outbox.
const DIVERSIONS: [Code; 3] =
    [codes::OUTBOX_NOT_A_TABLE, codes::OUTBOX_PARTITION_FOREIGN, codes::OUTBOX_RULE_REPLACES_INSERTS];

impl Continuity<'_> {
    /// Reads the catalog. If an outbox has changed, it also adds the relay's progress to the records.
    pub(super) async fn read_catalog(
        self,
        records: &mut Records,
        event: Occasion<'_>,
    ) -> Result<CatalogFacts, PostgresError> {
        let Self { sql, settings, .. } = self;
        let mut catalog = CatalogFacts {
            read_at: moment(sql).await?,
            publications: settings.source().publications().to_vec(),
            has_checkpoint_store: settings.checkpoint().is_beside_the_slot(),
            ..CatalogFacts::default()
        };
        catalog.written_unlisted = self.written_unlisted(records).await?;
        if !event.needs_outboxes() {
            return Ok(catalog);
        }
        catalog.outboxes = self.read_outboxes().await?;
        self.mark_omitted_partitions(&mut catalog.outboxes).await?;
        self.see_through_views(records, &mut catalog.outboxes).await?;
        // A running relay is the last instance itself.
        if !matches!(event, Occasion::Check { .. }) {
            self.mark_unlisted(records, &mut catalog.outboxes).await?;
        }
        catalog.backlog = self.read_backlog(records, &catalog, event).await?;
        Box::pin(self.read_origins(records, &mut catalog)).await?;
        catalog.other_leaves = names_of_tables(sql, &other_leaves(records, &catalog)).await?;
        self.read_details(records, &mut catalog).await?;
        Ok(catalog)
    }

    /// Returns the recorded outboxes that another program ignored, and that may have had a row.
    async fn written_unlisted(self, records: &Records) -> Result<BTreeSet<TableName>, PostgresError> {
        let mut written = BTreeSet::new();
        for record in &records.outboxes {
            let table = &record.columns.table;
            let was_ignored = record.is_unlisted && record.ignored_since.is_some();
            if was_ignored && self.outbox_records().was_written(table).await? {
                written.insert(table.clone());
            }
        }
        Ok(written)
    }

    /// Reads more about each outbox that differs from its record, so that the planner can judge whether it has lost
    /// rows. That also takes the relay's progress. It costs several queries, so the other outboxes do without.
    async fn read_details(self, records: &mut Records, catalog: &mut CatalogFacts) -> Result<(), PostgresError> {
        let mut has_changed = false;
        for index in 0..catalog.outboxes.len() {
            let outbox = &catalog.outboxes[index];
            if !needs_details(records, catalog, outbox) {
                continue;
            }
            let mut found = details(self.store(), records, outbox).await?;
            found.entries_of_former_publications = self.entries_of_former_publications(records, outbox).await?;
            if outbox.is_pattern && outbox.was_unlisted {
                found.never_had_rows = !self.has_written_unlisted_table(&outbox.table).await?;
            }
            catalog.outboxes[index].details = found;
            has_changed = true;
        }
        if has_changed {
            self.read_checkpoint(records).await;
            records.horizon = self.store().horizon().await?;
        }
        Ok(())
    }

    fn outbox_records(&self) -> OutboxRecords<'_> {
        OutboxRecords { session: self.sql, slot: self.settings.slot() }
    }

    async fn read_checkpoint(self, records: &mut Records) {
        let checkpoint = factory::readable_checkpoint(self.settings).await;
        records.last_commit = checkpoint.as_ref().and_then(|checkpoint| checkpoint.commit_time);
        records.is_unused = checkpoint.is_some() && records.last_commit.is_none();
    }

    /// Reads how the outboxes without stored entries came to be.
    async fn read_origins(self, records: &mut Records, catalog: &mut CatalogFacts) -> Result<(), PostgresError> {
        if catalog.backlog.is_none() {
            return Ok(());
        }
        let mut may_have_rows = false;
        for outbox in catalog.outboxes.iter_mut().filter(|outbox| needs_origin(records, outbox)) {
            outbox.origin = origin(self.store(), outbox).await?;
            may_have_rows |= outbox.origin.is_some_and(|origin| origin.may_have_had_rows);
        }
        if may_have_rows {
            self.read_checkpoint(records).await;
        }
        Ok(())
    }

    async fn read_outboxes(self) -> Result<Vec<OutboxFacts>, PostgresError> {
        let Self { sql, settings, .. } = self;
        let names = settings.source().publications();
        let paths = inspect::insert_paths(sql, &factory::subject(settings).outboxes).await?;
        let publications = coverage::publications_on(sql, names, &paths).await?;
        let mut all = proof::facts_of(sql, settings, settings.outboxes(), &publications).await?;
        for facts in &mut all {
            let path = paths.iter().find(|path| path.outbox == facts.table);
            facts.bypass = path.and_then(|path| bypass(path, &publications));
        }
        for pattern in settings.all_outboxes().iter().filter(|outbox| outbox.input() == Input::Pattern) {
            let entries = entries_of_patterns(sql, names).await?;
            let unlogged = written_unlogged_tables(sql).await?;
            let is_bypassed =
                unlogged.iter().any(|table| settings.pattern_of(table).is_some_and(|own| own.table == pattern.table));
            let bypass = is_bypassed.then_some(Bypass::Unstreamed);
            all.push(OutboxFacts { is_pattern: true, entries, bypass, ..OutboxFacts::missing(pattern.table.clone()) });
        }
        Ok(all)
    }

    /// Describes an outbox as missing if its table was renamed, and a view under the old name passes the inserts on to it.
    /// No row is diverted then.
    async fn see_through_views(self, records: &Records, outboxes: &mut [OutboxFacts]) -> Result<(), PostgresError> {
        for outbox in outboxes.iter_mut().filter(|outbox| outbox.bypass == Some(Bypass::Diverted)) {
            let former_table = records.entries_of(outbox).first().and_then(|entry| entry.relation);
            if let Some(view) = outbox.relation
                && let Some(table) = former_table
                && is_view_of(self.sql, view, table).await?
            {
                let missing = OutboxFacts::missing(outbox.table.clone());
                *outbox = OutboxFacts { setup: outbox.setup.clone(), scope: outbox.scope.clone(), ..missing };
            }
        }
        Ok(())
    }

    /// Marks the outboxes without a record that the last instance did not have.
    async fn mark_unlisted(self, records: &Records, outboxes: &mut [OutboxFacts]) -> Result<(), PostgresError> {
        let mut unrecorded: Vec<&TableName> = outboxes.iter().map(|outbox| &outbox.table).collect();
        unrecorded.retain(|table| records.outbox(table).is_none());
        let lacked = self.outbox_records().lacked_by_last_instance(&unrecorded).await?;
        for outbox in outboxes {
            outbox.was_unlisted = lacked.contains(&outbox.table);
        }
        Ok(())
    }

    /// Returns whether a pattern matches a table with rows that the last instance lacked. It may have listed them all.
    async fn has_written_unlisted_table(self, pattern: &TableName) -> Result<bool, PostgresError> {
        let mut tables = patterns::matching_tables(self.sql, self.settings).await?;
        tables.retain(|table| self.settings.pattern_of(table).is_some_and(|own| own.table == *pattern));
        let store = self.outbox_records();
        for table in store.lacked_by_last_instance(&Vec::from_iter(&tables)).await? {
            if store.was_written(&table).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads the start of the slot's backlog, if a publication may have changed since then.
    async fn read_backlog(
        self,
        records: &Records,
        catalog: &CatalogFacts,
        event: Occasion<'_>,
    ) -> Result<Option<Backlog>, PostgresError> {
        let is_lost = matches!(event, Occasion::UnreadableSlot);
        let mut entries = Vec::new();
        for outbox in catalog.outboxes.iter().filter(|outbox| is_lost || needs_backlog(records, catalog, outbox)) {
            entries.extend(&outbox.entries);
        }
        if entries.is_empty() {
            return Ok(None);
        }
        backlog(self.sql, self.settings.slot(), &entries).await
    }

    /// Returns the present entries of the publications that the record names, and the configuration no longer does.
    async fn entries_of_former_publications(
        self,
        records: &Records,
        outbox: &OutboxFacts,
    ) -> Result<Vec<PublicationEntry>, PostgresError> {
        let stored = records.entries_of(outbox);
        let mut names: Vec<String> = stored.iter().filter_map(PublicationEntry::publication_name).collect();
        names.retain(|name| !self.settings.source().publications().contains(name));
        if names.is_empty() {
            return Ok(Vec::new());
        }
        if outbox.is_pattern {
            return entries_of_patterns(self.sql, &names).await;
        }
        let publications = inspect::publications_limited_to(self.sql, &names, &[&outbox.table.table]).await?;
        Ok(entries_of_table(&outbox.table, &publications))
    }

    /// Marks the attached partitions that the running stream omits, because it began before they were attached.
    async fn mark_omitted_partitions(self, outboxes: &mut [OutboxFacts]) -> Result<(), PostgresError> {
        let mut attachments = self.attachments.cloned();
        for leaf in outboxes.iter_mut().flat_map(|outbox| &mut outbox.leaves) {
            let Some(attached_xid) = leaf.attached_xid else { continue };
            let included = match &attachments {
                Some(included) => included,
                None => attachments.insert(Attachments::of_any_stream(self.sql).await?),
            };
            leaf.awaits_reconnect = !included.contains(attached_xid);
        }
        Ok(())
    }
}

/// Returns the worst way in which inserts on this path miss the stream.
fn bypass(path: &InsertPath, publications: &[Publication]) -> Option<Bypass> {
    let mut worst = None;
    for finding in checks::bypasses(std::slice::from_ref(path), publications) {
        if finding.is_error() {
            let bypass = if DIVERSIONS.contains(&finding.code) { Bypass::Diverted } else { Bypass::Unstreamed };
            worst = worst.max(Some(bypass));
        }
    }
    worst
}

/// Returns the tables and partitions that have a range, and belong to no outbox any more.
fn other_leaves(records: &Records, catalog: &CatalogFacts) -> Vec<u32> {
    let mut ids: BTreeSet<u32> = records.ranges.iter().flatten().map(|range| range.leaf).collect();
    for leaf in catalog.outboxes.iter().flat_map(|outbox| &outbox.leaves) {
        ids.remove(&leaf.id);
    }
    Vec::from_iter(ids)
}
