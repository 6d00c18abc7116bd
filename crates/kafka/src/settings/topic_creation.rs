//! The rules for creating event topics, from Kafka Connect's `topic.creation.*` options (KIP-158).

use std::collections::BTreeMap;

use fancy_regex::Regex;

use super::SettingError;

const DEFAULT_GROUP: &str = "default";

/// The rules for creating topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicCreation {
    /// In order of precedence. The default group is last.
    groups: Vec<Group>,
    reserved: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Group {
    /// Regexes for the whole topic name.
    include: Option<String>,
    exclude: Option<String>,
    pub(crate) partitions: i32,
    pub(crate) replication_factor: i32,
    pub(crate) config: Vec<(String, String)>,
}

impl TopicCreation {
    /// Parses Connect's options without their `topic.creation.` prefix. The `reserved` topics are never created,
    /// because they need settings of their own.
    ///
    /// # Errors
    /// Returns one error for each invalid option.
    pub fn from_options<'a>(
        options: impl IntoIterator<Item = (&'a str, &'a str)>,
        reserved: Vec<String>,
    ) -> Result<Self, Vec<SettingError>> {
        let mut parser = Parser { options: options.into_iter().collect(), errors: Vec::new() };
        let names = parser.options.remove("groups").unwrap_or_default().split(',').map(str::trim);
        let default = parser.group(DEFAULT_GROUP, None);
        let names = names.filter(|name| !name.is_empty() && *name != DEFAULT_GROUP);
        let mut groups: Vec<Group> = names.map(|name| parser.group(name, Some(&default))).collect();
        groups.push(default);
        for name in std::mem::take(&mut parser.options).into_keys() {
            parser.error(name, "the option belongs to no group; start it with \"default.\" or a name from \"groups\"");
        }
        if parser.errors.is_empty() { Ok(Self { groups, reserved }) } else { Err(parser.errors) }
    }

    /// Returns the highest replication factor that a group names.
    pub(crate) fn most_replicas(&self) -> Option<usize> {
        self.groups.iter().filter_map(|group| usize::try_from(group.replication_factor).ok()).max()
    }

    pub(crate) fn group_of(&self, topic: &str) -> Option<&Group> {
        let matches = |regex: &Option<String>| {
            let regex = regex.as_deref().and_then(|regex| Regex::new(regex).ok());
            regex.is_some_and(|regex| regex.is_match(topic).unwrap_or(false))
        };
        let group = self.groups.iter().find(|group| matches(&group.include) && !matches(&group.exclude));
        group.or(self.groups.last()).filter(|_| self.reserved.iter().all(|reserved| reserved != topic))
    }
}

struct Parser<'a> {
    /// The options that no group has taken yet.
    options: BTreeMap<&'a str, &'a str>,
    errors: Vec<SettingError>,
}

impl Parser<'_> {
    /// Takes a group's options. It inherits only the two counts from the default group, as in Connect.
    fn group(&mut self, name: &str, default: Option<&Group>) -> Group {
        let prefix = format!("{name}.");
        let partitions = self.count(&format!("{prefix}partitions"));
        let replication_factor = self.count(&format!("{prefix}replication.factor"));
        let (include, exclude) = (self.regex(&format!("{prefix}include")), self.regex(&format!("{prefix}exclude")));
        let config = self.options.extract_if(.., |option, _| option.starts_with(&prefix));
        Group {
            include: include.filter(|_| default.is_some()),
            exclude,
            partitions: partitions.or(default.map(|default| default.partitions)).unwrap_or(-1),
            replication_factor: replication_factor.or(default.map(|default| default.replication_factor)).unwrap_or(-1),
            config: config.map(|(option, value)| (option[prefix.len()..].to_owned(), value.to_owned())).collect(),
        }
    }

    fn count(&mut self, option: &str) -> Option<i32> {
        let count = self.options.remove(option)?.trim().parse().ok().filter(|count| *count == -1 || *count > 0);
        if count.is_none() {
            self.error(option, "expected a positive number, or -1 for the brokers' default");
        }
        count
    }

    fn regex(&mut self, option: &str) -> Option<String> {
        let list: Vec<&str> = self.options.remove(option)?.split(',').map(str::trim).collect();
        let regex = format!("^(?:{})$", list.join("|"));
        if Regex::new(&regex).is_err() {
            self.error(option, "expected regular expressions, separated by commas");
        }
        Some(regex)
    }

    fn error(&mut self, option: &str, reason: &str) {
        self.errors.push(SettingError { name: option.to_owned(), reason: reason.into() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(options: &[(&str, &str)]) -> Result<TopicCreation, Vec<SettingError>> {
        TopicCreation::from_options(options.iter().copied(), vec!["walpost.checkpoint".to_owned()])
    }

    #[test]
    fn first_matching_group_wins_and_inherits_only_the_counts() {
        let rules = parse(&[
            ("groups", "compacted, wide"),
            ("default.partitions", "3"),
            ("default.replication.factor", "2"),
            ("default.retention.ms", "1000"),
            ("compacted.include", r"state\..*, other"),
            ("compacted.exclude", r"state\.raw"),
            ("compacted.cleanup.policy", "compact"),
            ("wide.include", r"state\..*"),
            ("wide.partitions", "12"),
        ]);
        let rules = rules.unwrap();
        let summary = |topic| {
            let group = rules.group_of(topic)?;
            Some((group.partitions, group.replication_factor, group.config.first().map(|(name, _)| name.as_str())))
        };
        assert_eq!(summary("state.a"), Some((3, 2, Some("cleanup.policy"))));
        assert_eq!(summary("state.raw"), Some((12, 2, None)));
        assert_eq!(summary("another"), Some((3, 2, Some("retention.ms"))));
        assert_eq!(summary("walpost.checkpoint"), None);
    }

    #[test]
    fn reports_every_invalid_option() {
        let errors = parse(&[("groups", "g"), ("default.partitions", "0"), ("g.include", "("), ("h.partitions", "1")]);
        let names: Vec<String> = errors.unwrap_err().into_iter().map(|error| error.name).collect();
        assert_eq!(names, ["default.partitions", "g.include", "h.partitions"]);
    }
}
