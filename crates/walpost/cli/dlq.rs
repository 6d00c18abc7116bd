//! The arguments of `walpost dlq`.

mod erase;

use std::str::FromStr;
use std::time::Duration;

use clap::builder::PossibleValue;
use clap::{Arg, Args, Subcommand, ValueEnum};
use walpost_core::dlq::admin::{CauseKind, Filter, Mark, State, TimeBound};
use walpost_core::table::TableName;

use super::events::Note;
use super::target::RelayChoice;
use crate::{commands, config};

/// The default of `dlq list --limit`.
const LIST_LIMIT: u32 = 100;

/// The largest accepted age: a thousand years, which stays within PostgreSQL's timestamp range.
const MAX_AGE: Duration = Duration::from_secs(365_250 * 24 * 3600);

const LIST_EXAMPLES: &str = "\
Examples:
  walpost dlq list                                   open dead letters
  walpost dlq list --state failed --since 24h        rows that failed in the last day, without parked rows
  walpost dlq list --key order-7 --json              the dead letters of one key, as JSON lines";

const REPLAY_EXAMPLES: &str = "\
Examples:
  walpost dlq replay --key order-7                   preview the replay
  walpost dlq replay --key order-7 --yes             request the replay
  walpost dlq replay --reason 'too large' --yes      replay all oversized rows and the rows parked behind them";

const DROP_EXAMPLES: &str = "\
Examples:
  walpost dlq drop --id 7 --yes                            drop one dead letter
  walpost dlq drop --topic codes --committed-before 10m    preview dropping the stale events of a waiting topic";

/// Adds the command's default to the help of `--state`.
fn state_help(default: &str) -> impl FnOnce(Arg) -> Arg {
    let help = format!("By state [default: {default}]");
    let long_help = format!(
        "Filter by state; failed selects the events that need a decision, and unmarked, which is stored as waiting, \
         also the parked and deferred ones [default: {default}]"
    );
    move |state| state.help(help).long_help(long_help)
}

/// Adds the default of `dlq list` to the help of `--limit`.
fn list_limit_help(limit: Arg) -> Arg {
    limit.help(format!("List at most this many [default: {LIST_LIMIT}]"))
}

fn parse_id(typed: &str) -> Result<i64, &'static str> {
    typed.parse().map_err(|_| "expected an ID from `walpost dlq list`")
}

/// Rejects an empty substring, which would match everything and usually comes from an unset shell variable.
fn parse_substring(typed: &str) -> Result<String, &'static str> {
    if typed.is_empty() {
        Err("expected part of a reason; use --all to select every dead letter")
    } else {
        Ok(typed.to_owned())
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    #[command(flatten)]
    Action(Box<Dlq>),
    /// Delete all dead letters of one key, with their payloads
    ///
    /// Covers sent and dropped dead letters too. Open ones are dropped first, so they are never published; that needs a
    /// running relay. Exits with 12 if any remain. In poll mode, it deletes the key's failed, retrying and parked rows.
    /// Without --yes, the command only shows a preview. See `walpost man --read personal-data`.
    #[command(after_long_help = "Example:\n  walpost dlq erase --key customer-1017 --yes")]
    Erase(Box<erase::Erase>),
}

