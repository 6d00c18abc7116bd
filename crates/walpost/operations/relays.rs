//! Finds the relays of a database, for a command that has only its URL, or the file of a relay that does not exist.

use crate::operations::setting_up::wanted::Extras;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::identifier::SlotName;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::destination::{all_notes, note, store_note};
use walpost_postgres::own_records::pause::{self, Pauses};
use walpost_postgres::own_records::publisher;
use walpost_postgres::set_up::Caller;
use walpost_postgres::{ConnectionSettings, Error as PostgresError};

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::backends::factory;
use crate::config::description::Description;
use crate::config::settings::Store;
use crate::config::{self, Environment as _, Process, Settings};
use crate::exit::{CommandError, Exit};
use crate::operations::error::SetupError;
use crate::operations::reconfiguring::publisher::source;
use crate::operations::setting_up::polled::Polled;

/// The note with the [`Description`]. The name is part of a stored format.
const DESCRIPTION: &str = "relay_1";

/// A relay of which the database has a record.
#[derive(Debug)]
pub(crate) struct Relay {
    pub(crate) name: String,
    /// Its slot or its polled table.
    source: String,
    /// Unknown until the relay has started with a version that stores it.
    description: Option<Description>,
    state: State,
    has_slot: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Running,
    Paused,
    Stopped,
}

impl Relay {
    fn summary(&self) -> String {
        let state = match self.state {
            State::Running => "running",
            State::Paused => "paused",
            State::Stopped => "stopped",
        };
        format!("{:?} ({}, {state})", self.name, self.source.escape_debug())
    }

    /// A removed relay leaves some records, but no description and no slot.
    fn exists(&self) -> bool {
        self.description.is_some() || self.has_slot || self.state != State::Stopped
    }

    /// Returns whether `former` is only the record of this relay from before it changed its mode.
    fn has_replaced(&self, former: &Self) -> bool {
        let is_polling = |relay: &Self| relay.source.starts_with("table ");
        let is_unused = former.state == State::Stopped && !former.has_slot;
        self.name == former.name && is_polling(self) != is_polling(former) && is_unused && self.state != State::Stopped
    }

    fn is_called(&self, name: &str) -> bool {
        self.name == name
            || self.source == name
            || self.source.split_once(' ').is_some_and(|(_, object)| object == name)
    }
}

/// Stores the description of a relay that is about to publish.
pub(crate) async fn describe(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    let description = Description::of(settings);
    if last_description(sql, settings).await?.as_ref() != Some(&description) {
        store_note(sql, &source(settings), DESCRIPTION, Some(&description)).await?;
    }
    Ok(())
}

/// Removes the description of a relay that is being removed, so that `--url` no longer finds it.
pub(crate) async fn forget(sql: &sql::Session, settings: &Settings) -> Result<(), PostgresError> {
    if last_description(sql, settings).await?.is_some() {
        store_note::<Description>(sql, &source(settings), DESCRIPTION, None).await?;
    }
    Ok(())
}

/// Returns the description of the relay's last start.
pub(crate) async fn last_description(
    sql: &sql::Session,
    settings: &Settings,
) -> Result<Option<Description>, PostgresError> {
    match note(sql, &source(settings), DESCRIPTION).await {
        // A start replaces it.
        Err(PostgresError::DamagedRecord(_)) => Ok(None),
        stored => stored,
    }
}

/// Returns each source that has a description, with that.
pub(crate) async fn descriptions(sql: &sql::Session) -> Result<Vec<(String, Description)>, PostgresError> {
    let notes = all_notes(sql, DESCRIPTION).await?;
    Ok(notes.into_iter().filter_map(|(source, description)| Some((source, description?))).collect())
}

async fn all(sql: &sql::Session) -> Result<Vec<Relay>, PostgresError> {
    let mut relays = Vec::new();
    for (source, description) in all_notes::<Description>(sql, DESCRIPTION).await? {
        let Some((kind, object)) = source.split_once(' ') else { continue };
        let (has_slot, is_running) = match (kind, SlotName::new(object), config::parse_table(object)) {
            ("slot", Ok(slot), _) => {
                let slot = inspect::slot_state(sql, &slot).await?;
                (slot.is_some(), slot.is_some_and(|slot| slot.active_pid.is_some()))
            }
            ("table", _, Ok(table)) => (false, !pause::pollers(sql, &table).await?.is_empty()),
            _ => continue,
        };
        let is_paused = match Pauses::load(sql, &source).await {
            // Such a relay publishes nothing, and its own commands say why. The others must keep working.
            Err(PostgresError::DamagedRecord(_)) => true,
            pauses => pauses?.relay.is_some(),
        };
        let state = match (is_running, is_paused) {
            (true, false) => State::Running,
            (true, true) => State::Paused,
            (false, _) => State::Stopped,
        };
        let name = match &description {
            Some(description) => description.name.clone(),
            None => publisher::relay_of(sql, &source).await?.unwrap_or_else(|| object.to_owned()),
        };
        relays.push(Relay { name, source, description, state, has_slot });
    }
    Ok(relays)
}

