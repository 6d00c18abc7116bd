//! Compares the triggers of an existing table with those that its settings call for.

use tokio_postgres::Row;
use walpost_core::codes::{self, Code};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;

use super::{install, obstacles, publishes_id, uninstall, wants_order};
use crate::admin::inspect::Table;
use crate::admin::repair;
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::{quote_literal, quote_table};
use crate::client::sql::{Session, field};
use crate::objects::RelayTable;
use crate::own_records::history::deletes::explained_deletes;
use crate::poll::sql::with_partitions;
use crate::poll::triggers::{Bodies, Since, Trigger};
use crate::poll::{Columns, Options, UnsentDeletes, search_path};
use crate::set_up::PollSource;
use crate::set_up::facts::polled::was_polled;
use crate::set_up::step::Lock;

const ACCEPT_INSERT_ORDER: &str =
    "if your writers lock each key before they insert its event, set order_at_commit = false under [poll]";

const ACCEPT_DELETES: &str = "if nothing deletes unsent rows, set unsent_deletes = \"allow\" under [poll]";

/// What one trigger needs.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Need {
    Nothing,
    /// It is missing or disabled.
    Install,
    /// It is from an earlier release, or for other settings.
    Replace,
    /// The table is a partition, and the trigger that it inherits is disabled.
    Enable,
    /// The settings turn it off.
    Drop,
    /// It would be unsafe, for this reason.
    Omit(String),
    /// A function with its name belongs to this role, which does not own the table.
    FunctionOf(String),
    /// The ID column is the application's, and must not change.
    OwnId,
    /// It may break a program that deletes rows, as this evidence suggests.
    Decision(String),
}

impl Need {
    /// Returns whether the table is without a trigger that its settings call for.
    fn is_lack(&self) -> bool {
        !matches!(self, Self::Nothing | Self::Replace | Self::Drop)
    }
}

/// What exists of one trigger.
#[derive(Debug, Clone, Default)]
struct Found {
    /// Whether the table has its own trigger of that name, perhaps from an earlier release.
    exists: bool,
    /// Whether the table is a partition, and has its parent's trigger. Only the parent can change that.
    is_inherited: bool,
    /// The body of this table's function, if the trigger calls that.
    body: Option<String>,
    /// Whether it is enabled on the table and on all its partitions.
    is_enabled: bool,
    other_owner: Option<String>,
}

/// What the catalog says about the table.
#[derive(Debug)]
struct Catalog {
    /// The quoted schemas that the functions in its constraints and indexes may need.
    schemas: Vec<String>,
    /// A column of a partition key that the relay writes.
    moving_column: Option<String>,
    is_partitioned_by_id: bool,
    update_obstacle: Option<String>,
    cascading_key: Option<String>,
    is_id_identity: bool,
    has_id_sequence: bool,
    /// Whether the table's owner may create functions in the schema `walpost`.
    owner_may_create: bool,
}

/// One change to a table's triggers.
pub(in crate::set_up) struct Change {
    /// A phrase that starts with a verb.
    pub(in crate::set_up) description: String,
    pub(in crate::set_up) sql: String,
    pub(in crate::set_up) lock: Lock,
    /// Whether it creates `walpost_order`.
    pub(in crate::set_up) orders: bool,
}

/// The state of a table's triggers.
#[derive(Debug, Clone)]
pub struct Triggers {
    table: TableName,
    id: String,
    bodies: Bodies,
    needs: Vec<(Trigger, Need)>,
    owner_may_create: bool,
    /// Whether the table has `walpost_order`. Replacing that drops it first, which needs a stronger lock.
    has_order: bool,
    /// Whether the table lacks a protection that its settings call for, and no relay has polled it yet. A relay that
    /// has been publishing goes on with a warning.
    prevents_start: bool,
}