#[derive(Debug, Subcommand)]
pub(super) enum Dlq {
    /// List dead letters
    #[command(
        after_long_help = LIST_EXAMPLES,
        mut_arg("state", state_help("unmarked, replay and drop")),
        mut_arg("limit", list_limit_help)
    )]
    List(List),
    /// Show one dead letter in full
    Show(Show),
    /// Replay dead letters and the rows parked behind them
    ///
    /// Marks dead letters for replay, and the running relay publishes them in order. Rows that are parked behind them
    /// with the same key follow automatically. Without --yes, the command only shows a preview.
    #[command(after_long_help = REPLAY_EXAMPLES, mut_arg("state", state_help("unmarked")))]
    Replay(Replay),
    /// Drop dead letters, so that they are never published
    ///
    /// Marks dead letters to be dropped. The relay then publishes the rows that are parked behind them, unless you drop
    /// those too, for example with --key. Without --yes, the command only shows a preview.
    /// In poll mode, it deletes the outbox rows. Exits with 5 if the relay has sent an event, or may still do so.
    #[command(after_long_help = DROP_EXAMPLES, mut_arg("state", state_help("unmarked; with --id or --key also replay")))]
    Drop(Marking),
    /// Cancel replay or drop requests that the relay has not processed yet
    ///
    /// This also cancels the automatic replay of parked rows. The dead letters, and the rows parked behind them, stay
    /// in the DLQ until you mark them again. Exits with 5 if a running relay may have begun a request, which then stays
    /// as it is. Without --yes, the command only shows a preview.
    #[command(mut_arg("state", state_help("replay and drop")))]
    Unmark(Marking),
}

#[derive(Debug, Args)]
pub(super) struct List {
    #[command(flatten)]
    target: RelayChoice,
    #[command(flatten)]
    filters: FilterArgs,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct Show {
    #[command(flatten)]
    target: RelayChoice,
    /// The ID from `walpost dlq list`
    #[arg(value_name = "ID", value_parser = parse_id)]
    id: i64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Print only the bytes of the record's value
    #[arg(long, conflicts_with = "json")]
    payload: bool,
    /// Read the row from its table, if the dead letter stores only a reference
    #[arg(long)]
    fetch: bool,
}

#[derive(Debug, Args)]
pub(super) struct Replay {
    #[command(flatten)]
    marking: Marking,
    /// Read each row again and send its current values, even if it is already marked
    #[arg(long)]
    changed: bool,
}

#[derive(Debug, Args)]
pub(super) struct Marking {
    #[command(flatten)]
    target: RelayChoice,
    #[command(flatten)]
    filters: FilterArgs,
    /// IDs of dead letters; the same as --id
    #[arg(value_name = "ID", value_delimiter = ',', value_parser = parse_id)]
    ids: Vec<i64>,
    /// Select every dead letter of the relay
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    note: Note,
    /// Apply the change instead of previewing it
    #[arg(long)]
    yes: bool,
}

/// Selects the dead letters that match all of the given filters.
#[derive(Debug, Args)]
struct FilterArgs {
    /// Filter by ID
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = parse_id)]
    id: Vec<i64>,
    /// Filter by outbox table, quoted as in SQL
    #[arg(long, value_name = "TABLE")]
    outbox: Option<Outbox>,
    /// Filter by destination topic
    #[arg(long)]
    topic: Option<String>,
    /// Filter by key
    #[arg(long, allow_hyphen_values = true)]
    key: Option<String>,
    /// Filter by text in the reason
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, value_parser = parse_substring)]
    reason: Option<String>,
    /// Filter by cause
    #[arg(long, value_delimiter = ',', ignore_case = true)]
    #[arg(long_help = "Filter by cause; topic stands for a closed topic, and is stored as route")]
    cause: Vec<ColumnValue<CauseKind>>,
    /// Filter by state
    #[arg(long, value_delimiter = ',', ignore_case = true)]
    state: Vec<StateArg>,
    /// Dead-lettered since this time (2026-01-31T12:00:00Z), date or age (30m, 7d)
    #[arg(long, value_name = "TIME")]
    since: Option<Time>,
    /// Dead-lettered before this time, date or age
    #[arg(long, value_name = "TIME")]
    until: Option<Time>,
    /// Committed before this time, date or age
    #[arg(long, value_name = "TIME", hide_short_help = true)]
    #[arg(long_help = "Committed before this time, date or age; in poll mode, it goes by the time column")]
    committed_before: Option<Time>,
    /// Select at most this many
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

impl Dlq {
    pub(super) fn note(&self) -> Option<String> {
        match self {
            Self::Replay(Replay { marking, .. }) | Self::Drop(marking) | Self::Unmark(marking) => {
                marking.note.text.clone()
            }
            Self::List(_) | Self::Show(_) => None,
        }
    }

