//! `walpost remove`: retires one relay from one database.
//!
//! The slot goes first, because it is what harms the server. The progress goes last, so that after an interruption no
//! relay takes the database for a new one, and no other relay prunes the rows that this one still needed.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::dlq::admin::State;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_postgres::admin::removal::Removal;
use walpost_postgres::admin::{inspect, repair};
use walpost_postgres::client::sql;
use walpost_postgres::own_records::history::Start;
use walpost_postgres::own_records::history::facts::Facts;
use walpost_postgres::own_records::pause::Pauses;
use walpost_postgres::retention::other_relays::has_live_pollers;
use walpost_postgres::set_up::removal::{Installed, Uninstallation};
use walpost_postgres::set_up::{script, update_guard};

use super::counted;
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::checks::{self, User};
use crate::config::Settings;
use crate::config::settings::Store;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::error::SetupError;
use crate::operations::history::Audit;
use crate::operations::monitoring::delivery::{Unsettled, Watch};
use crate::operations::monitoring::slot_copy;
use crate::operations::reconfiguring::{added_outboxes, publisher};
use crate::operations::relays;
use crate::operations::rows::discarded;
use crate::operations::setting_up::polled::Polled;
use crate::operations::setting_up::setup::refuse_foreign_code;
use crate::output;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Remove {
    /// Go on although events or dead letters are unpublished, or the slot is missing
    #[arg(long)]
    accept_loss: bool,
    /// Remove the relay instead of showing a preview
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn remove(settings: Settings, options: Remove) -> Outcome {
    let settings = &settings;
    let sql = &settings.connect(STATEMENT_TIMEOUT).await?;
    sql.require_own_backend("the removal of a relay")?;
    // A standby refuses this.
    sql.execute_batch("BEGIN READ WRITE; COMMIT").await?;
    refuse_foreign_code(sql, settings).await?;
    let removal = Removal { session: sql, relay: settings.name(), source: publisher::source(settings) };
    if let Some(other) = removal.namesakes().await?.first() {
        let what = format!("this would remove a part of {other}");
        let problem = Problem::new(codes::REMOVE_REFUSED, what).hint("correct name or source.slot");
        return Err(CommandError::refusal(problem));
    }
    let has_slot = has_idle_slot(sql, settings).await?;
    let deletes = removal.deletes().await?;
    if !has_slot && deletes.is_empty() && !settings.is_polling() {
        return remove_again(settings, &removal, options.yes).await;
    }
    let slot = if has_slot { format!("the {} and ", removal.source) } else { String::new() };
    let database = settings.connection().database();
    report!("This removes {slot}the progress of the relay {:?} in {database} at {}", settings.name(), sql.endpoint());
    let loss = match losses(settings, &removal, has_slot).await {
        _ if has_slot && deletes.is_empty() => {
            Hint::new("the slot may belong to another program, because walpost has no record of it")
        }
        Ok(losses) => losses.into_iter().reduce(|all, loss| all.text(", and ").append(loss)).unwrap_or_default(),
        Err(error) => CommandError::from(error).to_line(),
    };
    if !loss.is_empty() {
        let warning = Problem::new(codes::REMOVE_LOSES_EVENTS, "events may stay unpublished");
        // The losses contain commands, which only a hint keeps whole.
        output::report(Hint::new("warning: ").append(warning.to_line()).text(": ").append(loss));
        for outbox in settings.all_outboxes().iter() {
            for other in removal.readers_of(&outbox.table.to_string()).await? {
                let what = format!("{other} could then prune their rows from {}", outbox.table);
                output::report_warning(Problem::new(codes::REMOVE_LOSES_EVENTS, what));
            }
        }
        if !options.accept_loss {
            let hint = Hint::new("add --accept-loss, or publish those events first with: ").walpost("run --drain");
            let problem = Problem::new(codes::REMOVE_REFUSED, "nothing was removed").hint(hint);
            return Err(CommandError::refusal(problem));
        }
    }
    if !options.yes {
        report!("dry run, nothing was changed; to apply, add --yes");
        return Ok(Exit::Success);
    }
    let audit = Audit::new(settings, options.accept_loss.then_some("--accept-loss"), &[]);
    let facts = options.accept_loss.then(|| Facts::AcceptedLoss { source: removal.source.clone() });
    let entry = audit.write(Start { facts: facts.as_ref(), ..audit.start("remove", &removal.source) }).await;
    if has_slot {
        repair::drop_slot(sql, settings.slot()).await?;
    }
    if !settings.is_polling() && settings.dead_letter().is_used() {
        drop_dead_letters(settings, &removal).await?;
    }
    // A new relay with this slot or table must not start paused.
    Pauses::delete(sql, &removal.source).await?;
    relays::forget(sql, settings).await?;
    sql.execute_batch(&deletes).await?;
    entry.finish(0).await;
    if settings.is_polling() {
        super::init::drop_triggers(sql, settings).await?;
    } else {
        drop_update_guards(settings, &removal).await?;
    }
    report!("Done.");
    print_rest(settings, &removal).await
}

/// Handles a relay that was removed before, or never set up. Only its description can be left.
async fn remove_again(settings: &Settings, removal: &Removal<'_>, is_meant: bool) -> Outcome {
    report!("The relay {:?} has no slot and no progress in this database", settings.name());
    if is_meant {
        relays::forget(removal.session, settings).await?;
    }
    print_rest(settings, removal).await
}

/// Drops the trigger of each outbox that no other relay publishes. What the role cannot drop is in the SQL that follows.
async fn drop_update_guards(settings: &Settings, removal: &Removal<'_>) -> Result<(), SetupError> {
    let sql = removal.session;
    for table in settings.outboxes().iter().map(|outbox| &outbox.table) {
        if update_guard::Installed::read(sql, table).await?.is_none()
            || !removal.readers_of(&table.to_string()).await?.is_empty()
        {
            continue;
        }
        match update_guard::remove(sql, table).await {
            Ok(()) => report!("Dropped the trigger against updates from {table}"),
            Err(error) if error.is_denied() || error.is_lock_timeout() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Returns whether the relay has a slot in this database. Fails while an instance runs, and keeps fills from starting.
async fn has_idle_slot(sql: &sql::Session, settings: &Settings) -> Result<bool, CommandError> {
    let source = settings.source();
    let mut slot = None;
    let is_running = if let Some(polled) = Polled::of(settings) {
        has_live_pollers(sql, &polled.outbox.table).await?
    } else {
        slot = inspect::slot_state(sql, source.slot()).await?;
        slot = slot.filter(|slot| slot.database.as_deref() == Some(source.connection().database()));
        repair::lock(sql, source.slot()).await?.is_err() || slot.as_ref().is_some_and(|slot| slot.active_pid.is_some())
    };
    if is_running {
        let what = "an instance of the relay is running, or has just been killed";
        let problem = Problem::new(codes::REMOVE_REFUSED, what).hint("stop them all first");
        return Err(CommandError::new(Exit::SlotBusy, problem));
    }
    Ok(slot.is_some())
}

/// Says what the relay has not published. An error means that this is unknown.
async fn losses(settings: &Settings, removal: &Removal<'_>, has_slot: bool) -> Result<Vec<Hint>, SetupError> {
    if !has_slot && !settings.is_polling() {
        let loss = Hint::new("the slot is missing, and only ").walpost("repair").text(" can find them");
        return Ok(if removal.was_interrupted().await? { Vec::new() } else { vec![loss] });
    }
    checks::refuse_skipped_events(settings, User::Wait).await?;
    let sql = removal.session;
    if let Some(polled) = Polled::of(settings) {
        let rows = polled.open(sql, None).await?.summary(sql).await?;
        let unsent = rows.pending + rows.scheduled + rows.retrying + rows.parked + rows.dead;
        let loss = Hint::new(format!("the table has {}", counted(unsent, "unsent row")));
        return Ok(if unsent > 0 { vec![loss] } else { Vec::new() });
    }
    let mut watch = Watch::new(settings);
    watch.skip_to(slot_copy::start_state(sql, settings).await?.0.start().unwrap_or_default());
    // The first look is inconclusive while some WAL is unflushed, or the backlog is large.
    if let Some(Unsettled::Unknown(_)) = watch.look(None).await?.oldest {
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    let mut losses = Vec::from_iter(watch.look_with_marks(None).await?.0.oldest.map(|oldest| oldest.to_line()));
    for record in added_outboxes::records(sql, settings).load().await? {
        if !added_outboxes::is_listed(settings, &record.columns.table) {
            losses.push(Hint::new(format!("this file lacks the relay's outbox {}", record.columns.table)));
        }
    }
    losses.extend(watch.dead_letters().await?.problem().map(|open| Hint::new(open.what)));
    Ok(losses)
}

async fn drop_dead_letters(settings: &Settings, removal: &Removal<'_>) -> Result<(), SetupError> {
    // A copy of the database may be unable to reach the DLQ topic.
    if let Err(error) = discarded::record_drops(removal.session, settings, &State::OPEN).await {
        let warning = Problem::new(codes::REPLAY_DROPS_UNKNOWN, "cannot record the dead letters as drops");
        output::report_warning(warning.because(Problem::joined(&CommandError::from(error).problems)));
    }
    Ok(removal.drop_dead_letters().await?)
}

/// Prints what remains, and how to remove it.
async fn print_rest(settings: &Settings, removal: &Removal<'_>) -> Outcome {
    if matches!(settings.checkpoint().store(), Store::File(_) | Store::Kafka(_)) {
        let line = Hint::new(
            "The checkpoint outside the database remains, and a fill could resume from it. Unless this database is a \
             copy, run: ",
        );
        output::report(line.walpost("checkpoint forget"));
    }
    if settings.dead_letter().is_used() && !settings.dead_letter().is_used_table() {
        let topic = settings.dead_letter().topic();
        let line = Hint::new("The DLQ topic remains. If no relay uses it, run: ");
        output::report(line.shell(format!("kafka-topics.sh --delete --topic {topic}")));
    }
    report!("The outbox tables remain with their columns and indexes, because applications may still write to them.");
    let publications = if settings.is_polling() { &[] } else { settings.source().publications() };
    let installed = Installed::read(removal.session).await?;
    // Dropping a role drops what it owns, so the owner of an object that must stay has to stay too.
    let roles = if Uninstallation::plan(&installed, publications, &[]).kept.is_empty() {
        removal.roles_with_own_tables(&settings.outbox_names()).await?
    } else {
        removal.roles(&settings.outbox_names()).await?
    };
    let rest = Uninstallation::plan(&installed, publications, &roles);
    for note in &rest.kept {
        output::report_finding("note", note);
    }
    output::report(Hint::new("To start afresh, run: ").walpost("init"));
    if removal.has_neighbours().await? {
        report!("Another relay or subscriber may use the rest. Once it is gone too, an administrator can run:");
        say!("{}", script::comment(&rest.script()).trim_end());
    } else {
        report!("To uninstall walpost from this database instead, run this SQL as an administrator:");
        say!("{}", rest.script());
    }
    Ok(Exit::Success)
}
