//! Defines the command line, runs the chosen command, and maps its result to an exit code.
//!
//! Settings belong in the configuration file, not in flags, so that one file describes everything a relay does.

mod archive;
mod codes;
mod compare;
mod config_path;
mod contract;
mod dlq;
mod effect;
mod events;
mod execute;
mod help;
mod import;
mod leading_config;
mod passwords;
mod pause;
mod reference;
mod repair;
mod setup;
mod status;
#[cfg(test)]
mod suggested_commands;
mod tables;
mod target;

use self::target::RelayChoice;
use std::ffi::OsString;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, CommandFactory as _, Parser, Subcommand};
use execute::{
    check_config, finish, inspecting, load, print, with_log, with_options, with_settings, without_database, write_out,
};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;

use crate::config::Purpose;
use crate::exit::Exit;
use crate::report::problems::Detail;
use crate::{commands, config, output, telemetry};

const CONFIG_NEW_EXAMPLES: &str = "\
Examples:
  walpost config new --layout debezium --url postgres://walpost@db/shop --brokers kafka:9092 > walpost.toml
  walpost config new --layout debezium --url postgres://walpost@db/shop --sink stdout > walpost.toml";

const CONFIG_SQL_EXAMPLES: &str = "\
Examples:
  walpost config sql --short --with-outbox --grant-to walpost > outbox.up.sql
  walpost config sql --short --with-outbox --down > outbox.down.sql";

const EXAMPLES: &str = "\
Options:
  -h, --help     Print help
  -V, --version  Print version

Examples:
  walpost config new --layout debezium --url postgres://localhost/app --sink stdout > walpost.toml
  walpost init --with-outbox
  walpost run

To read the manual, or to look up a code, run: walpost man --read PAGE_OR_CODE
For exit codes and JSON fields, run: walpost config cli";

const ABOUT: &str =
    "Publishes a PostgreSQL transactional outbox to Kafka, other brokers or webhooks, from the WAL or by polling";

