//! Checks what `init` creates, and who can use it.

use walpost_core::codes::Code;
use walpost_core::position::Checkpoint;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_core::util::nearest::nearest;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::inspect::table::table_shape;
use walpost_postgres::objects::Object;
use walpost_postgres::set_up::access::{self, foreign_code, open_functions, owning_relay, web_roles};
use walpost_postgres::set_up::{self, Action, Caller, Facts, Step};

use super::{Checked, Context, User};
use crate::operations::checking::questions::{self, Arrival};
use crate::operations::checking::{marker_indexes, updates};
use crate::operations::setting_up::wanted::{self, Extras};

/// Warns about the roles that can read the dead letters of an outbox, but not the outbox.
pub(super) async fn exposed_dead_letters(context: &Context) -> Checked {
    if context.configured.is_polling() || !context.configured.dead_letter().is_used_table() {
        return Ok(Vec::new());
    }
    let outboxes = context.expanded().await?.outboxes();
    let tables: Vec<TableName> = outboxes.iter().map(|outbox| outbox.table.clone()).collect();
    access::exposed_dead_letters(context.sql().await?, &tables).await
}

/// Reports each outbox that Supabase's web API shows. One tenant's table must not refuse a setup.
pub(super) async fn exposed_outboxes(context: &Context) -> Checked {
    let settings = if context.user == User::BeforeSetUp { &context.configured } else { context.expanded().await? };
    let tables: Vec<TableName> = settings.outboxes().iter().map(|outbox| outbox.table.clone()).collect();
    web_roles::exposed_to_web(context.sql().await?, &tables, Severity::Error).await
}

pub(super) async fn exposed_functions(context: &Context) -> Checked {
    Ok(Vec::from_iter(open_functions::open_functions(context.sql().await?).await?))
}

/// Warns a relay that connects as an administrator, for which `init` would refuse.
pub(super) async fn foreign_code(context: &Context) -> Checked {
    Ok(Vec::from_iter(foreign_code::foreign_code(context.sql().await?, Severity::Warning).await?))
}

/// Warns about the functions of the application that another role owns.
pub(super) async fn functions_of_relay(context: &Context) -> Checked {
    let settings = &context.configured;
    let indexes_read_json = settings.is_polling() && wanted::in_own_schema(settings).reads_json;
    owning_relay::functions_of_relay(context.sql().await?, &wanted::with_enqueue(settings), indexes_read_json).await
}

pub(super) async fn failing_dumps(context: &Context) -> Checked {
    owning_relay::failing_dumps(context.sql().await?).await
}

pub(super) async fn closed_schema(context: &Context) -> Checked {
    let tables = Vec::from_iter(context.configured.outboxes().iter().map(|outbox| outbox.table.clone()));
    Ok(Vec::from_iter(owning_relay::closed_schema(context.sql().await?, &tables).await?))
}

/// Reports what the user must say about each table that no relay has published yet.
pub(super) async fn open_questions(context: &Context) -> Checked {
    let settings = &context.configured;
    let mut findings = Vec::new();
    for outbox in settings.outboxes().iter() {
        let Some(arrival) = arrival(context, &outbox.table).await? else { continue };
        let shape = table_shape(context.sql().await?, &outbox.table).await?;
        if let Some(shape) = shape.filter(|shape| !shape.is_set_up_for_polling) {
            findings.extend(questions::unanswered(settings, outbox, &shape, arrival));
            if arrival == Arrival::New && !settings.is_polling() {
                findings.extend(updates::question(context.sql().await?, outbox).await?);
            }
        }
    }
    Ok(findings)
}

/// Returns `None` for a table that the relay already follows in WAL mode.
async fn arrival(context: &Context, table: &TableName) -> Result<Option<Arrival>, PostgresError> {
    Ok(match &context.newness {
        _ if context.configured.is_polling() => Some(Arrival::New),
        Some(newness) if newness.is_first_set_up || newness.added_tables.contains(table) => Some(Arrival::New),
        Some(newness) => (!newness.has_published).then_some(Arrival::Handover),
        None => is_new(context).await?.then_some(Arrival::New),
    })
}

/// Reports the indexes that reject the application's inserts.
pub(super) async fn marker_indexes(context: &Context) -> Checked {
    marker_indexes::findings(context.sql().await?, context.expanded().await?, |table| context.concerns(table)).await
}

/// Before the first `init` of WAL mode, all missing objects have one cause. This keeps the finding about the object
/// whose hint creates the others too, and names those in it.
pub(super) async fn merge_missing(context: &Context, findings: &mut Vec<Finding>) -> Result<(), PostgresError> {
    if !is_new(context).await? {
        return Ok(());
    }
    let extras = Extras { with_outbox: true, ..Extras::default() };
    let wanted = wanted::of(&context.configured, Caller::Check, &extras);
    let mut missing = set_up::plan(&wanted, &Facts::read(context.sql().await?, &wanted).await?).steps;
    missing.retain(|step| step.action == Action::Create && step.is_required);
    // The hints for an outbox and for a publication can suggest a similar name.
    missing.sort_by_key(|step| matches!(step.object, Object::Table(_)));
    let mut codes: Vec<Code> = missing.iter().filter_map(|step| step.object.missing_code()).collect();
    codes.retain(|code| findings.iter().any(|finding| finding.code == *code));
    let Some(&kept) = codes.first() else { return Ok(()) };
    codes.retain(|code| *code != kept);
    findings.retain(|finding| !codes.contains(&finding.code));
    if is_topic_missing(context).await? {
        findings.retain(|finding| finding.subject != Subject::Key("checkpoint.store"));
    }
    let mut others: Vec<&str> =
        missing.iter().filter(|step| step.object.missing_code() != Some(kept)).filter_map(name_of).collect();
    others.dedup();
    if let Some(finding) = findings.iter_mut().find(|finding| finding.code == kept)
        && !others.is_empty()
    {
        finding.what += &format!(" (also missing: {})", others.join(", "));
    }
    Ok(())
}

/// Returns whether the relay is in WAL mode, and has neither a slot nor a checkpoint. If another slot has a similar
/// name, the cause is more likely a typing error.
pub(super) async fn is_new(context: &Context) -> Result<bool, PostgresError> {
    if context.configured.is_polling() {
        return Ok(false);
    }
    let position = context.position().await?;
    let has_begun = match &position.stored {
        Ok(stored) => stored.as_ref().is_some_and(Checkpoint::has_begun),
        Err(error) => !error.is_missing_topic(),
    };
    if position.usage.slot.is_some() || has_begun {
        return Ok(false);
    }
    let slots = context.inspection().await?.slot_names.iter().map(String::as_str);
    Ok(nearest(context.configured.slot().as_str(), slots).is_none())
}

async fn is_topic_missing(context: &Context) -> Result<bool, PostgresError> {
    Ok(context.position().await?.stored.as_ref().is_err_and(|error| error.is_missing_topic()))
}

fn name_of(step: &Step) -> Option<&'static str> {
    match step.object {
        Object::Table(_) => Some("the relay's tables"),
        Object::Publication(_) => Some("the publication"),
        Object::Slot(_) => Some("the slot"),
        _ => None,
    }
}
