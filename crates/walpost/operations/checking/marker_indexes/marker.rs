//! Recognises the columns in which a previous relay may have marked the rows that it had published.
//!
//! The catalog does not say who writes a column, so this goes by names, types and defaults.

use walpost_postgres::admin::inspect::unique_indexes::{Category, Column, UniqueIndex};

use super::predicate::{Test, constant};
use crate::operations::checking::status_words::{
    is_mark_name, may_delay_or_cancel, means_pending, means_sent, means_skipped,
};

/// The words in the name of a column that a relay clears. `created_at` and `new_price` are none.
const UNSENT: &str = "pending unsent unpublished unprocessed undelivered waiting";

/// The words in the name of a column that a relay sets, beyond those that mean "sent".
const HANDLED: &str = "completion handled consumed emitted exported forwarded produced pushed synced transmitted \
                       claimed locked leased picked";

/// The statuses that only a relay gives a row, beyond those that mean "sent" or "skipped".
const LATER: &str = "processing publishing sending inprogress inflight claimed locked retry retrying failed error dead";

/// The other words in the name of a status column. `order_status` is part of the event instead.
const STATUS_QUALIFIERS: &str = "outbox event message publish publishing publication delivery dispatch relay \
                                 processing process send sending sync kafka broker name id code";

/// How a relay changes a marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    /// From NULL, false or a constant, as for `published_at`.
    Set,
    /// To NULL or false, as for `is_pending`.
    Cleared,
    /// From one status to another.
    Advanced,
}

#[derive(Debug)]
pub(super) struct Marker<'a> {
    pub(super) column: &'a Column,
    /// Whether only its type speaks for it.
    pub(super) is_guessed: bool,
    change: Change,
}

/// Returns the markers among these columns. If none has a usual name, each boolean and each unset time may be one.
pub(super) fn among<'a>(columns: &[&'a Column]) -> Vec<Marker<'a>> {
    let named: Vec<Marker<'a>> = columns.iter().copied().filter_map(Marker::by_name).collect();
    if !named.is_empty() {
        return named;
    }
    columns.iter().copied().filter_map(Marker::by_type).collect()
}

impl<'a> Marker<'a> {
    fn by_name(column: &'a Column) -> Option<Self> {
        let words = words(&column.name);
        let is_boolean = column.category == Category::Boolean;
        let is_named_pending = words.iter().any(|word| is_listed(UNSENT, word));
        let is_named_sent = words.iter().any(|word| means_sent(word) || is_listed(HANDLED, word));
        // An ORM supplies the first value of a flag such as `processed smallint NOT NULL`.
        let is_flag = is_boolean || (words.iter().filter(|word| *word != "is").count() == 1 && is_plain_value(column));
        let change = if is_named_pending && (is_boolean || column.is_nullable) {
            Change::Cleared
        } else if is_status_name(&words) {
            if is_boolean { change_of_boolean(column) } else { Change::Advanced }
        } else if (is_named_sent || is_mark_name(&column.name)) && (is_flag || starts_unset(column)) {
            Change::Set
        } else {
            return None;
        };
        Some(Self { column, is_guessed: false, change })
    }

    fn by_type(column: &'a Column) -> Option<Self> {
        // An ORM's soft delete is how some relays mark a row.
        if may_delay_or_cancel(&column.name) && !column.name.to_lowercase().contains("deleted") {
            return None;
        }
        let change = match column.category {
            Category::Boolean => change_of_boolean(column),
            Category::Time if starts_unset(column) => Change::Set,
            Category::Other if default_value(column).is_some_and(|value| value != "0" && means_pending(&value)) => {
                Change::Advanced
            }
            _ => return None,
        };
        Some(Self { column, is_guessed: true, change })
    }

    /// Returns whether the rows can show that a relay sets the column. The application sets `deleted_at` too. An index
    /// with a status in its key would allow only one published row, so it is more likely about the event's own status.
    pub(super) fn may_be_shown_by_rows(&self, index: &UniqueIndex) -> bool {
        let is_status_in_key = self.change == Change::Advanced && index.keys.contains(&self.column.name);
        !self.is_guessed && !is_status_in_key
    }

