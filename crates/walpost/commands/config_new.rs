//! `walpost config new`: inspects an outbox table, and prints a configuration that fits it.
//!
//! [`choice`] finds the table, and [`facts`] reads its columns and a sample of its rows. A known [`library`] supplies
//! the [`mapping`] of the columns; otherwise [`guess`] does. [`existing_rows`] asks which rows are published, and
//! [`file`] writes the sections.

mod backfill;

mod choice;

mod draft;
mod existing_rows;
mod facts;
mod file;
mod guess;
mod indexes;
mod library;
mod mapping;
mod poll;
mod state;
mod status;
mod topic;
pub(super) mod url;

use crate::operations::relays;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::quoting::shell_word;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_postgres::ConnectionSettings;
use walpost_postgres::admin::{discovery, inspect};
use walpost_postgres::client::sql;

use self::draft::Draft;
use self::facts::Facts;
use self::file::{Outbox, Request, Slot};
use self::library::Library;
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::{self, Process};
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::checking::trial;
use crate::operations::error::SetupError;
use crate::output;

/// The options of `walpost config new`.
#[derive(Debug)]
pub(crate) struct NewConfig {
    /// Without it, `DATABASE_URL` applies.
    pub(crate) url: Option<String>,
    pub(crate) table: Option<String>,
    pub(crate) layout: Option<NewLayout>,
    pub(crate) sink: NewSink,
    pub(crate) with_backfill: bool,
    pub(crate) is_polling: bool,
}

/// The columns of an outbox that does not exist yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum NewLayout {
    /// id, aggregatetype, aggregateid, type and payload
    Debezium,
    /// Other names, and further columns for headers
    Walpost,
}

/// The sink of a new file.
#[derive(Debug)]
pub(crate) enum NewSink {
    /// With these bootstrap servers.
    Kafka(String),
    Stdout,
    Other(&'static walpost_sink::Kind),
}

/// Prints the configuration to standard output, and the findings and the next step to standard error.
pub(crate) async fn config_new(options: NewConfig) -> Outcome {
    generate(&options).await?;
    Ok(Exit::Success)
}

/// Returns the start of the next steps. A user who has redirected the output to a file has already saved it.
fn saving_step() -> &'static str {
    let is_saved = std::fs::metadata("/dev/stdout").is_ok_and(|output| output.is_file());
    if is_saved { "read the file, " } else { "save the output as walpost.toml, " }
}

