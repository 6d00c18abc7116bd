//! The released items of `poll::setup`.

use walpost_core::diagnostics::text_finding::TextFinding;
use walpost_core::problem::finding::released;
use walpost_core::router::outbox::Outbox;

use crate::admin::inspect::Table;
use crate::client::error::Error;
use crate::client::sql::Session;
use crate::json_fields::needs_functions;
use crate::objects::functions::{ENQUEUE, enqueue_name};
use crate::objects::{Object, RelayTable};
use crate::poll::Options;
use crate::set_up::enqueue::{self, Columns};
use crate::set_up::step::Execution;
use crate::set_up::{self, Action, Batch, Caller, Facts, Need, PollSource, Source, Wanted};

/// What a step changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Target {
    /// The columns of the outbox table, or the table itself.
    Table,
    /// An index of an existing table. The step must not run in a transaction.
    Index,
    /// walpost's own tables.
    Own,
    /// Something that the relay can run without.
    Optional,
}

/// One change to the database.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Step {
    /// What it changes.
    pub target: Target,
    /// What it does, as a phrase that starts with a verb.
    pub reason: String,
    /// Its statements.
    pub sql: String,
    planned: set_up::Step,
}

/// The changes that a database needs, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Plan {
    /// The outbox table, if it exists.
    pub table: Option<Table>,
    /// The changes.
    pub steps: Vec<Step>,
    /// The problems that the steps do not solve. An error prevents the setup.
    pub findings: Vec<TextFinding>,
    /// The privileges that the session's role lacks to run the relay.
    pub missing_privileges: Vec<TextFinding>,
}

impl Step {
    fn of(planned: set_up::Step) -> Self {
        let target = match planned.object {
            _ if !planned.is_required => Target::Optional,
            _ if planned.execution == Execution::Concurrent => Target::Index,
            Object::Schema | Object::Table(_) => Target::Own,
            _ => Target::Table,
        };
        Self { target, reason: planned.reason(), sql: planned.sql.clone(), planned }
    }

    /// Runs the step.
    ///
    /// # Errors
    /// The role lacks a privilege, or an open transaction keeps the table locked.
    pub async fn apply(&self, session: &Session) -> Result<(), Error> {
        let step = set_up::Step { sql: self.sql.clone(), ..self.planned.clone() };
        Batch { execution: step.execution.clone(), steps: vec![step] }.apply(session).await
    }
}

impl Plan {
    /// Inspects the database. A missing outbox table is an error, unless `with_outbox` asks for it.
    pub async fn new(session: &Session, outbox: &Outbox, options: &Options, with_outbox: bool) -> Result<Self, Error> {
        let wanted = Wanted { with_outbox, ..wanted(outbox, options) };
        let facts = facts(session, &wanted).await?;
        let plan = set_up::plan(&wanted, &facts);
        Ok(Self {
            table: facts.table(&outbox.table).cloned(),
            steps: plan.steps.into_iter().map(Step::of).collect(),
            findings: released(plan.findings),
            missing_privileges: released(plan.missing_relay_privileges),
        })
    }

    /// Adds a step that grants the relay's privileges to a role.
    pub async fn grant(&mut self, session: &Session, outbox: &Outbox, name: &str) -> Result<(), Error> {
        let without_grant = wanted(outbox, &Options::default());
        let wanted = Wanted { grant_to: Some(name.to_owned()), ..without_grant.clone() };
        let facts = facts(session, &wanted).await?;
        let before = set_up::plan(&without_grant, &facts);
        let after = set_up::plan(&wanted, &facts);
        let problems = after.findings.into_iter().chain(after.missing_privileges);
        let known = [before.findings, before.missing_privileges].concat();
        self.findings.extend(problems.filter(|finding| !known.contains(finding)).map(TextFinding::from));
        self.steps.extend(after.steps.into_iter().filter(|step| step.action == Action::Grant).map(Step::of));
        Ok(())
    }
}

fn wanted(outbox: &Outbox, options: &Options) -> Wanted {
    Wanted {
        caller: Caller::Operator,
        source: Source::Poll(Box::new(PollSource { outbox: outbox.clone(), options: options.clone() })),
        tables: vec![(RelayTable::Leases, Need::Required)],
        reads_json: needs_functions(&outbox.router),
        ..Wanted::default()
    }
}

/// The caller keeps the objects that it creates.
async fn facts(session: &Session, wanted: &Wanted) -> Result<Facts, Error> {
    Ok(Facts { owners: None, ..Facts::read(session, wanted).await? })
}

/// Returns the step that creates `walpost.enqueue` for a table, or the reason why the table cannot have it.
///
/// `table` is the existing table. Without one, `new_columns` names the columns that it will get. `schedule` names the
/// column for `not_before`.
pub async fn enqueue_step(
    session: &Session,
    outbox: &Outbox,
    (table, new_columns): (Option<&Table>, &[&str]),
    schedule: &str,
) -> Result<Result<Step, TextFinding>, Error> {
    let columns = Columns { table: table.cloned(), added: new_columns.to_vec() };
    let mut sql = match enqueue::sql(outbox, &columns, schedule) {
        Ok(sql) => sql,
        Err(finding) => return Ok(Err(finding.into())),
    };
    if !session.query_value::<bool>("SELECT to_regnamespace('walpost') IS NOT NULL", &[]).await? {
        sql = format!("CREATE SCHEMA IF NOT EXISTS walpost;\n{sql}");
    }
    let exists = has_function(session, enqueue_name(outbox)).await?;
    Ok(Ok(Step::of(enqueue::step(outbox, exists, &sql))))
}

/// Returns whether `walpost.enqueue` exists. It may belong to another outbox table.
pub async fn has_enqueue(session: &Session) -> Result<bool, Error> {
    has_function(session, ENQUEUE).await
}

async fn has_function(session: &Session, name: &str) -> Result<bool, Error> {
    const EXISTS: &str = "SELECT EXISTS (SELECT FROM pg_proc WHERE pronamespace = to_regnamespace('walpost') AND \
                          proname = $1::text::name)";
    session.query_value(EXISTS, &[&name]).await
}
