//! `walpost dlq erase`: deletes all dead letters of one key.
//!
//! A relay counts the open dead letters in memory, so deleting one would leave its key parked. The command therefore
//! marks open ones to be dropped, waits for the relay to drop them, and deletes only ended ones, as retention does.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use walpost_core::dlq::admin::{Filter, Mark, Selection, State};
use walpost_core::table::TableName;
use walpost_postgres::client::sql;

use super::{PAGE, operator_name, printable};
use crate::backends::dlq_admin::AnyDlqAdmin;
use crate::backends::polled::Polled;
use crate::backends::setup::SetupError;
use crate::commands::counted;
use crate::commands::hint::{command, quoted};
use crate::config::settings::DlqStoreKind;
use crate::config::{Process, Settings};
use crate::exit::{CommandError, Exit, Outcome};
use crate::progress;

/// How often to check whether the relay has dropped the dead letters.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The options of `walpost dlq erase`.
#[derive(Debug)]
pub(crate) struct Erase {
    pub(crate) key: String,
    pub(crate) outbox: Option<TableName>,
    /// How long to wait for the relay to drop the open dead letters.
    pub(crate) wait: Duration,
    pub(crate) is_agreed: bool,
}

/// The numbers of open and ended dead letters, by outbox and route. The same key can mean something else in each.
#[derive(Default)]
struct Matches(BTreeMap<(TableName, Option<String>), (u64, u64)>);

/// Prints the key's dead letters, and deletes them if `--yes` was given.
pub(crate) async fn erase(settings: Settings, options: Erase) -> Outcome {
    match Polled::of(&settings) {
        Some(polled) => {
            reject_unknown_outbox(&settings, &options)?;
            erase_rows(polled, &options).await?;
        }
        None => erase_dead_letters(&settings, &options).await?,
    }
    Ok(Exit::Success)
}

async fn erase_dead_letters(settings: &Settings, options: &Erase) -> Result<(), CommandError> {
    let mut admin = AnyDlqAdmin::open(settings).await?;
    admin.warnings().iter().for_each(|warning| complain!("{}", printable(warning)));
    let (mut matches, mut after_id) = (Matches::default(), -1);
    loop {
        let page = admin.list(&Filter { limit: Some(PAGE), ..options.filter() }, after_id).await?;
        let Some(last) = page.last() else { break };
        after_id = last.id;
        page.into_iter().for_each(|entry| matches.add(entry.outbox, entry.route, entry.ended_at.is_none()));
    }
    if matches.0.is_empty() {
        reject_unknown_outbox(settings, options)?;
    }
    matches.print(options, "dead letter");
    say!("not erased: outbox rows, published records, archives and backups");
    if let DlqStoreKind::Kafka(_) = settings.dead_letter().store() {
        say!("erased dead letters stay readable in topic {} until Kafka compacts it", settings.dead_letter().topic());
    }
    if !options.is_agreed {
        say!("dry run, nothing was erased; to apply, add --yes");
        return reject_incomplete(&admin);
    }
    let open = drop_open(&mut admin, options).await?;
    say!("erased {}", counted(admin.erase_ended(&options.filter()).await?.unsigned_abs(), "dead letter"));
    reject_incomplete(&admin)?;
    if open > 0 {
        let message = format!(
            "[dlq_erase_incomplete] {} remained after {:?}: only a running relay can drop an open one, and the marks \
             stay until it does; make sure that the relay is running, then run: {}",
            counted(open, "open dead letter"),
            options.wait,
            options.command()
        );
        return Err(CommandError::with_message(Exit::Unreachable, message));
    }
    Ok(())
}

/// A mistyped outbox must not look like a successful erasure.
fn reject_unknown_outbox(settings: &Settings, options: &Erase) -> Result<(), CommandError> {
    let is_configured = |table: &TableName| {
        settings.pattern_of(table).is_some() || settings.all_outboxes().iter().any(|outbox| outbox.table == *table)
    };
    let Some(table) = options.outbox.as_ref().filter(|table| !is_configured(table)) else { return Ok(()) };
    let message = format!(
        "[outbox_not_configured] {table} is not a configured outbox, so nothing was erased; choose from: {}",
        settings.outbox_names()
    );
    Err(CommandError::with_message(Exit::Usage, printable(&message)))
}

