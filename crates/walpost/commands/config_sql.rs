//! `walpost config sql`: prints the setup as one migration.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::router::outbox::Outbox;
use walpost_postgres::set_up::{self, Caller, Facts, Wanted, script, short_migration};

use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::setting_up::wanted::{self, Extras};
use crate::output;

/// Which migration to print.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Migration {
    /// Everything that `init` creates, apart from the slot.
    Long,
    /// Only the team's objects.
    Short,
    /// Undoes the short one.
    ShortDown,
}

pub(crate) fn config_sql(settings: &Settings, extras: &Extras, migration: Migration) -> Outcome {
    let is_walpost_table = |outbox: &Outbox| settings.is_polling() || settings.has_walpost_layout(&outbox.table);
    if extras.is_partitioned && settings.outboxes().iter().any(is_walpost_table) {
        let problem = Problem::new(codes::USAGE, "only WAL mode's default table can be partitioned");
        return Err(CommandError::usage(problem.hint("omit --partitioned")));
    }
    extras.validate(settings)?;
    let wanted = wanted::of(settings, Caller::Operator, extras);
    let sql = match migration {
        Migration::Long => long(settings, &wanted)?,
        Migration::Short => {
            let table = &only_outbox(settings, &wanted)?.table;
            short_migration::up(&wanted, table).map_err(|error| CommandError::refusal(&*error))?
        }
        Migration::ShortDown => {
            let outbox = only_outbox(settings, &wanted)?;
            let publication = settings.source().publications().first().map_or("", String::as_str);
            short_migration::down(&wanted, outbox, settings.name(), settings.slot(), publication)
        }
    };
    output::bytes(sql.as_bytes());
    Ok(Exit::Success)
}

fn long(settings: &Settings, wanted: &Wanted) -> Result<String, CommandError> {
    let plan = set_up::plan(wanted, &Facts::of_any_database(wanted));
    if let Some(error) = plan.errors().next() {
        return Err(CommandError::refusal(error));
    }
    for note in &plan.findings {
        output::error_problem(&output::ProblemLines::new("note", note.clone()));
    }
    Ok(script::migration(&plan, settings.is_polling()))
}

/// Returns the outbox of a relay that the short migration can set up.
fn only_outbox<'a>(settings: &'a Settings, wanted: &Wanted) -> Result<&'a Outbox, CommandError> {
    if let Some(outbox) = settings.outboxes().first().filter(|_| wanted.fits_short_migration()) {
        return Ok(outbox);
    }
    let refusal = Problem::new(codes::USAGE, "the short migration cannot set up this relay")
        .cause("it is for one table in one publication, without partitions, walpost.enqueue or JSON fields")
        .hint(Hint::new("omit --short for the long form, which `walpost man --read migrations` describes"));
    Err(CommandError::usage(refusal))
}
