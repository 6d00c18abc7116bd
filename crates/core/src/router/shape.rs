//! Describes a record's body and headers, as `[outbox.body]` and `[outbox.headers]` define them.
//!
//! A shape has only constants and columns, so a row gives the same bytes whenever it is routed.

mod body;
mod cell;

use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

pub(super) use self::body::{Node, ShapedBody};
pub(super) use self::cell::{Form, ShapedCell};

/// The parts of a record that the configuration defines.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shape {
    /// The members of the body, in order. Without them, the body is the payload.
    pub body: Option<Vec<(String, Template)>>,
    /// Whether the payload's own members come first.
    pub merges_payload: bool,
    /// The headers that come from a column.
    pub headers: Vec<(String, Placeholder)>,
    /// The format of the times in both.
    pub time_format: Option<TimeFormat>,
}

/// A value of the body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Template {
    /// This JSON text.
    Constant(String),
    /// A row's value.
    Column(Placeholder),
    /// An object with these members.
    Object(Vec<(String, Template)>),
    /// An array.
    List(Vec<Template>),
}

/// A `{name}` with its modifiers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placeholder {
    /// The name of a column or a JSON field.
    pub name: String,
    /// `|text`: whether the value becomes a string.
    pub is_text: bool,
    /// `|optional`: whether NULL leaves the value out.
    pub is_optional: bool,
}

impl Shape {
    /// Returns the names that the body reads, once for each use.
    #[must_use]
    pub fn body_names(&self) -> Vec<&str> {
        let mut names = Vec::new();
        for (_, template) in self.body.iter().flatten() {
            template.add_names(&mut names);
        }
        names
    }

    /// Returns the names that the body and the headers read, once for each use.
    #[must_use]
    pub fn names(&self) -> Vec<&str> {
        let mut names = self.body_names();
        names.extend(self.headers.iter().map(|(_, placeholder)| placeholder.name.as_str()));
        names
    }
}

impl Template {
    fn add_names<'a>(&'a self, names: &mut Vec<&'a str>) {
        match self {
            Self::Constant(_) => {}
            Self::Column(placeholder) => names.push(&placeholder.name),
            Self::Object(members) => {
                for (_, member) in members {
                    member.add_names(names);
                }
            }
            Self::List(elements) => {
                for element in elements {
                    element.add_names(names);
                }
            }
        }
    }
}

/// Writes times as text. The caller supplies it, because this crate has no calendar library.
pub trait TimeFormatter: Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// Returns a time in UTC, or `None` if it is out of range.
    fn format(&self, unix_micros: i64) -> Option<String>;
}

/// The value of `time_format`.
#[derive(Debug, Clone)]
pub struct TimeFormat {
    pattern: String,
    formatter: Arc<dyn TimeFormatter>,
}

impl TimeFormat {
    /// Creates a format with the formatter of its pattern.
    #[must_use]
    pub fn new(pattern: String, formatter: Arc<dyn TimeFormatter>) -> Self {
        Self { pattern, formatter }
    }
}

impl PartialEq for TimeFormat {
    fn eq(&self, other: &Self) -> bool {
        self.pattern == other.pattern
    }
}

impl Eq for TimeFormat {}