/// The command line.
#[derive(Debug, Parser)]
#[command(name = "walpost", version, propagate_version = true, about = ABOUT)]
#[command(before_long_help = ABOUT, after_long_help = EXAMPLES, help_template = help::template())]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Publish outbox events until stopped
    ///
    /// On SIGTERM, SIGINT or SIGHUP, the relay delivers its pending records, writes a checkpoint and exits. A second
    /// SIGTERM or SIGINT exits at once. SIGUSR1 toggles debug logging. No signal reloads the
    /// configuration. The relay creates nothing in the database unless source.create = true.
    Run(Run),
    /// Create the tables, and in WAL mode the publication and slot
    ///
    /// Creates whatever is missing, in this order: the relay's tables, the publication, the replication slot, and the
    /// first checkpoint. Existing objects and their owners are kept, so it is safe to run again, for example after
    /// adding an outbox.
    Init(setup::Init),
    /// Check that the relay can run; changes nothing
    Check(Check),
    /// Show, move, copy or delete the stored position
    #[command(subcommand)]
    Checkpoint(Checkpoint),
    /// Recover from a lost slot or a mismatched checkpoint
    ///
    /// Without options, compares the server, the slot and the checkpoint, and lists the recovery options with the rows
    /// that each would lose or duplicate. Exits with 0 if the relay can start, and otherwise with the same code as
    /// `walpost run`.
    ///
    /// Choose a recovery option with its flag. Without --yes, the command only shows a preview.
    #[command(after_long_help = repair::EXAMPLES)]
    Repair(repair::Repair),
    /// Show whether events flow, and why not; exits with 10 if unhealthy
    ///
    /// Queries the database for the slot, checkpoint and publication, and queries the running relay at http.listen.
    /// Prints its verdict, each problem, the outbox and what waits. Works while the relay is stopped, and changes
    /// nothing.
    ///
    /// If -c names a directory, or --url a database with several relays, it prints one line for each relay, and exits
    /// with 10 if any is unhealthy. See `walpost man --read several-relays`.
    Status(status::Status),
    /// Wait until all earlier events are out; exits with 9 on a timeout
    ///
    /// Returns once every event that was committed before the call is published, filtered, dropped or erased. Exits
    /// with 5 while a dead letter is open. Waits for a backfill, but not for open transactions or events that are
    /// scheduled for later. Needs only the database, and changes nothing. See `walpost man --read waiting`.
    Wait(Wait),
    /// Stop publishing all events or one topic, until `walpost resume`
    ///
    /// The pause is stored in the database, so it outlasts a restart. The command succeeds once no instance sends such
    /// an event. No event is lost. See `walpost man --read pausing`.
    #[command(after_long_help = pause::EXAMPLES)]
    Pause(pause::Pausing),
    /// End a pause
    ///
    /// Without --topic, ends the pause of the whole relay, and leaves paused topics as they are.
    Resume(pause::Pausing),
    /// Print new events as they would be published; consumes nothing
    ///
    /// Applies the filters, contracts and redaction of the configuration. Prints JSON lines into a pipe, and a readable
    /// form on a terminal. Needs neither the relay nor the broker. In WAL mode, the server needs room for one more
    /// replication slot. See `walpost man --read replay`.
    #[command(after_long_help = events::TAIL_EXAMPLES)]
    Tail(events::Tail),
    /// Send published events again, from the table or an archive
    ///
    /// Without --yes, only counts the events. Works while the relay runs. Each record keeps its id, and gets the header
    /// walpost-replay. Skips unpublished, dead-lettered and erased rows. To send dead letters, use `walpost dlq replay`.
    /// See `walpost man --read replay`.
    #[command(after_long_help = events::REPLAY_EXAMPLES)]
    Replay(events::Replay),
    /// Show what became of an event, or of the events of a key
    ///
    /// Prints each row's state, the reason, its type, its topic and the next command, oldest first. Prints no payload, changes
    /// nothing, and works without a running relay. See `walpost man --read explain`.
    #[command(after_long_help = events::EXPLAIN_EXAMPLES)]
    Explain(events::Explain),
    /// List who replayed, dropped, erased, filled or pruned events
    History(events::History),
    /// Check the JSON Schemas of event contracts
    #[command(subcommand)]
    Contract(contract::Contract),
    /// Inspect, replay, drop or erase dead letters (undeliverable rows)
    #[command(subcommand)]
    Dlq(dlq::Command),
    /// Remove old outbox rows that are proven to be published
    ///
    /// Without --yes, only counts the rows. Keeps every row that is unconfirmed, has an open DLQ entry, or may have
    /// missed the stream. Works while the relay runs. In WAL mode, the server needs room for one more replication slot.
    /// Removed rows are unavailable to `repair --fill` and `reconcile`. See `walpost man --read retention`.
    #[command(after_long_help = "Example:\n  walpost prune --older-than 7d --archive /srv/archive --yes")]
    Prune(tables::Prune),
    /// Retire this relay from its database: drop its slot and its progress
    ///
    /// Without --yes, only shows a preview. Refuses while an instance runs. Changes nothing outside this database, and
    /// keeps the outbox's rows. Prints the SQL for what remains. See `walpost man --read removal`.
    Remove {
        #[command(flatten)]
        config: ConfigFile,
        #[command(flatten)]
        options: commands::Remove,
    },
    /// Read archives of pruned rows
    #[command(subcommand)]
    Archive(archive::Archive),
    /// Compare the outbox tables with the topics; exits with 5 if they differ
    ///
    /// Reports missing, duplicated, unknown and altered events. Events that are in flight or in the DLQ are not
    /// differences. Works while the relay runs. In WAL mode, the server needs room for one more replication slot.
    /// The sink must be Kafka, NATS or Redis. See `walpost man --read retention`.
    #[command(after_long_help = "Example:\n  walpost reconcile --since 1h")]
    Reconcile(compare::Reconcile),
    /// Compare with another relay, without publishing; exits with 5 if they differ
    ///
    /// Reads new transactions through a temporary slot, and compares the records that walpost would publish with those
    /// that appear in the topics. Reports missing, extra, duplicated, altered and reordered events. Also exits with 5
    /// if there was no event to compare. Leaves nothing behind. See `walpost man --read adopting`.
    #[cfg(feature = "kafka")]
    #[command(after_long_help = "Example:\n  walpost shadow --duration 10m")]
    Shadow(compare::Shadow),
    /// Generate or validate the configuration, or print SQL for a migration
    #[command(subcommand)]
    Config(Config),
    /// Convert a Debezium connector's configuration
    #[command(subcommand)]
    Import(import::Import),
    /// Print a shell completion script
    #[command(after_help = "Example:\n  walpost completions bash > /etc/bash_completion.d/walpost")]
    Completions {
        /// The shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Print a page of the manual, or write one man page for each command
    #[command(hide = true, after_help = MAN_EXAMPLES)]
    Man {
        /// An existing directory for the man pages
        #[arg(value_name = "DIR", conflicts_with = "read")]
        folder: Option<PathBuf>,
        /// Print this page as Markdown, only the section after #, or the meaning of a code
        #[arg(long, value_name = "PAGE")]
        read: Option<String>,
    },
}