fn list(relays: &[Relay]) -> String {
    Vec::from_iter(relays.iter().map(Relay::summary)).join(", ")
}

async fn all_at(url: &str) -> Result<Vec<Relay>, SetupError> {
    let connection = ConnectionSettings::from_url(url, |name| Process.variable(name));
    let connection =
        connection.map_err(|error| CommandError::usage(Problem::new(codes::USAGE, "--url is invalid").cause(error)))?;
    let mut sql = sql::Session::connect(&connection.stateless(), STATEMENT_TIMEOUT).await?;
    sql.become_observer();
    let mut relays = all(&sql).await?;
    if relays.iter().any(Relay::exists) {
        relays.retain(Relay::exists);
    }
    Ok(relays)
}

/// A relay of a database, and how to choose it.
pub(crate) struct Choice {
    pub(crate) name: String,
    /// The value of `--relay` that matches no other relay.
    pub(crate) argument: String,
}

/// Returns the relays of a database, by name.
pub(crate) async fn choices(url: &str) -> Result<Vec<Choice>, SetupError> {
    let relays = all_at(url).await?;
    let mut choices = Vec::new();
    for relay in relays.iter().filter(|relay| !relays.iter().any(|other| other.has_replaced(relay))) {
        let is_unique = relays.iter().filter(|other| other.is_called(&relay.name)).count() == 1;
        let argument = if is_unique { &relay.name } else { &relay.source };
        choices.push(Choice { name: relay.name.clone(), argument: argument.clone() });
    }
    choices.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(choices)
}

/// Returns a note about the database's other relays that are publishing, if there are any.
pub(crate) async fn others_running(sql: &sql::Session, own: &Settings) -> Result<Option<String>, PostgresError> {
    let mut relays = all(sql).await?;
    relays.retain(|relay| relay.source != source(own) && relay.state == State::Running);
    Ok((!relays.is_empty()).then(|| format!("the database's other relays go on: {}", list(&relays))))
}

/// Returns the settings of the relay with this name, slot or polled table, or else of the only one in the database.
pub(crate) async fn settings(url: &str, name: Option<&str>) -> Result<Settings, SetupError> {
    let relays = all_at(url).await?;
    let chosen = Vec::from_iter(relays.iter().filter(|relay| name.is_none_or(|name| relay.is_called(name))));
    let [relay] = chosen[..] else { return Err(CommandError::usage(not_chosen(&relays, name, chosen.len())).into()) };
    let Some(description) = &relay.description else {
        let cause = "it has not stored its description yet, which it does when it starts";
        return Err(file_needed(&format!("the relay {:?}", relay.name), cause).into());
    };
    let invalid =
        Problem::new(codes::STORED_RELAY_INVALID, format!("cannot use what the relay {:?} has stored", relay.name))
            .hint("use its file, with -c");
    let refusal = |cause: String| CommandError::new(Exit::Configuration, invalid.clone().cause(cause.escape_debug()));
    let settings = match description.settings(url) {
        Ok(settings) => settings,
        Err(errors) => return Err(refusal(errors.first().map(ToString::to_string).unwrap_or_default()).into()),
    };
    if source(&settings) != relay.source {
        return Err(refusal(format!("it describes the {}, and not the {}", source(&settings), relay.source)).into());
    }
    Ok(settings)
}

fn not_chosen(relays: &[Relay], name: Option<&str>, matches: usize) -> Problem {
    if relays.is_empty() {
        return Problem::new(codes::RELAY_NOT_CHOSEN, "this database has no relay that the role can see").hint(
            "check the database's name, and the role's grants; see `walpost man --read \
                   security#a-role-for-on-call`",
        );
    }
    let what = match name {
        Some(name) if matches == 0 => format!("this database has no relay {name:?}, but it has {}", list(relays)),
        _ => format!("this database has several relays: {}", list(relays)),
    };
    Problem::new(codes::RELAY_NOT_CHOSEN, what).hint("choose one with --relay and its name, slot or polled table")
}

/// Returns the error for something that `--url` alone cannot do.
pub(crate) fn file_needed(subject: &str, cause: &str) -> CommandError {
    let problem = Problem::new(codes::FILE_NEEDED, format!("{subject} needs the relay's file")).cause(cause);
    CommandError::usage(problem.hint("pass it with -c, in place of --url"))
}

