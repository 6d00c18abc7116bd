//! `walpost config sql`: prints the setup as one migration.

use walpost_core::router::outbox::Outbox;
use walpost_postgres::admin::setup::Need;
use walpost_postgres::internal::migration::Migration;
use walpost_postgres::internal::support::Wanted;
use walpost_postgres::poll::setup::REFERENCE_COLUMNS;

use crate::backends::factory;
use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::polled::Polled;
use crate::operations::setup::Extras;
use crate::operations::support;
use crate::output;

pub(crate) fn config_sql(settings: &Settings, with_outbox: bool, extras: Extras) -> Outcome {
    let refusal = |finding| CommandError::refusal(&finding);
    let is_walpost_table = |outbox: &Outbox| settings.is_polling() || settings.has_walpost_layout(&outbox.table);
    if extras.is_partitioned && settings.outboxes().iter().any(is_walpost_table) {
        return Err(CommandError::usage("only WAL mode's default table can be partitioned; omit --partitioned"));
    }
    let with_enqueue = extras.with_enqueue;
    let mut wanted =
        Wanted { reads_json: support::reads_json(settings), grant_to: extras.grant_to.clone(), ..Wanted::default() };
    let mut migration = match Polled::of(settings) {
        Some(Polled { outbox, options, .. }) => {
            wanted.tables = support::tables(settings, false);
            Migration::for_poll_mode(outbox, options, with_outbox, &wanted).map_err(refusal)?
        }
        None => {
            let setup = factory::setup(settings, with_outbox);
            let additions = extras.additions(settings, &setup, true);
            wanted.tables = support::tables(settings, additions.coverage != Need::No);
            let mut migration = Migration::for_wal_mode(&setup, &additions, &wanted);
            migration.record_outboxes(settings.name(), &setup.slot, settings.all_outboxes());
            migration
        }
    };
    if with_enqueue || (with_outbox && settings.is_polling()) {
        let schedule = &settings.poll().columns.next_attempt_at;
        for outbox in Extras::outboxes_with_enqueue(settings)? {
            match migration.enqueue(outbox, &assumed_columns(settings, outbox, with_outbox), schedule) {
                Err(finding) if !with_enqueue => complain!("note: {}", finding.without_severity()),
                outcome => outcome.map_err(refusal)?,
            }
        }
    }
    output::bytes(migration.text().as_bytes());
    Ok(Exit::Success)
}

/// Returns the columns that the configuration promises. The SQL verifies them.
fn assumed_columns<'a>(settings: &'a Settings, outbox: &'a Outbox, with_outbox: bool) -> Vec<&'a str> {
    let mut columns = outbox.router.required_columns();
    columns.push(&outbox.router.extensions().type_column);
    let has_walpost_layout = settings.has_walpost_layout(&outbox.table) || (with_outbox && settings.is_polling());
    if has_walpost_layout {
        columns.extend(REFERENCE_COLUMNS);
        columns.push(&settings.poll().columns.next_attempt_at);
    } else {
        columns.extend([outbox.router.options().route_by_field.as_str(), "aggregatetype"]);
    }
    columns
}