#[derive(Debug, Args)]
struct ConfigFile {
    /// Configuration file, or - for stdin
    ///
    /// Without this option, WALPOST_CONFIG names the file if it is set. Otherwise, /etc/walpost/walpost.toml is used
    /// if the working directory has no walpost.toml.
    #[arg(short = 'c', long = "config", value_name = "FILE", env = "WALPOST_CONFIG", default_value = "walpost.toml")]
    // Keep the value of WALPOST_CONFIG out of --help, because a user may have set it to the configuration's text,
    // which contains passwords.
    #[arg(hide_env = true, value_parser = config_path::Parser)]
    path: PathBuf,
}

#[derive(Debug, Args)]
struct Run {
    #[command(flatten)]
    config: ConfigFile,
    /// Exit once all transactions before this LSN are published and checkpointed
    #[arg(long, value_name = "LSN")]
    until: Option<Lsn>,
    /// Publish the events that are committed now, and exit
    ///
    /// Beside a live instance, waits for that one instead. Like --until, exits with 9 if no event is settled for a
    /// minute. See `walpost man --read waiting`.
    #[arg(long, conflicts_with = "until")]
    drain: bool,
}

#[derive(Debug, Args)]
struct Wait {
    #[command(flatten)]
    target: RelayChoice,
    /// How long to wait, such as 30s or 5m
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    timeout: Duration,
    /// Do not fail for the dead letters from before this command, or from before TIME
    ///
    /// An event can fail before this command starts. So a script that has just written events should give the time at
    /// which it began, or an age such as 10m.
    #[arg(long, value_name = "TIME", num_args = 0..=1, value_parser = time)]
    #[allow(clippy::option_option, reason = "clap's type for a flag with an optional value")]
    ignore_old_dead_letters: Option<Option<Timestamp>>,
}

impl Wait {
    fn ignored(&self) -> commands::Ignored {
        match self.ignore_old_dead_letters {
            None => commands::Ignored::None,
            Some(None) => commands::Ignored::Open,
            Some(Some(time)) => commands::Ignored::Before(time),
        }
    }
}

const MAN_EXAMPLES: &str = "Examples:
  walpost man --read tutorial
  walpost man --read runbook#wal-grows
  walpost man /usr/local/share/man/man1";

#[derive(Debug, Args)]
struct Check {
    #[command(flatten)]
    config: ConfigFile,
    /// List a repeated finding for each table or topic
    #[arg(long)]
    verbose: bool,
}

fn detail(is_verbose: bool) -> Detail {
    if is_verbose { Detail::Full } else { Detail::Short }
}

/// Parses a number with a unit, such as `90s`.
fn duration(text: &str) -> Result<Duration, String> {
    let millis = config::spelling::duration_millis(text).ok_or("expected a number with a unit: 90s, 5m, 2h or 1d")?;
    Ok(Duration::from_millis(millis))
}