    /// Whether `--state` has `failed` without `unmarked`, which would include it.
    pub(super) fn selects_only_failed(&self) -> bool {
        let filters = match self {
            Self::List(list) => &list.filters,
            Self::Replay(Replay { marking, .. }) | Self::Drop(marking) | Self::Unmark(marking) => &marking.filters,
            Self::Show(_) => return false,
        };
        filters.state.contains(&StateArg::Failed) && !filters.state.contains(&StateArg::Stored(State::Waiting))
    }

    /// Returns the configuration file and the action to perform.
    pub(super) fn into_action(self) -> (RelayChoice, commands::Dlq) {
        match self {
            Self::List(List { target, filters, json }) => {
                let mut filter = filters.filter(&State::OPEN);
                filter.limit = filter.limit.or(Some(LIST_LIMIT));
                (target, commands::Dlq::List { filter, is_json: json })
            }
            Self::Show(Show { target, id, json, payload, fetch }) => {
                let form = match (json, payload) {
                    (_, true) => commands::DlqFormat::Payload,
                    (true, false) => commands::DlqFormat::Json,
                    (false, false) => commands::DlqFormat::Text,
                };
                (target, commands::Dlq::Show { id, form, fetches: fetch })
            }
            Self::Replay(Replay { marking, changed: false }) => {
                marking.into_action(Mark::Replay, true, &[State::Waiting])
            }
            // After a plain replay has failed, the parked rows are still marked to be sent as they were stored.
            Self::Replay(Replay { marking, changed: true }) => {
                marking.into_action(Mark::ReplayChanged, true, &[State::Waiting, State::Replay])
            }
            Self::Drop(marking) => {
                let states: &[State] = if marking.filters.has_id_or_key() || !marking.ids.is_empty() {
                    &[State::Waiting, State::Replay]
                } else {
                    &[State::Waiting]
                };
                marking.into_action(Mark::Drop, false, states)
            }
            Self::Unmark(marking) => marking.into_action(Mark::Nothing, false, &[State::Replay, State::Drop]),
        }
    }
}

impl Marking {
    fn into_action(self, mark: Mark, with_those_behind: bool, states: &[State]) -> (RelayChoice, commands::Dlq) {
        let Self { target, mut filters, ids, all, yes, .. } = self;
        filters.id.extend(ids);
        let is_limited = all || filters.has_filter();
        let filter = filters.filter(states);
        let marking = commands::Marking { filter, with_those_behind, mark, is_limited, is_meant: yes };
        (target, commands::Dlq::Mark(marking))
    }
}

impl FilterArgs {
    /// Whether the filter names IDs or a key. `dlq drop` then also covers entries that are marked for replay.
    fn has_id_or_key(&self) -> bool {
        !self.id.is_empty() || self.key.is_some()
    }

    /// Whether any filter other than `--limit` is set.
    fn has_filter(&self) -> bool {
        let lists = !self.id.is_empty() || !self.cause.is_empty() || !self.state.is_empty();
        let texts = [&self.topic, &self.key, &self.reason].into_iter().any(Option::is_some);
        let times = [self.since, self.until, self.committed_before].iter().any(Option::is_some);
        lists || texts || times || self.outbox.is_some()
    }

    fn filter(self, states: &[State]) -> Filter {
        let typed: Vec<State> = self.state.into_iter().map(StateArg::stored).collect();
        Filter {
            ids: self.id,
            outbox: self.outbox.map(|outbox| outbox.0),
            topic: self.topic,
            key: self.key,
            reason: self.reason,
            causes: self.cause.into_iter().map(|word| word.0).collect(),
            states: if typed.is_empty() { states.to_vec() } else { typed },
            since: self.since.map(|time| time.0),
            until: self.until.map(|time| time.0),
            committed_before: self.committed_before.map(|time| time.0),
            limit: self.limit,
            ..Filter::default()
        }
    }
}