impl Triggers {
    /// Reads the state. The table may still lack the columns that `init` adds.
    pub async fn read(session: &Session, source: &PollSource, shape: &Table) -> Result<Self, Error> {
        let table = &source.outbox.table;
        let options = source.options.for_table(shape);
        let (catalog, order, deleted, truncated) = tokio::try_join!(
            Catalog::read(session, table, &options),
            Found::read(session, table, Trigger::Order),
            Found::read(session, table, Trigger::Deleted),
            Found::read(session, table, Trigger::Truncated),
        )?;
        let bodies = Bodies::new(&source.outbox, &options, Some(shape), catalog.schemas.clone());
        let id = options.columns.id.clone();
        let order_need = if !options.orders_at_commit && order.exists {
            Need::Drop
        } else if !wants_order(source) {
            Need::Nothing
        } else if !(is_own_id(source, shape, &id, &catalog) || order.renumbers_id_of(&bodies)) {
            Need::OwnId
        } else {
            catalog.order_obstacle().map_or_else(|| order.need(&bodies, Trigger::Order), Need::Omit)
        };
        let mut deleted_need = match (options.unsent_deletes, catalog.moving_rows()) {
            (Some(UnsentDeletes::Allow), _) if deleted.exists => Need::Drop,
            (Some(UnsentDeletes::Allow), _) => Need::Nothing,
            (_, Some(reason)) => Need::Omit(reason),
            (_, None) => deleted.need(&bodies, Trigger::Deleted),
        };
        let is_new = deleted_need == Need::Install && deleted.body.is_none();
        if is_new
            && options.unsent_deletes.is_none()
            && let Some(evidence) = evidence_of_deletes(session, table, &catalog).await?
        {
            deleted_need = Need::Decision(evidence);
        }
        let is_unprotected = order_need.is_lack() || deleted_need.is_lack();
        let prevents_start = is_unprotected && !was_polled(session, table).await?;
        let needs = vec![
            (Trigger::Order, order_need),
            (Trigger::Deleted, deleted_need),
            (Trigger::Truncated, truncated.need(&bodies, Trigger::Truncated)),
        ];
        Ok(Self {
            table: table.clone(),
            id,
            bodies,
            needs,
            owner_may_create: catalog.owner_may_create,
            has_order: order.exists,
            prevents_start,
        })
    }

    fn with_need(&self, wanted: &Need) -> Vec<Trigger> {
        self.needs.iter().filter(|(_, need)| need == wanted).map(|(trigger, _)| *trigger).collect()
    }

    /// Returns what the table's owner can change.
    pub(in crate::set_up) fn changes(&self) -> Vec<Change> {
        let table = &self.table;
        let mut changes = Vec::new();
        for (need, verb, preposition) in [(Need::Install, "adds", "to"), (Need::Replace, "replaces", "on")] {
            let triggers = self.with_need(&need);
            if triggers.is_empty() {
                continue;
            }
            let orders = triggers.contains(&Trigger::Order);
            changes.push(Change {
                description: format!("{verb} {} {preposition} {table}", named(&triggers)),
                sql: install(table, &self.bodies, &triggers, Since::FirstPoll),
                lock: if orders && self.has_order { Lock::All } else { Lock::Writers },
                orders,
            });
        }
        let unwanted = self.with_need(&Need::Drop);
        if !unwanted.is_empty() {
            changes.push(Change {
                description: format!("drops {} from {table}", named(&unwanted)),
                sql: uninstall(table, &unwanted),
                lock: Lock::All,
                orders: false,
            });
        }
        changes
    }

    /// Returns whether a trigger would still be missing after the [changes](Self::changes).
    pub(in crate::set_up) fn stay_incomplete(&self) -> bool {
        self.needs.iter().any(|(_, need)| matches!(need, Need::Enable | Need::FunctionOf(_) | Need::Decision(_)))
    }