/// Parses an RFC 3339 time, or a date. The user may have meant a local day, so this says what a date stands for.
fn instant(text: &str) -> Option<Timestamp> {
    let midnight = format!("{text}T00:00:00Z");
    let Some(time) = Timestamp::from_rfc3339(&midnight) else { return Timestamp::from_rfc3339(text) };
    crate::output::error_line(format!("note: {text} means midnight UTC at the start of that day, {midnight}"));
    Some(time)
}

/// Parses an [`instant`], or an age that is subtracted from this machine's clock.
fn time(text: &str) -> Result<Timestamp, &'static str> {
    let time = match duration(text) {
        Ok(age) => {
            let unix = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(age);
            Timestamp::from_unix_micros(i64::try_from(unix.as_micros()).unwrap_or_default())
        }
        Err(_) => instant(text),
    };
    match time {
        Some(time) if time.postgres_micros() > 0 => Ok(time),
        Some(_) => Err("the time is before the year 2000"),
        None => Err("expected a time with its UTC offset, such as 2026-11-30T07:53:26Z, a date, or an age such as 3d"),
    }
}

#[derive(Debug, Subcommand)]
enum Checkpoint {
    /// Show the checkpoint and the slot's position
    Show(ConfigFile),
    /// Delete the checkpoint
    ///
    /// The next start resumes from the slot's position. With checkpoint.store = "kafka", the next start is refused.
    Forget(ConfigFile),
    /// Copy the checkpoint to another store, before switching to that store
    #[command(after_help = "Example:\n  walpost checkpoint copy -c walpost.toml --to file:/var/lib/walpost/checkpoint")]
    Copy(Copy),
}

#[derive(Debug, Args)]
struct Copy {
    #[command(flatten)]
    config: ConfigFile,
    /// The store to copy into: postgres, kafka, or file:PATH
    #[arg(long, value_name = "STORE")]
    to: Target,
}

/// The value of `--to`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Target(commands::Target);

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match (text, text.strip_prefix("file:")) {
            ("postgres", _) => Ok(Self(commands::Target::Postgres)),
            ("kafka", _) => Ok(Self(commands::Target::Kafka)),
            (_, Some(path)) if !path.is_empty() => Ok(Self(commands::Target::File(PathBuf::from(path)))),
            _ => Err("expected postgres, kafka or file:PATH".to_owned()),
        }
    }
}

#[derive(Debug, Subcommand)]
enum Config {
    /// Print a configuration for an existing outbox, or for a new one
    ///
    /// Recognizes the tables of common libraries, and otherwise guesses the columns from their names, types and
    /// values. Writes a DECIDE comment for what it cannot know, such as which rows are published, and tries the newest
    /// rows. Changes nothing.
    #[command(after_long_help = CONFIG_NEW_EXAMPLES)]
    New(tables::NewConfig),
    /// Print every error in the configuration; connects to nothing
    Check {
        #[command(flatten)]
        config: ConfigFile,
        /// Only list the variables and files that this machine lacks, as in CI
        #[arg(long)]
        without_secrets: bool,
    },
    /// Print the settings in effect, and where each comes from; connects to nothing
    ///
    /// A setting comes from the file, a variable or the default. References such as ${NAME} are not expanded.
    /// Passwords, tokens, and a webhook's path and header values are hidden.
    Show {
        #[command(flatten)]
        config: ConfigFile,
    },
    /// Print a migration that sets up the database; connects to nothing
    ///
    /// Use --short for a database's first outbox. Without it, the SQL also has the relay's own tables and functions,
    /// and can run twice. Either form runs in one transaction, and leaves the slot, and the columns and indexes of an
    /// existing table, to `walpost init`. See `walpost man --read migrations`.
    #[command(after_long_help = CONFIG_SQL_EXAMPLES)]
    Sql(setup::Sql),
    /// Print the configuration reference as Markdown
    #[command(hide = true)]
    Reference,
    /// Print a JSON Schema of the configuration, for editors
    #[command(after_long_help = "Example:\n  walpost config schema > walpost.schema.json")]
    Schema,
    /// Print the command-line reference, with exit codes, as Markdown
    #[command(hide = true)]
    Cli,
    /// Print the error and log codes as Markdown
    #[command(hide = true)]
    Codes,
    /// Print the metrics reference as Markdown
    #[command(hide = true)]
    Metrics,
    /// Print the table of supported Debezium options as Markdown
    #[command(hide = true)]
    Debezium,
    /// Print the SQL that installs the inbox in a consumer's database
    #[command(after_long_help = "Example:\n  walpost config inbox | psql -v ON_ERROR_STOP=1 shipping")]
    Inbox,
}