/// Fails if the command has no file, and the dead letters are in Kafka.
pub(crate) fn require_readable_dlq(settings: &Settings) -> Result<(), CommandError> {
    match settings.description() {
        Some(description) if description.has_dlq_topic => {
            Err(file_needed("this command", "the dead letters are in Kafka"))
        }
        _ => Ok(()),
    }
}

/// Fails if a command without a file would change a table that is not set up for poll mode. Only a table's owner can
/// give it walpost's indexes, whereas the relay's role can store any table's name.
pub(crate) async fn require_own_table(sql: &sql::Session, polled: Polled<'_>) -> Result<(), SetupError> {
    if polled.settings.description().is_none() {
        return Ok(());
    }
    let findings = polled.findings(&polled.inspect(sql, Caller::Check, &Extras::default()).await?, false);
    if findings.iter().all(|finding| finding.code != codes::POLL_NOT_SET_UP) {
        return Ok(());
    }
    let what = format!("nothing was changed, because {} is not set up as this relay's outbox", polled.outbox.table);
    let problem = Problem::new(codes::STORED_RELAY_INVALID, what).hint("use the relay's file, with -c");
    Err(CommandError::new(Exit::Configuration, problem).into())
}

/// Returns the problem of a file whose relay has no slot and no record in this database, and whether others exist.
pub(crate) async fn missing(sql: &sql::Session, settings: &Settings) -> Result<Option<(Problem, bool)>, PostgresError> {
    let has_source = match Polled::of(settings) {
        _ if settings.description().is_some() => true,
        Some(polled) => polled.open(sql, None).await.is_ok(),
        None => inspect::slot_state(sql, settings.slot()).await?.is_some(),
    };
    if has_source {
        return Ok(None);
    }
    let relays = all(sql).await?;
    if relays.iter().any(|relay| relay.source == source(settings)) || may_have_checkpoint(settings).await {
        return Ok(None);
    }
    let what = format!("the relay {:?} ({}) was never set up in this database", settings.name(), source(settings));
    let problem = Problem::new(codes::RELAY_NOT_SET_UP, what);
    if relays.is_empty() {
        return Ok(Some((
            problem.hint(Hint::new("check the database's URL, or to set it up, run: ").walpost("init")),
            false,
        )));
    }
    let hint = Hint::new(
        "to work with one of those, use its file, or replace -c with --url. Only for a further relay, \
                          run: ",
    );
    Ok(Some((problem.cause(format!("the database has {}", list(&relays))).hint(hint.walpost("init")), true)))
}

/// A relay whose slot is lost or renamed may be known only by its checkpoint.
async fn may_have_checkpoint(settings: &Settings) -> bool {
    if settings.is_polling() {
        return false;
    }
    match factory::store(settings).peek().await {
        Ok((stored, _)) => stored.is_some(),
        // A database without any relay has no checkpoint table.
        Err(_) => settings.checkpoint().store() != &Store::Postgres,
    }
}

/// Fails if the file's relay was never set up, so that a command does not answer for a relay that does not exist.
pub(crate) async fn require_set_up(sql: &sql::Session, settings: &Settings) -> Result<(), SetupError> {
    match missing(sql, settings).await? {
        Some((problem, _)) => Err(CommandError::new(Exit::Fresh, problem).into()),
        None => Ok(()),
    }
}

/// Returns a note about the relays that already publish one of these tables, apart from `own`. A relay with its name
/// is the same one in the other mode.
pub(crate) async fn publishers_of(
    sql: &sql::Session,
    tables: &[TableName],
    own: Option<&Settings>,
) -> Result<Option<Problem>, PostgresError> {
    let mut relays = all(sql).await?;
    if let Some(own) = own {
        if relays.iter().any(|relay| relay.source == source(own)) {
            return Ok(None);
        }
        relays.retain(|relay| relay.name != own.name());
    }
    let publishes = |relay: &Relay| {
        let settings = relay.description.as_ref().and_then(Description::for_comparison);
        settings.is_some_and(|settings| settings.outboxes().iter().any(|outbox| tables.contains(&outbox.table)))
    };
    relays.retain(publishes);
    if relays.is_empty() {
        return Ok(None);
    }
    let problem =
        Problem::new(codes::RELAY_EXISTS, format!("the relay {} already publishes this table", list(&relays)));
    let hint = Hint::new("a further relay publishes each event again. To see that one, run: ")
        .shell("walpost status --url URL");
    Ok(Some(problem.hint(hint)))
}
