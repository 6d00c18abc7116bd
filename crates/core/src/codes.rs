//! The table of all error and log codes. It yields the constants, `docs/codes.md` and the advice on the status page.
//!
//! A printed problem starts with its code in brackets. The wording after the code may change in any release; the code
//! may not.

use std::fmt;

use crate::severity::Severity;

/// Defines a section of the table, and a constant for each of its codes.
macro_rules! section {
    (
        $section:ident: $title:literal, $introduction:literal;
        $( $constant:ident = $name:literal $(($nature:ident))?: $meaning:literal $(, $advice:expr)?; )+
    ) => {
        $(
            #[doc = concat!("`", $name, "`")]
            pub const $constant: super::Code = super::Code($name);
        )+

        pub(super) const $section: super::Section = super::Section {
            title: $title,
            introduction: $introduction,
            entries: &[$( super::Entry {
                code: $constant,
                nature: optional!($(super::Nature::$nature)?),
                meaning: $meaning,
                advice: optional!($($advice)?),
            } ),+],
        };
    };
}

macro_rules! optional {
    () => {
        None
    };
    ($value:expr) => {
        Some($value)
    };
}

mod destinations;
mod dlq;
mod general;
mod import;
mod inbox;
mod kafka;
mod normal;
mod operations;
mod outbox;
mod poll;
mod postgres;
mod relay;
mod rows;
mod slot;

pub use destinations::*;
pub use dlq::*;
pub use general::*;
pub use import::*;
pub use inbox::*;
pub use kafka::*;
pub use normal::*;
pub use operations::*;
pub use outbox::*;
pub use poll::*;
pub use postgres::*;
pub use relay::*;
pub use rows::*;
pub use slot::*;

/// The sections, in the order of the manual.
pub const SECTIONS: &[Section] = &[
    general::GENERAL_SECTION,
    general::CONFIGURATION_SECTION,
    relay::RELAY_STATE_SECTION,
    postgres::POSTGRESQL_CONNECTION_SECTION,
    postgres::POSTGRESQL_LOGIN_AND_TLS_SECTION,
    postgres::SERVER_SETTINGS_AND_PRIVILEGES_SECTION,
    slot::SLOT_SECTION,
    slot::CHECKPOINT_SECTION,
    outbox::PUBLICATION_AND_OUTBOX_TABLES_SECTION,
    rows::ROWS_AND_RECORDS_SECTION,
    rows::CONTRACTS_AND_REDACTION_SECTION,
    kafka::KAFKA_SECTION,
    kafka::TOPICS_SECTION,
    destinations::OTHER_DESTINATIONS_SECTION,
    dlq::DEAD_LETTERS_SECTION,
    operations::REPAIR_SECTION,
    operations::BACKFILL_PRUNING_AND_COMPARISON_SECTION,
    operations::TAIL_REPLAY_AND_HISTORY_SECTION,
    poll::POLL_MODE_SECTION,
    inbox::INBOX_SECTION,
    import::IMPORT_SECTION,
    normal::NORMAL_OPERATION_SECTION,
];

/// The stable name of an error, a warning or a log event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Code(&'static str);

impl Code {
    /// Returns the name, without brackets.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.0
    }

    /// Returns its row of the table.
    #[must_use]
    pub fn entry(self) -> &'static Entry {
        find(self.0).unwrap_or_else(|| unreachable!("only the table creates codes"))
    }

    /// Returns the number of its row. The table starts with the codes that concern the whole relay.
    pub(crate) fn position(self) -> usize {
        entries().take_while(|entry| entry.code != self).count()
    }

    /// Returns whether the relay shows it as a finding for as long as its cause lasts.
    #[must_use]
    pub fn is_lasting(self) -> bool {
        self.entry().nature == Some(Nature::Lasting)
    }
}

/// Writes the name in brackets, as it starts a message.
impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}]", self.0)
    }
}

/// The codes on one subject.
#[derive(Debug)]
pub struct Section {
    /// The heading.
    pub title: &'static str,
    /// The usual next step, in Markdown. It may be empty.
    pub introduction: &'static str,
    /// The codes.
    pub entries: &'static [Entry],
}

/// One row of the table.
#[derive(Debug)]
pub struct Entry {
    /// The code.
    pub code: Code,
    /// How it behaves in a running relay. `None` unless the relay logs it as a warning or an error, and goes on.
    pub nature: Option<Nature>,
    /// What it means, in Markdown.
    pub meaning: &'static str,
    /// What the status page shows for it.
    pub advice: Option<Advice>,
}

/// What a warning or an error of the running relay is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Nature {
    /// An event, such as one failed attempt. If its cause lasts, another code reports that.
    Passing,
    /// A condition. The relay shows it among its findings until it ends.
    Lasting,
}

/// The short form of an entry in `docs/runbook.md`.
#[derive(Debug, Clone, Copy)]
pub struct Advice {
    /// Whether the code appears inside another message, whose advice it then replaces.
    pub is_cause: bool,
    /// How urgent it is.
    pub severity: Severity,
    /// The state in a few words.
    pub title: &'static str,
    /// The anchor of the runbook entry.
    pub anchor: &'static str,
    /// What to do.
    pub next_step: &'static str,
}

impl Advice {
    /// Creates the advice for a reason why the relay is not ready, or for a warning.
    #[must_use]
    pub const fn reason(
        severity: Severity,
        title: &'static str,
        anchor: &'static str,
        next_step: &'static str,
    ) -> Self {
        Self { is_cause: false, severity, title, anchor, next_step }
    }

    const fn cause(severity: Severity, title: &'static str, anchor: &'static str, next_step: &'static str) -> Self {
        Self { is_cause: true, severity, title, anchor, next_step }
    }
}

/// Returns all rows of the table.
pub fn entries() -> impl Iterator<Item = &'static Entry> {
    SECTIONS.iter().flat_map(|section| section.entries)
}

/// Returns the row of the code with this name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Entry> {
    entries().find(|entry| entry.code.0 == name)
}