async fn generate(options: &NewConfig) -> Result<(), SetupError> {
    let given = options.url.clone().or_else(|| std::env::var("DATABASE_URL").ok()).filter(|url| !url.is_empty());
    let given = given.ok_or_else(|| {
        CommandError::usage(Problem::new(codes::USAGE, "no database is named").hint("add --url, or set DATABASE_URL"))
    })?;
    let source = if options.url.is_some() { "--url" } else { "DATABASE_URL" };
    let connection = ConnectionSettings::from_url(&given, |name| std::env::var(name).ok());
    let invalid = Problem::new(codes::USAGE, format!("{source} is invalid"));
    let connection = connection.map_err(|error| CommandError::usage(invalid.cause(error)))?;
    // The URL may lead to a pooler.
    let in_wal_mode = connection.clone();
    let connection = connection.stateless();
    let url = url::without_passwords(&given);
    let url = url.ok_or_else(|| {
        let problem = Problem::new(codes::USAGE, format!("cannot remove the password from {source}"));
        CommandError::usage(problem.hint("pass it in PGPASSWORD"))
    })?;
    let schemas = url::schemas(&url);
    let name = options.table.as_deref().map(|name| choice::parse(name, &schemas)).transpose()?;
    let sql = sql::Session::connect(&connection, STATEMENT_TIMEOUT).await?;
    let found = choice::find(&sql, name, &schemas).await?;
    let request = Request {
        deduplicates: matches!(options.sink, NewSink::Other(kind) if kind.has_deduplication_id),
        is_slowed_by_keys: matches!(options.sink, NewSink::Other(kind) if *kind == walpost_pubsub::KIND),
        has_subjects: matches!(options.sink, NewSink::Other(kind) if *kind == walpost_nats::KIND),
        slot: slot(&sql, found.as_ref().map(|(name, _)| name)).await?,
        has_password: url != given,
        schema: schemas.first().map_or("public", String::as_str),
        url: &url,
        with_backfill: options.with_backfill,
        is_polling: options.is_polling || needs_polling(&sql, &in_wal_mode).await?,
    };
    let role = inspect::role(&sql).await?;
    if !request.is_polling && !role.may_replicate {
        let what =
            format!("the file uses WAL mode, for which the role \"{}\" needs the REPLICATION attribute", role.name);
        output::note(Problem::new(codes::ROLE_LACKS_REPLICATION, what).hint("if you cannot get it, add --poll"));
    }
    let Some((name, table)) = found else {
        print_starter(options, &request, &role);
        return Ok(());
    };
    let library = Library::of(table.columns.iter().map(|column| column.name.as_str()));
    if let Some(refusal) = library.and_then(|library| refusal(&name, library, request.is_polling)) {
        return Err(CommandError::usage(refusal).into());
    }
    let facts = Facts::read(&sql, &connection, name, table).await?;
    let mut outbox = Outbox::new(&facts, library, &request);
    indexes::review(&sql, &mut outbox, &request).await?;
    let question = existing_rows::question(&sql, &outbox, &request).await?;
    let mut draft = file::write(&request, &outbox, question.as_deref());
    let without_sink = draft.decided_text();
    file::sink(&mut draft, &options.sink, false);
    let tried = match options.sink {
        NewSink::Kafka(_) => draft.decided_text(),
        // The destination's variables need not be set yet.
        _ => without_sink + "\n[sink]\ntype = \"null\"\n",
    };
    output::bytes(draft.text().as_bytes());
    print_notes(&facts, library, &request);
    if let Some(note) = relays::publishers_of(&sql, std::slice::from_ref(&facts.name), None).await? {
        output::note(note);
    }
    if !draft.is_incomplete {
        try_rows(&sql, &tried).await;
    }
    print_next_step(&draft, init_step(&role, &request));
    Ok(())
}

fn print_notes(facts: &Facts, library: Option<&Library>, request: &Request<'_>) {
    if let Some(library) = library {
        complain!("note: {} is the outbox of {}; see `walpost man --read libraries`", facts.name, library.name);
    }
    if request.is_polling && request.with_backfill {
        complain!("note: poll mode publishes every pending row, so the file needs no backfill");
    } else if !request.is_polling && !request.with_backfill && facts.has_rows {
        complain!("note: {} has rows; to publish them too, add --backfill", facts.name);
    }
}

/// Returns the slot of the new relay.
async fn slot(sql: &sql::Session, table: Option<&TableName>) -> Result<Slot, SetupError> {
    if let Some(table) = table
        && let Some(name) = discovery::name_beside_other_relay(sql, table).await?
    {
        return Ok(Slot::BesideOtherRelay(name));
    }
    Ok(discovery::other_slot_name(sql).await?.map_or(Slot::Default, Slot::BesideOtherDatabase))
}

/// Prints the file for a database without an outbox, and the step that creates one.
fn print_starter(options: &NewConfig, request: &Request<'_>, role: &inspect::Role) {
    let mut draft = file::starter(request, options.layout);
    file::sink(&mut draft, &options.sink, true);
    output::bytes(draft.text().as_bytes());
    if options.layout.is_none() {
        complain!("note: no outbox was found, so the file describes a new one; if you have one, name it with --table");
    }
    if options.layout.is_none() && request.is_polling {
        complain!("note: for the same table and records as in WAL mode, add --layout debezium");
    }
    let mut step = Hint::new(saving_step()).append(init_step(role, request)).shell(" --with-outbox");
    if !role.may_create {
        let migration = format!("config sql --short --with-outbox --grant-to {}", shell_word(&role.name));
        step = step.text("; for a migration instead, run: ").walpost(migration);
    }
    output::error_line(step);
}

