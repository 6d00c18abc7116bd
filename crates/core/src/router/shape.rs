//! Describes the parts of a record that the configuration builds from [templates](super::template).
//!
//! A shape has only constants and columns, so a row gives the same bytes whenever it is routed. The one exception is a
//! header with the row's position.

mod body;
mod cell;
mod joined;

use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

pub(super) use self::body::{Node, ShapedBody};
pub(super) use self::cell::{Form, ShapedCell};
pub(super) use self::joined::{Joined, JoinedPart};
use super::template::Template;

/// The parts of a record that the configuration defines.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Shape {
    /// The members of the body, in order. Without them, the body is the payload.
    pub body: Option<Vec<(String, Member)>>,
    /// Whether the payload's own members come first.
    pub merges_payload: bool,
    /// The headers that have a placeholder.
    pub headers: Vec<(String, Template)>,
    /// The key, if it has more than the key column. Order still rests on that column.
    pub key: Option<Template>,
    /// The topic of the routes that `[outbox.topics]` does not list, if it has another column than the route.
    pub topic: Option<Template>,
    /// The format of the times in all of them.
    pub time_format: Option<TimeFormat>,
}

/// A value of the body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Member {
    /// This JSON text.
    Constant(String),
    /// A string. A placeholder that stands alone keeps its JSON type.
    Template(Template),
    /// An object with these members.
    Object(Vec<(String, Member)>),
    /// An array.
    List(Vec<Member>),
}

impl Shape {
    /// Returns the names that the body reads, once for each use.
    #[must_use]
    pub fn body_names(&self) -> Vec<&str> {
        let mut names = Vec::new();
        for (_, member) in self.body.iter().flatten() {
            member.add_names(&mut names);
        }
        names
    }

    /// Returns the names of the headers that a row has only if it comes from the WAL.
    pub fn position_headers(&self) -> impl Iterator<Item = &str> {
        self.headers.iter().filter(|(_, template)| template.has_position()).map(|(name, _)| name.as_str())
    }

    /// Returns the names that all its templates read, once for each use.
    #[must_use]
    pub fn names(&self) -> Vec<&str> {
        let mut names = self.body_names();
        let headers = self.headers.iter().map(|(_, template)| template);
        names.extend(headers.chain(&self.key).chain(&self.topic).flat_map(Template::names));
        names
    }
}

impl Member {
    fn add_names<'a>(&'a self, names: &mut Vec<&'a str>) {
        match self {
            Self::Constant(_) => {}
            Self::Template(template) => names.extend(template.names()),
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
