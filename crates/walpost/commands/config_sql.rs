//! `walpost config sql`: prints the setup as one migration.

use walpost_core::router::outbox::Outbox;
use walpost_postgres::internal::setup::{self, Caller, Facts, script};

use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::wanted::{self, Extras};
use crate::output;

pub(crate) fn config_sql(settings: &Settings, extras: &Extras) -> Outcome {
    let is_walpost_table = |outbox: &Outbox| settings.is_polling() || settings.has_walpost_layout(&outbox.table);
    if extras.is_partitioned && settings.outboxes().iter().any(is_walpost_table) {
        return Err(CommandError::usage("only WAL mode's default table can be partitioned; omit --partitioned"));
    }
    extras.validate(settings)?;
    let wanted = wanted::of(settings, Caller::Operator, extras);
    let plan = setup::plan(&wanted, &Facts::of_any_database(&wanted));
    if let Some(error) = plan.errors().next() {
        return Err(CommandError::refusal(error));
    }
    for note in &plan.findings {
        crate::output::error_problem(&crate::output::Problem::new("note", note.clone()));
    }
    output::bytes(script::migration(&plan, settings.is_polling()).as_bytes());
    Ok(Exit::Success)
}