    /// Returns whether these values of the column are the work of a relay.
    pub(super) fn is_shown_by(&self, values: &[Option<String>]) -> bool {
        let is_boolean = self.column.category == Category::Boolean;
        let mut texts = values.iter().flatten();
        match self.change {
            Change::Cleared if is_boolean => texts.any(|value| value == "false"),
            Change::Cleared => values.contains(&None),
            Change::Set => texts.any(|value| !self.starts_as(value) && value != "0" && !value.ends_with("infinity")),
            Change::Advanced => {
                let is_of_relay =
                    |value: &String| means_sent(value) || self.starts_as(value) || means_unfinished(value);
                texts.clone().any(|value| means_sent(value)) && texts.all(is_of_relay)
            }
        }
    }

    /// Returns whether each new row has NULL. An application may write false to a boolean instead.
    pub(super) fn starts_as_null(&self) -> bool {
        let Column { category, is_nullable, default, .. } = self.column;
        self.change == Change::Set && *category != Category::Boolean && *is_nullable && default.is_none()
    }

    /// Returns whether a new row can pass the test.
    pub(super) fn may_pass_when_new(&self, test: &Test) -> bool {
        match test {
            Test::IsNull => self.change != Change::Cleared && self.column.is_nullable && self.column.default.is_none(),
            Test::IsNotNull => !self.starts_as_null(),
            Test::In(values) => values.iter().any(|value| self.may_start_as(value)),
            Test::NotIn(values) => !values.iter().any(|value| self.starts_as(value)),
        }
    }

    /// Returns whether a row is known to pass the test after the previous relay has marked it.
    pub(super) fn passes_when_published(&self, test: &Test) -> bool {
        let is_not_published = |value: &String| self.starts_as(value) || means_unfinished(value);
        match test {
            Test::IsNull => self.change == Change::Cleared,
            Test::IsNotNull => self.change != Change::Cleared,
            Test::In(values) => values.iter().any(|value| means_sent(value)),
            Test::NotIn(values) => values.iter().all(is_not_published),
        }
    }

    fn starts_as(&self, value: &str) -> bool {
        match (self.column.category, self.change) {
            (Category::Boolean, Change::Cleared) => value == "true",
            (Category::Boolean, _) => value == "false",
            _ => means_pending(value) || default_value(self.column).is_some_and(|default| default == value),
        }
    }

    fn may_start_as(&self, value: &str) -> bool {
        let is_up_to_the_application = self.column.category != Category::Boolean && self.column.default.is_none();
        self.starts_as(value) || (is_up_to_the_application && !means_sent(value) && !means_unfinished(value))
    }
}

fn change_of_boolean(column: &Column) -> Change {
    if default_value(column).is_some_and(|value| value == "true") { Change::Cleared } else { Change::Set }
}

/// Returns whether a column starts as NULL or as a constant. With `DEFAULT now()`, a time is the application's.
fn starts_unset(column: &Column) -> bool {
    if column.default.is_none() { column.is_nullable } else { default_value(column).is_some() }
}

fn is_plain_value(column: &Column) -> bool {
    column.category == Category::Other && column.default.is_none()
}

fn default_value(column: &Column) -> Option<String> {
    constant(column.default.as_deref()?)
}

fn is_status_name(words: &[String]) -> bool {
    let is_status = |word: &String| word == "status" || word == "state";
    words.iter().any(is_status) && words.iter().all(|word| is_status(word) || is_listed(STATUS_QUALIFIERS, word))
}

/// Returns whether a status says that a row is no longer new, but not published either.
fn means_unfinished(value: &str) -> bool {
    means_skipped(value) || is_listed(LATER, &words(value).concat())
}

fn is_listed(list: &str, word: &str) -> bool {
    list.split_whitespace().any(|listed| listed == word)
}

/// Splits a name such as `sent_at` or `SentAt` into its words, in lower case.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lower_case = false;
    for character in name.chars() {
        if character.is_uppercase() && follows_lower_case {
            spaced.push(' ');
        }
        follows_lower_case = character.is_lowercase();
        spaced.push(if character.is_alphanumeric() { character } else { ' ' });
    }
    spaced.split_whitespace().map(str::to_lowercase).collect()
}
