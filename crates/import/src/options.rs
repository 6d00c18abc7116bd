//! The table of Debezium's options, with their defaults, versions and support in walpost.

mod capture;
mod connect;
mod connector;
pub(crate) mod encoding;
mod producer;
mod server;

use walpost_core::util::nearest::nearest;

/// The prefix of a key that the importer writes to make walpost reject the file until the user has decided.
pub const DECIDE_PREFIX: &str = "decide.";

/// How walpost supports an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// The option has the same meaning in walpost.
    Same,
    /// walpost achieves the option's purpose in another way, which the note explains.
    Better,
    /// walpost does not need the option.
    Needless,
    /// The option is not supported, but consumers get the same outbox records without it.
    Cannot,
    /// The option is not supported, and consumers would get different records. The user must decide what to do.
    Decide,
}

impl Support {
    /// Returns the label used in the generated tables.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Same => "same",
            Self::Better => "better",
            Self::Needless => "needless",
            Self::Cannot => "cannot",
            Self::Decide => "decide",
        }
    }
}

/// One option, or a family of options that match a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    /// The option's name. `*` matches one or more characters.
    pub name: &'static str,
    /// The default value, or empty if there is none.
    pub default: &'static str,
    /// The first Debezium version with this option (`0.9` includes earlier versions). Empty for Kafka's options.
    pub since: &'static str,
    /// The last Debezium version with this option. Empty if the latest version still has it.
    pub until: &'static str,
    /// How walpost supports the option.
    pub fate: Support,
    /// A short explanation for users. It appears in `docs/debezium.md` and in imported files.
    pub note: &'static str,
}

impl Entry {
    /// Returns whether this entry matches the option `name`.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        let mut parts = self.name.split('*');
        let Some(rest) = parts.next().and_then(|first| name.strip_prefix(first)) else { return false };
        let parts: Vec<&str> = parts.collect();
        let Some((last, middle)) = parts.split_last() else { return rest.is_empty() };
        let mut rest = rest;
        for part in middle {
            // A `*` must match at least one character.
            let Some(at) = rest.char_indices().skip(1).find_map(|(at, _)| rest.get(at..)?.strip_prefix(part)) else {
                return false;
            };
            rest = at;
        }
        rest.strip_suffix(last).is_some_and(|matched| !matched.is_empty())
    }

    /// Formats the range of Debezium versions that have this option.
    #[must_use]
    pub fn versions(&self) -> String {
        match (self.since, self.until) {
            ("", _) => String::new(),
            (since, "") => format!("{since} –"),
            (since, until) if since == until => since.to_owned(),
            (since, until) => format!("{since} – {until}"),
        }
    }
}

/// Related entries, which form one section of `docs/debezium.md`.
#[derive(Debug, Clone, Copy)]
pub struct Group {
    /// The section's heading.
    pub title: &'static str,
    /// The prefix that the option names have in a connector's configuration.
    pub prefix: &'static str,
    /// The section's introduction. May be empty.
    pub about: &'static str,
    /// The options in this group.
    pub entries: &'static [Entry],
}

/// Defines entries, each as: name, default, versions, support, note.
macro_rules! entries {
    ($( $name:literal, $default:literal, $since:literal .. $until:literal, $support:ident: $note:literal; )+) => {
        &[$( $crate::options::Entry {
            name: $name,
            default: $default,
            since: $since,
            until: $until,
            fate: $crate::options::Support::$support,
            note: $note,
        }, )+]
    };
}
use entries;

/// The options of a connector, in the order of `docs/debezium.md`.
pub static CONNECTOR: &[Group] = &[
    connector::DATABASE,
    connector::SLOT,
    connector::FAILURES,
    capture::TABLES,
    capture::VALUES,
    capture::SNAPSHOTS,
    capture::SIGNALS,
    connect::FRAMEWORK,
    connect::CONVERTERS,
];

/// The options of the value converters that become a section of their own. Each group is searched separately.
pub(crate) static ENCODINGS: &[Group] = &[encoding::CONFLUENT, encoding::APICURIO, encoding::CLOUDEVENTS];

/// The options that only a Kafka Connect worker has.
pub static WORKER: &[Group] = &[connect::WORKER];

/// The properties of Kafka's Java producer.
pub static PRODUCER: &[Group] = &[producer::PRODUCER];

/// The options that only Debezium Server has.
pub static SERVER: &[Group] = &[server::SERVER];