/// Returns why walpost cannot publish a library's table.
fn refusal(table: &TableName, library: &Library, is_polling: bool) -> Option<Problem> {
    let name = &library.name;
    if let Some(reason) = &library.refusal {
        let what = format!("{table} belongs to {name} and holds no events that walpost can publish");
        let hint = "write your events to a separate outbox table, as `walpost man --read tutorial` shows";
        return Some(Problem::new(codes::OUTBOX_NOT_PUBLISHABLE, what).cause(reason).hint(hint));
    }
    let reason = library.poll_refusal.as_ref().filter(|_| is_polling)?;
    let what = format!("{table} belongs to {name} and cannot be polled safely");
    let hint = "use WAL mode, which needs wal_level = logical, and omit --poll";
    Some(Problem::new(codes::OUTBOX_NOT_PUBLISHABLE, what).cause(reason).hint(hint))
}

/// Returns whether a pooler drops or refuses the start-up options of WAL mode.
async fn loses_startup_options(connection: &ConnectionSettings) -> Result<bool, SetupError> {
    match sql::Session::connect(connection, STATEMENT_TIMEOUT).await {
        Ok(sql) => Ok(sql.is_shared()),
        Err(error) if error.is_refusal_of_options() => Ok(true),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether the server or the connection allows only poll mode, and says so.
async fn needs_polling(sql: &sql::Session, in_wal_mode: &ConnectionSettings) -> Result<bool, SetupError> {
    if loses_startup_options(in_wal_mode).await? {
        let note = Problem::new(
            codes::POLL_MODE_CHOSEN,
            "the file uses poll mode, because the URL leads to a connection pooler",
        );
        output::note(note.hint("for WAL mode, run this command again with PostgreSQL's own port"));
        return Ok(true);
    }
    let level = discovery::wal_level(sql).await?;
    if level == "logical" {
        return Ok(false);
    }
    let note = Problem::new(codes::POLL_MODE_CHOSEN, format!("the file uses poll mode, because wal_level is {level}"));
    let hint = "for WAL mode, set wal_level = logical, restart PostgreSQL, and run this command again before `walpost \
                init`. To switch later, see `walpost man --read polling#switching-modes`";
    output::note(note.hint(hint));
    Ok(true)
}

/// Routes a sample of the rows with the generated file, as if every DECIDE line were deleted.
async fn try_rows(sql: &sql::Session, text: &str) {
    let settings = match config::parse(text, false, &Process) {
        Ok(loaded) => loaded.settings,
        Err(errors) => {
            for error in errors {
                complain!("warning: {}: {}", error.key, error.problem);
            }
            return;
        }
    };
    match trial::Trial::run(sql, &settings).await {
        Ok(trial::Trial { findings, .. }) => {
            for finding in findings {
                // The command has still succeeded, because the file is written.
                let label = if finding.severity() == Severity::Note { "note" } else { "warning" };
                crate::output::error_problem(&crate::output::ProblemLines::new(label, finding));
            }
        }
        Err(error) => output::error_line(Hint::new("note: no rows were tried: ").append(error.problem().to_line())),
    }
}

/// Returns the end of the next step: the `init` that works with this role.
fn init_step(role: &inspect::Role, request: &Request<'_>) -> Hint {
    let password = if request.has_password { "put the password into the variable PGPASSWORD, " } else { "" };
    if role.may_create && (role.may_replicate || request.is_polling) {
        return Hint::new(format!("{password}and run: ")).walpost("init");
    }
    let role = shell_word(&role.name);
    Hint::new(format!("{password}and with an administrator's URL in WALPOST_SOURCE__URL, run: "))
        .walpost(format!("init --grant-to {role}"))
}

fn print_next_step(draft: &Draft, init: Hint) {
    for decision in &draft.decisions {
        output::warning(&Problem::new(codes::COLUMN_NOT_GUESSED, format!("DECIDE {decision}")));
    }
    let task = match (draft.decisions.is_empty(), draft.has_checks) {
        (false, _) => "resolve each DECIDE comment",
        (true, true) => "review each CHECK comment",
        (true, false) => "review the columns",
    };
    output::error_line(Hint::new(format!("{}{task}, ", saving_step())).append(init));
}
