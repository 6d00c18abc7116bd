//! The validated `[retention]` and `[reconcile]` sections.

use std::path::PathBuf;
use std::time::Duration;

use walpost_events::Key;

use super::Settings;

/// When and how published rows are removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Retention {
    /// The age at which rows expire, or `None` if the relay does not prune. With zero, every row has expired.
    pub(crate) older_than: Option<Duration>,
    pub(crate) archive: Option<PathBuf>,
    pub(crate) archive_key: Option<Key>,
    pub(crate) interval: Duration,
    pub(crate) batch_rows: u64,
    pub(crate) pause: Duration,
}

impl Retention {
    /// Parses a duration with a unit, or `published`.
    pub(crate) fn parse_age(text: &str) -> Result<Duration, &'static str> {
        const LONGEST: Duration = Duration::from_hours(25 * 366 * 24);
        if text.trim().eq_ignore_ascii_case("published") {
            return Ok(Duration::ZERO);
        }
        let age = crate::config::spelling::duration_millis(text).map(Duration::from_millis);
        age.filter(|age| *age <= LONGEST)
            .ok_or("expected an age of up to 25 years, such as 7d or 12h, or \"published\"")
    }
}

/// When and how the relay compares its tables with the topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reconcile {
    /// `None` if it does not.
    pub(crate) interval: Option<Duration>,
    pub(crate) window: Duration,
    pub(crate) margin: Duration,
    /// The names of the results that are no differences.
    pub(crate) ignored: Vec<String>,
}

impl Settings {
    pub(crate) fn reconcile(&self) -> &Reconcile {
        &self.reconcile
    }

    /// Returns the key that encrypts archives.
    pub(crate) fn archive_key(&self) -> Option<&Key> {
        self.retention.archive_key.as_ref()
    }
}