/// Parses the arguments and runs the command.
#[must_use]
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> Exit {
    let arguments = leading_config::move_to_subcommand(&Cli::command(), arguments);
    match Cli::try_parse_from(&arguments) {
        Ok(cli) if effect::has_doubtful_target(&cli.command) => Exit::Configuration,
        Ok(cli) => perform(cli.command),
        Err(error) => {
            // A usage error quotes the argument, so it comes from arguments without passwords.
            let masked = Cli::try_parse_from(arguments.iter().map(passwords::masked));
            let error = masked.err().unwrap_or_else(|| clap::Error::new(error.kind()));
            let printed = error.print();
            if let Some(hint) = config_flag_hint(&error) {
                output::error_line(hint);
            }
            if error.use_stderr() {
                return Exit::Usage;
            }
            output::keep(printed);
            output::settled(Exit::Success)
        }
    }
}

/// Suggests `-c` when a configuration file was passed as a bare argument.
fn config_flag_hint(error: &clap::Error) -> Option<String> {
    let is_unknown = error.kind() == ErrorKind::UnknownArgument;
    match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(argument)) if is_unknown && argument.ends_with(".toml") => {
            Some(format!("hint: pass the configuration file as -c {argument}"))
        }
        _ => None,
    }
}

fn perform(command: Command) -> Exit {
    match command {
        Command::Run(Run { config, until, drain }) => with_log(&config, async |settings| {
            if drain { commands::drain(settings).await } else { commands::run(settings, until).await }
        }),
        Command::Init(init) => with_settings(Purpose::Routing, &init.setup.config, |settings| init.run(settings)),
        Command::Check(Check { config, verbose }) => {
            with_settings(Purpose::Relay, &config, |settings| commands::check(settings, detail(verbose)))
        }
        Command::Checkpoint(action) => {
            let (config, action) = match action {
                Checkpoint::Show(config) => (config, commands::Checkpoint::Show),
                Checkpoint::Forget(config) => (config, commands::Checkpoint::Forget),
                Checkpoint::Copy(Copy { config, to }) => (config, commands::Checkpoint::Copy(to.0)),
            };
            let is_to_kafka = action == commands::Checkpoint::Copy(commands::Target::Kafka);
            let purpose = if is_to_kafka { Purpose::KafkaInspection } else { Purpose::Inspection };
            with_settings(purpose, &config, |settings| commands::checkpoint(settings, action))
        }
        Command::Repair(repair) => repair.perform(),
        Command::Prune(prune) => with_options(Purpose::Routing, prune.into_options(), commands::prune),
        Command::Tail(tail) => with_options(Purpose::Routing, tail.into_options(), commands::tail),
        Command::Replay(replay) => with_options(Purpose::Sending, replay.into_options(), commands::replay),
        Command::Explain(explain) => {
            let (target, options) = explain.into_options();
            target.run(|settings| commands::explain(settings, options))
        }
        Command::History(history) => {
            let (target, options) = history.into_options();
            target.run(|settings| commands::history(settings, options))
        }
        Command::Remove { config, options } => inspecting(&config, |settings| commands::remove(settings, options)),
        Command::Archive(archive) => finish(async move { archive.run() }),
        Command::Reconcile(reconcile) => with_options(Purpose::Sending, reconcile.into_options(), commands::reconcile),
        #[cfg(feature = "kafka")]
        Command::Shadow(shadow) => with_options(Purpose::Sending, shadow.into_options(), commands::shadow),
        Command::Status(status) => status.perform(),
        Command::Wait(wait) => wait.target.run(|settings| commands::wait(settings, wait.timeout, wait.ignored())),
        Command::Pause(pause) => pause.target.run(|settings| commands::pause(settings, pause.options())),
        Command::Resume(resume) => resume.target.run(|settings| commands::resume(settings, resume.options())),
        Command::Contract(contract) => finish(async { contract.perform() }),
        Command::Dlq(dlq::Command::Action(dlq)) => {
            let note = dlq.note();
            let only_failed = dlq.selects_only_failed();
            let (target, action) = dlq.into_action();
            target.run(|settings| commands::dlq(settings, action, note, only_failed))
        }
        Command::Dlq(dlq::Command::Erase(erase)) => {
            let (target, options) = erase.into_options();
            target.run(|settings| commands::erase(settings, options))
        }
        Command::Config(command) => perform_config(command),
        Command::Completions { shell } => write_out(&commands::completions(Cli::command(), shell)),
        Command::Man { folder: Some(folder), .. } => finish(async move { commands::man(Cli::command(), &folder) }),
        Command::Man { read, .. } => finish(async move { commands::read_manual(read.as_deref()) }),
        Command::Import(import::Import::Debezium(options)) => import::run(options),
    }
}