/// A value of `--state`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StateArg {
    /// The rows that `dlq list` shows as `failed`. They share their stored state with parked and deferred rows.
    Failed,
    /// A value of the dead-letter table's `state` column.
    Stored(State),
}

impl StateArg {
    fn stored(self) -> State {
        match self {
            Self::Failed => State::Waiting,
            Self::Stored(state) => state,
        }
    }
}

impl ValueEnum for StateArg {
    fn value_variants<'a>() -> &'a [Self] {
        &[
            Self::Failed,
            Self::Stored(State::Waiting),
            Self::Stored(State::Replay),
            Self::Stored(State::Drop),
            Self::Stored(State::Sent),
            Self::Stored(State::Dropped),
        ]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(match self {
            Self::Failed => PossibleValue::new("failed"),
            // Everywhere else, a waiting event is one that goes out by itself.
            Self::Stored(State::Waiting) => PossibleValue::new("unmarked").alias(State::Waiting.word()),
            Self::Stored(state) => PossibleValue::new(state.word()),
        })
    }
}

/// Lets clap parse a value of the dead-letter table's `cause` column.
#[derive(Debug, Clone, Copy)]
struct ColumnValue<T>(T);

impl ValueEnum for ColumnValue<CauseKind> {
    fn value_variants<'a>() -> &'a [Self] {
        const ALL: [ColumnValue<CauseKind>; CauseKind::ALL.len()] =
            [ColumnValue(CauseKind::Row), ColumnValue(CauseKind::Route), ColumnValue(CauseKind::Parked)];
        &ALL
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(commands::shown_cause(self.0)).alias(self.0.word()))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Outbox(pub(super) TableName);

impl FromStr for Outbox {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        config::parse_table(text).map(Self)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Time(TimeBound);

impl FromStr for Time {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let when = ago(text).map(TimeBound::Ago).or_else(|| super::instant(text).map(TimeBound::At));
        when.map(Self).ok_or("expected a time such as 2026-01-31T12:00:00Z, a date, or an age: 90s, 30m, 2h, 7d")
    }
}

fn ago(text: &str) -> Option<Duration> {
    super::duration(text).ok().filter(|age| *age <= MAX_AGE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_rfc_3339_times_and_ages() {
        let at = |micros| Some(Time(TimeBound::At(walpost_core::time::Timestamp::from_postgres_micros(micros))));
        let ago = |seconds| Some(Time(TimeBound::Ago(Duration::from_secs(seconds))));
        let cases = [
            ("2000-01-01T00:00:01Z", at(1_000_000)),
            ("2000-01-01T02:00:01.5+02:00", at(1_500_000)),
            ("2000-01-01 00:00:01+00:00", at(1_000_000)),
            ("2000-01-01t05:30:00+05:30", at(0)),
            ("90s", ago(90)),
            ("30m", ago(1800)),
            ("2h", ago(7200)),
            ("7d", ago(604_800)),
            ("", None),
            ("2", None),
            ("h", None),
            ("2 h", ago(7200)),
            ("-2h", None),
            ("2mo", None),
            ("365250d", ago(365_250 * 24 * 3600)),
            ("365251d", None),
            ("99999999999d", None),
            ("2000-01-01", at(0)),
            ("2000-01-01T00:00:01", None),
            ("2000-13-01T00:00:01Z", None),
            ("yesterday", None),
        ];
        for (typed, expected) in cases {
            assert_eq!(typed.parse().ok(), expected, "{typed:?}");
        }
    }

    #[test]
    fn parses_numeric_ids_only() {
        for (typed, expected) in [("7", Ok(7)), ("abc", Err("expected an ID from `walpost dlq list`"))] {
            assert_eq!(parse_id(typed), expected, "{typed}");
        }
    }

    #[test]
    fn accepts_every_state_and_cause() {
        assert!(State::ALL.iter().all(|state| StateArg::value_variants().contains(&StateArg::Stored(*state))));
        let causes: Vec<_> = ColumnValue::<CauseKind>::value_variants().iter().map(|word| word.0).collect();
        assert_eq!(causes, CauseKind::ALL);
    }
}