    /// Says what the table lacks. One finding covers all triggers, and has the next step for the first of them. An error
    /// keeps the first start from publishing.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut problems = Vec::new();
        let missing = self.with_need(&Need::Install);
        if !missing.is_empty() {
            let harms = Vec::from_iter(missing.iter().map(|trigger| harm(*trigger))).join(", and ");
            let problem = format!("the table lacks {} for its settings, so {harms}", named(&missing));
            problems.push((problem, self.run_init()));
        }
        let outdated = self.with_need(&Need::Replace);
        if !outdated.is_empty() {
            let problem = format!("another release or other settings have installed {}", named(&outdated));
            problems.push((problem, self.run_init()));
        }
        for (trigger, need) in &self.needs {
            let name = trigger.name();
            let harm = harm(*trigger);
            match need {
                Need::Omit(reason) => {
                    let hint = Hint::new("change that. Then, ").append(self.run_init());
                    let instead = if *trigger == Trigger::Order { ACCEPT_INSERT_ORDER } else { ACCEPT_DELETES };
                    problems
                        .push((format!("{harm}: the trigger {name} is unsafe, because {reason}"), hint.also(instead)));
                }
                Need::FunctionOf(role) => {
                    let function = format!("walpost.{}", trigger.function().name(&self.table));
                    let problem = format!("{harm}: the role {role} owns {function}, but not the table");
                    let hint =
                        Hint::new("as that role, drop the function with CASCADE. Then, ").append(self.run_init());
                    problems.push((problem, hint));
                }
                Need::Enable => {
                    let enable = format!("ALTER TABLE {} ENABLE TRIGGER {name}", quote_table(&self.table));
                    let problem = format!("{harm}: the inherited trigger {name} is disabled");
                    problems.push((problem, Hint::new("as the table's owner, run: ").sql(enable)));
                }
                Need::Decision(evidence) if self.prevents_start => findings.push(self.undecided(evidence)),
                Need::Decision(evidence) => {
                    problems.push((
                        format!("{harm}: the trigger {name} needs a decision, because {evidence}"),
                        self.choices(),
                    ));
                }
                Need::OwnId => findings.push(self.foreign_id()),
                Need::Nothing | Need::Install | Need::Replace | Need::Drop => {}
            }
        }
        let unwanted = self.with_need(&Need::Drop);
        if !unwanted.is_empty() {
            let message = format!("the table still has {}, which the settings turn off", named(&unwanted));
            findings.push(Finding::warning(
                codes::POLL_TRIGGERS_UNUSED,
                Subject::outbox(&self.table),
                message,
                self.run_init(),
            ));
        }
        if let Some((_, hint)) = problems.first() {
            let message = Vec::from_iter(problems.iter().map(|(problem, _)| problem.as_str())).join("; ");
            findings.push(self.lack(codes::POLL_TRIGGERS_OMITTED, message, hint.clone()));
        }
        findings
    }

    fn lack(&self, code: Code, message: String, hint: Hint) -> Finding {
        let severity = if self.prevents_start { Severity::Error } else { Severity::Warning };
        Finding::new(severity, code, Subject::outbox(&self.table), message, hint)
    }

    fn undecided(&self, evidence: &str) -> Finding {
        let message = format!("{evidence}, and the event of a row that is deleted before it is sent would be lost");
        self.lack(codes::POLL_DELETES_UNDECIDED, message, self.choices())
    }

    fn foreign_id(&self) -> Finding {
        let message =
            format!("walpost cannot renumber column \"{}\" at the commit, so {}", self.id, harm(Trigger::Order));
        let hint =
            Hint::new(format!("stop all instances, and set id = \"{}\" under [poll.columns]. Then, ", Options::OWN_ID))
                .append(self.run_init());
        self.lack(codes::POLL_ID_ORDER, message, hint.also(ACCEPT_INSERT_ORDER))
    }

    fn choices(&self) -> Hint {
        Hint::new(
            "under [poll], set unsent_deletes = \"refuse\" to make such a DELETE fail once walpost polls the table, or \
             \"allow\" to accept the loss. Then, ",
        )
        .append(self.run_init())
    }

    fn run_init(&self) -> Hint {
        if self.owner_may_create {
            return Hint::as_owner("init");
        }
        Hint::new("with an administrator's URL in WALPOST_SOURCE__URL, run: ").walpost("init")
    }
}

fn named(triggers: &[Trigger]) -> String {
    let names = Vec::from_iter(triggers.iter().map(|trigger| trigger.name())).join(", ");
    if triggers.len() == 1 { format!("the trigger {names}") } else { format!("the triggers {names}") }
}

/// Says what can happen without a trigger.
fn harm(trigger: Trigger) -> &'static str {
    match trigger {
        Trigger::Order => "concurrent writers can reorder the events of a key",
        Trigger::Deleted => "a DELETE can lose unsent rows",
        Trigger::Truncated => "a TRUNCATE of unsent rows goes unnoticed",
    }
}

/// Returns whether the ID column exists only for walpost: `init` is about to add it, it has walpost's name, or it is
/// the identity column of walpost's layout, in a table that has no column with that name.
fn is_own_id(source: &PollSource, shape: &Table, id: &str, catalog: &Catalog) -> bool {
    let has_column = |name: &str| shape.kind_of(name).is_some();
    if publishes_id(source, id) {
        return false;
    }
    let has_own_layout =
        id == "id" && catalog.is_id_identity && shape.has_reference_columns() && !has_column(Options::OWN_ID);
    !has_column(id) || has_own_layout || (id == Options::OWN_ID && catalog.has_id_sequence)
}

/// Says what suggests that a program other than walpost's prune deletes rows.
async fn evidence_of_deletes(session: &Session, table: &TableName, catalog: &Catalog) -> Result<Option<String>, Error> {
    if let Some(key) = &catalog.cascading_key {
        return Ok(Some(format!("the foreign key {key} has ON DELETE CASCADE")));
    }
    let Some(outbox) = repair::outbox(session, table).await? else { return Ok(None) };
    let mut deletes = outbox.changes.deletes;
    if deletes > 0 && RelayTable::History.is_usable(session).await? {
        deletes -= explained_deletes(session, &table.to_string(), outbox.id, deletes).await?;
    }
    Ok((deletes > 0).then(|| "the table's statistics show deletes".to_owned()))
}