fn perform_config(command: Config) -> Exit {
    match command {
        Config::New(new) => finish(commands::config_new(new.into_options())),
        Config::Sql(sql) => without_database(Purpose::Migration, &sql.setup.config, async |settings| {
            commands::config_sql(&settings, &sql.setup.extras(), sql.migration())
        }),
        Config::Check { config, without_secrets } => check_config(&config.path, without_secrets),
        Config::Show { config } => execute::show_config(&config.path),
        Config::Reference => print(&config::reference::render()),
        Config::Schema => print(&config::schema::render()),
        Config::Cli => print(&reference::render(Cli::command())),
        Config::Codes => print(&codes::render()),
        Config::Metrics => print(&telemetry::reference::render()),
        Config::Inbox => print(include_str!("../inbox/inbox.sql")),
        Config::Debezium => print(&walpost_import::page::render()),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn command_line_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn repair_accepts_an_age_for_since() {
        let day = Duration::from_secs(24 * 3600);
        let (earlier, later) = (time("3d").unwrap(), time("24h").unwrap());
        let difference = later.since(earlier).unwrap();
        assert!(difference > day * 3 / 2 && difference < day * 5 / 2, "{difference:?}");
        assert!(time("99999d").is_err() && time("3").is_err());
    }

    #[test]
    fn dlq_commands_accept_ids_without_an_option() {
        let action = |line: &str| match Cli::try_parse_from(line.split(' ')).unwrap().command {
            Command::Dlq(dlq::Command::Action(dlq)) => format!("{:?}", dlq.into_action().1),
            _ => String::new(),
        };
        for verb in ["replay", "drop", "unmark"] {
            assert_eq!(action(&format!("walpost dlq {verb} 3 4,5")), action(&format!("walpost dlq {verb} --id 3,4,5")));
        }
    }

    #[test]
    fn short_help_fits_one_screen() {
        fn check(command: &mut clap::Command) {
            let help = command.render_help().to_string();
            assert!(help.lines().count() <= 24, "{} lines:\n{help}", help.lines().count());
            // `walpost help help` prints no list of commands. Only `build` gives it one, for shell completions.
            command.get_subcommands_mut().filter(|command| command.get_name() != "help").for_each(check);
        }
        let mut command = Cli::command().term_width(120);
        command.build();
        check(&mut command);
    }
    #[test]
    fn parses_checkpoint_copy_targets() {
        assert_eq!("postgres".parse(), Ok(Target(commands::Target::Postgres)));
        assert_eq!("kafka".parse(), Ok(Target(commands::Target::Kafka)));
        assert_eq!("file:/a:b".parse(), Ok(Target(commands::Target::File(PathBuf::from("/a:b")))));
        for bad in ["", "file", "file:", "slot", "/a", "kafka:x"] {
            assert!(bad.parse::<Target>().is_err(), "{bad}");
        }
    }
}