/// The transformations that a connector's chain may contain.
pub static TRANSFORMS: &[Group] = &[connect::TRANSFORMS];

/// Returns all groups.
pub fn groups() -> impl Iterator<Item = &'static Group> {
    [CONNECTOR, ENCODINGS, WORKER, PRODUCER, SERVER, TRANSFORMS].into_iter().flatten()
}

/// Finds an option's entry in `groups`. An exact name takes precedence over a pattern, and a longer pattern over a
/// shorter one.
#[must_use]
pub fn find(groups: &[Group], name: &str) -> Option<&'static Entry> {
    let entries = groups.iter().flat_map(|group| group.entries);
    entries.filter(|entry| entry.covers(name)).max_by_key(|entry| (!entry.name.contains('*'), entry.name.len()))
}

/// Returns the option's entry if its support is [`Support::Decide`].
///
/// The importer leaves such options in the file, so the configuration loader may encounter them. No walpost key has the
/// same name.
#[must_use]
pub fn to_decide(name: &str, value: &str) -> Option<&'static Entry> {
    let is_transformation = name.starts_with("transforms.") && name.ends_with(".type");
    let entry =
        if is_transformation { find(TRANSFORMS, value) } else { find(CONNECTOR, name).or(find(PRODUCER, name)) };
    entry.filter(|entry| entry.fate == Support::Decide)
}

/// Suggests the closest known name for an unknown option.
#[must_use]
pub fn meant(groups: &[Group], name: &str) -> Option<&'static str> {
    let names = groups.iter().flat_map(|group| group.entries).map(|entry| entry.name);
    nearest(name, names.filter(|known| !known.contains('*')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn star_matches_one_or_more_characters() {
        let entry = |name| Entry { name, default: "", since: "", until: "", fate: Support::Same, note: "" };
        for (pattern, name, expected) in [
            ("a.b", "a.b", true),
            ("a.b", "a.bc", false),
            ("a.*", "a.b.c", true),
            ("a.*", "a.", false),
            ("a.*.c", "a.b.c", true),
            ("a.*.c", "a..c", false),
            ("a.*.c", "a.b.d", false),
            ("a.*.c.*", "a.b.c.d", true),
            ("a.*.c.*", "a.b.x", false),
        ] {
            assert_eq!(entry(pattern).covers(name), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn options_are_unique_and_have_notes() {
        for groups in [CONNECTOR, WORKER, PRODUCER, SERVER, TRANSFORMS] {
            let mut names: Vec<&str> = groups.iter().flat_map(|group| group.entries).map(|entry| entry.name).collect();
            let count = names.len();
            names.sort_unstable();
            names.dedup();
            assert_eq!(names.len(), count);
        }
        for entry in groups().flat_map(|group| group.entries) {
            assert!(entry.note.ends_with('.') && !entry.note.contains('\n'), "{}: {}", entry.name, entry.note);
            assert!(entry.note.split_whitespace().count() > 1 || entry.note.starts_with('`'), "{}", entry.name);
        }
    }

    #[test]
    fn prefers_exact_entry_and_suggests_name_for_typo() {
        assert_eq!(find(CONNECTOR, "database.hostname").map(|entry| entry.fate), Some(Support::Same));
        assert_eq!(find(CONNECTOR, "database.history.kafka.topic").map(|entry| entry.fate), Some(Support::Needless));
        assert_eq!(find(CONNECTOR, "slot.nam"), None);
        assert_eq!(meant(CONNECTOR, "slot.nam"), Some("slot.name"));
        assert_eq!(meant(CONNECTOR, "zzzzzzzzzzzz"), None);
    }

    #[test]
    fn to_decide_finds_only_options_that_change_records() {
        for (name, value, expected) in [
            ("converters", "isbn", true),
            ("column.mask.with.10.chars", "public.outbox.payload", true),
            ("partitioner.class", "com.acme.Mine", true),
            ("transforms.t.type", "org.apache.kafka.connect.transforms.RegexRouter", true),
            ("transforms.t.type", "com.acme.Mine", true),
            ("transforms.t.type", "io.debezium.transforms.ExtractNewRecordState", false),
            ("transforms.outbox.type", "io.debezium.transforms.outbox.EventRouter", false),
            ("value.converter", "x", false),
            ("interceptor.classes", "x", true),
            ("exactly.once.support", "required", false),
            ("frobnicate", "x", false),
        ] {
            assert_eq!(to_decide(name, value).is_some(), expected, "{name} = {value}");
        }
    }
}
