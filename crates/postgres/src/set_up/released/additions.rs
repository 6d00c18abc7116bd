//! The released items of `admin::setup` for optional features.

use walpost_core::table::TableName;

use super::wal::{Facts, Plan, SetupSettings, StepKind};
use crate::client::error::Error;
use crate::client::sql::Session;
use crate::objects::RelayTable;
use crate::set_up::{self, Caller, Source, WalSource, Wanted};

/// Whether one of walpost's tables is created if it is missing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Need {
    /// It is not created.
    #[default]
    No,
    /// It is created if the role may do so.
    Optional,
    /// Setup fails without it.
    Required,
}

/// The optional features that setup prepares.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Additions {
    /// The table `walpost.backfill`.
    pub backfill: Need,
    /// The table `walpost.coverage`. If it is required, the grantee may also delete outbox rows.
    pub coverage: Need,
    /// Whether new outbox tables are partitioned by day.
    pub is_partitioned: bool,
    /// The outboxes that get another table than Debezium's if they are created, each with its SQL.
    pub tables: Vec<(TableName, String)>,
    /// Whether the first publication must be FOR ALL TABLES.
    pub needs_all_tables: bool,
    /// The role that receives the relay's privileges.
    pub grant_to: Option<String>,
}

impl Additions {
    /// Extends a plan that was made for these settings and facts.
    pub async fn extend(
        &self,
        session: &Session,
        plan: &mut Plan,
        (settings, facts): (&SetupSettings, &Facts),
    ) -> Result<(), Error> {
        let wanted = self.wanted(settings);
        let current = set_up::Facts::read(session, &wanted).await?;
        let extended_facts = set_up::Facts { schema: current.schema, relays: current.relays, ..facts.complete() };
        let extended = Plan::of(set_up::plan(&wanted, &extended_facts));
        let basic = super::wal::plan(settings, facts, None);
        // Whatever the caller or its checkpoint has added stays, and so do the slot's steps.
        plan.steps.retain(|step| step.kind != StepKind::Schema || !basic.steps.contains(step));
        plan.steps.splice(0..0, extended.steps.into_iter().filter(|step| step.kind == StepKind::Schema));
        replace(&mut plan.differences, &basic.differences, extended.differences);
        replace(&mut plan.obstacles, &basic.obstacles, extended.obstacles);
        replace(&mut plan.lacks, &basic.lacks, extended.lacks);
        Ok(())
    }

    fn wanted(&self, settings: &SetupSettings) -> Wanted {
        let source = WalSource {
            needs_all_tables: self.needs_all_tables,
            definitions: self.tables.clone(),
            is_partitioned: self.is_partitioned,
            ..settings.source()
        };
        let mut wanted = settings.wanted();
        wanted.caller = Caller::Operator;
        wanted.source = Source::Wal(source);
        wanted.grant_to.clone_from(&self.grant_to);
        for (table, need) in [(RelayTable::Backfill, self.backfill), (RelayTable::Coverage, self.coverage)] {
            let need = match need {
                Need::No => set_up::Need::IfPresent,
                Need::Optional => set_up::Need::Optional,
                Need::Required => set_up::Need::Required,
            };
            wanted.tables.push((table, need));
        }
        wanted
    }
}

/// Applies the change from `before` to `after` to a list.
fn replace<T: PartialEq>(items: &mut Vec<T>, before: &[T], after: Vec<T>) {
    items.retain(|item| after.contains(item) || !before.contains(item));
    items.extend(after.into_iter().filter(|item| !before.contains(item)));
}