fn reject_incomplete(admin: &AnyDlqAdmin) -> Result<(), CommandError> {
    if admin.is_incomplete() {
        let message = format!(
            "[dlq_erase_incomplete] more dead letters may have this key: part of the DLQ is unreadable or not \
             visible yet; for details, run: {}",
            command("dlq list")
        );
        return Err(CommandError::with_message(Exit::CheckpointRefused, message));
    }
    Ok(())
}

/// Asks the relay to drop the open dead letters, and returns how many are open after the wait. It marks them only once,
/// because the operator has not agreed to drop events that arrive later.
async fn drop_open(admin: &mut AnyDlqAdmin, options: &Erase) -> Result<u64, CommandError> {
    let filter = Filter { states: State::OPEN.to_vec(), ..options.filter() };
    let selection = Selection { filter, with_those_behind: false };
    admin.mark(&selection, Mark::Drop, &operator_name(&Process)).await?;
    let (_spinner, started) = (progress::wait("waiting for the relay"), Instant::now());
    loop {
        let open = admin.count(&selection.filter).await?.unsigned_abs();
        if open == 0 || started.elapsed() >= options.wait {
            return Ok(open);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        admin.catch_up().await?;
    }
}

/// Deletes the dead, retrying and parked rows of a polled table. Relays keep no state about them.
async fn erase_rows(polled: Polled<'_>, options: &Erase) -> Result<(), SetupError> {
    let sql = polled.connect(sql::BULK_TIMEOUT).await?;
    let (table, filter, mut matches) = (polled.open(&sql, None).await?, options.filter(), Matches::default());
    for row in table.blocking(&sql, &filter).await? {
        matches.add(polled.outbox.table.clone(), row.route, true);
    }
    matches.print(options, "dead, retrying or parked row");
    say!("not erased: pending and sent outbox rows, published records, archives and backups");
    if !options.is_agreed {
        say!("dry run, nothing was erased; to apply, add --yes");
        return Ok(());
    }
    say!("erased {}", counted(table.drop_blocking(&sql, &filter).await?, "row"));
    let (failed, parked) = table.count_blocking(&sql, &filter).await?;
    if failed + parked > 0 {
        let message = format!(
            "[dlq_erase_incomplete] cannot erase {}: they failed or were parked during the deletion, or a trigger or \
             row security policy kept them; to try again, run: {}",
            counted(failed + parked, "row"),
            options.command()
        );
        return Err(CommandError::with_message(Exit::Unreachable, message).into());
    }
    Ok(())
}

impl Erase {
    fn filter(&self) -> Filter {
        Filter { key: Some(self.key.clone()), outbox: self.outbox.clone(), ..Filter::default() }
    }

    /// Returns the command line that repeats this erasure.
    fn command(&self) -> String {
        let outbox = self.outbox.as_ref().map(|outbox| format!(" --outbox {}", quoted(&outbox.to_string())));
        command(&format!("dlq erase --key {}{} --yes", quoted(&self.key), outbox.unwrap_or_default()))
    }
}

impl Matches {
    fn add(&mut self, outbox: TableName, route: Option<String>, is_open: bool) {
        let (open, ended) = self.0.entry((outbox, route)).or_default();
        *(if is_open { open } else { ended }) += 1;
    }

    fn print(&self, options: &Erase, noun: &str) {
        let total = self.0.values().map(|(open, ended)| open + ended).sum();
        let outbox = options.outbox.as_ref().map(|outbox| format!(" in {outbox}")).unwrap_or_default();
        say!("found {} with the key {}{}", counted(total, noun), quoted(&options.key), printable(&outbox));
        for ((outbox, route), (open, ended)) in &self.0 {
            let route = route.as_ref().map(|route| format!(", route {route}")).unwrap_or_default();
            let open = (*open > 0).then(|| format!("{open} open (will never be published)"));
            let counts: Vec<_> =
                open.into_iter().chain((*ended > 0).then(|| format!("{ended} sent or dropped"))).collect();
            say!("  {}: {}", printable(&format!("{outbox}{route}")), counts.join(", "));
        }
    }
}