impl Found {
    async fn read(session: &Session, table: &TableName, trigger: Trigger) -> Result<Self, Error> {
        let query = format!(
            "SELECT tgparentid = 0 IS TRUE AS exists, tgparentid <> 0 IS TRUE AS is_inherited,
                    CASE WHEN tgfoid = pg_proc.oid THEN prosrc END AS body,
                    (SELECT bool_and(tgenabled IN ('O', 'A')) FROM pg_trigger
                     WHERE tgrelid IN ({tables}) AND tgname = '{name}') IS TRUE AS is_enabled,
                    nullif(proowner, relowner)::regrole::text AS other_owner
             FROM pg_class
             LEFT JOIN pg_trigger ON tgrelid = pg_class.oid AND tgname = '{name}'
             LEFT JOIN pg_proc ON proname = '{function}' AND pronamespace = to_regnamespace('walpost')
             WHERE pg_class.oid = {oid}",
            tables = with_partitions(table),
            name = trigger.name(),
            function = trigger.function().name(table),
            oid = oid_of(table)
        );
        let Some(row) = session.query(&query, &[]).await?.pop() else { return Ok(Self::default()) };
        Ok(Self {
            exists: field(&row, "exists")?,
            is_inherited: field(&row, "is_inherited")?,
            body: field(&row, "body")?,
            is_enabled: field(&row, "is_enabled")?,
            other_owner: field(&row, "other_owner")?,
        })
    }

    fn has_body_of(&self, bodies: &Bodies, trigger: Trigger) -> bool {
        self.body.as_ref().is_some_and(|body| bodies.includes(trigger.function(), body))
    }

    fn renumbers_id_of(&self, bodies: &Bodies) -> bool {
        self.body.as_ref().is_some_and(|body| bodies.is_renumbered_by(body))
    }

    /// Returns the need of a trigger that is wanted and safe.
    fn need(&self, bodies: &Bodies, trigger: Trigger) -> Need {
        match &self.other_owner {
            Some(role) => Need::FunctionOf(role.clone()),
            None if self.is_inherited && self.is_enabled => Need::Nothing,
            None if self.is_inherited => Need::Enable,
            None if self.is_enabled && self.has_body_of(bodies, trigger) => Need::Nothing,
            None if self.is_enabled && self.body.is_some() => Need::Replace,
            None => Need::Install,
        }
    }
}

impl Catalog {
    async fn read(session: &Session, table: &TableName, options: &Options) -> Result<Self, Error> {
        let Columns { id, status, attempt_count, next_attempt_at, last_error, sent_at, claim_token } = &options.columns;
        let mut written = vec![status, attempt_count, next_attempt_at, last_error, sent_at, claim_token];
        written.extend(&options.due_column);
        written.extend(&options.sent_flag);
        let query = format!(
            "SELECT ARRAY(SELECT name FROM ({schemas}) AS schemas ORDER BY name) AS schemas,
                    {moving_column} AS moving_column, {id_in_key} IS NOT NULL AS is_partitioned_by_id,
                    {update_obstacle} AS update_obstacle, {cascading_key} AS cascading_key,
                    coalesce(attidentity <> '', false) AS is_id_identity,
                    EXISTS (SELECT FROM pg_depend JOIN pg_sequence ON seqrelid = objid
                            WHERE refclassid = 'pg_class'::regclass AND (refobjid, refobjsubid) = (class.oid, attnum))
                        AS has_id_sequence,
                    coalesce(has_schema_privilege(relowner, to_regnamespace('walpost'), 'CREATE'), true)
                        AS owner_may_create
             FROM pg_class AS class LEFT JOIN pg_attribute ON attrelid = class.oid AND attname = {id}
             WHERE class.oid = {oid}",
            schemas = search_path::schemas(table),
            moving_column = obstacles::in_partition_key(table, &written),
            id_in_key = obstacles::in_partition_key(table, &[id]),
            update_obstacle = obstacles::of_update(table, id),
            cascading_key = obstacles::cascading_key(table),
            id = quote_literal(id),
            oid = oid_of(table),
        );
        Self::from_row(&session.query_one(&query, &[]).await?)
    }

    fn from_row(row: &Row) -> Result<Self, Error> {
        Ok(Self {
            schemas: field(row, "schemas")?,
            moving_column: field(row, "moving_column")?,
            is_partitioned_by_id: field(row, "is_partitioned_by_id")?,
            update_obstacle: field(row, "update_obstacle")?,
            cascading_key: field(row, "cascading_key")?,
            is_id_identity: field(row, "is_id_identity")?,
            has_id_sequence: field(row, "has_id_sequence")?,
            owner_may_create: field(row, "owner_may_create")?,
        })
    }

    fn moving_rows(&self) -> Option<String> {
        let column = self.moving_column.as_ref()?;
        Some(format!("the relay moves rows between partitions when it writes column \"{column}\""))
    }

    fn order_obstacle(&self) -> Option<String> {
        if self.is_partitioned_by_id {
            return Some("the table is partitioned by its ID".to_owned());
        }
        self.moving_rows().or_else(|| self.update_obstacle.clone())
    }
}
