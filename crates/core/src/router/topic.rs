//! Maps the value of the route column to a topic name, and caches the results.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::mapping::{DEFAULT_REGEX, Mapping};
use super::template::Part;
use crate::codes;
use crate::connect::java_regex::{Pattern, RegexError, Replacement, StepLimit};
use crate::diagnostics::row_error::RowError;
use crate::problem::Problem;
use crate::util::options::OptionError;
use crate::util::quotable::is_quotable;
use crate::util::topic_name;

/// The reference to the table's schema in `route.topic.replacement`.
const SCHEMA: &str = "${schema}";

/// Returns whether the topic depends on the table's schema. A regex group of the same name takes precedence.
#[must_use]
pub fn uses_schema(mapping: &Mapping) -> bool {
    match &mapping.shape.topic {
        Some(template) => template.parts.contains(&Part::Schema),
        None => mapping.topic_replacement.contains(SCHEMA) && !mapping.route_regex.contains("(?<schema>"),
    }
}

/// `[outbox.topics]` and `{route|lower}`. With either, several routes can share a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RouteMapping {
    /// The topic of each listed route.
    pub topics: BTreeMap<String, String>,
    /// Whether a route that is not listed has no topic.
    pub rejects_unlisted: bool,
    /// Whether a route that is not listed goes into its topic in lower case.
    pub lowers_case: bool,
}

impl RouteMapping {
    /// Returns whether it leaves every route as it is.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A compiled `RegexRouter`, which renames a routed topic.
#[derive(Debug)]
pub(super) struct Rename {
    pattern: Pattern,
    replacement: Replacement,
}

impl Rename {
    pub(super) fn new(regex: &str, replacement: &str) -> Result<Self, OptionError> {
        let error = |option, text, refusal| OptionError::new(option, invalid_option_message(text, &refusal));
        let pattern = Pattern::new(regex).map_err(|refusal| error("regex", regex, refusal))?;
        let replacement =
            Replacement::new(replacement, &pattern).map_err(|refusal| error("replacement", replacement, refusal))?;
        Ok(Self { pattern, replacement })
    }

    fn apply(&self, topic: String) -> Result<String, Problem> {
        let failed = |limit: StepLimit| {
            Problem::new(codes::ROUTE_REGEX_FAILED, "has a topic that regex_router cannot match").cause(limit)
        };
        if !self.pattern.matches(&topic).map_err(failed)? {
            return Ok(topic);
        }
        let renamed = self.pattern.find(&topic).map_err(failed)?.map(|found| self.replacement.replace(&topic, &found));
        Ok(renamed.unwrap_or(topic))
    }
}

/// The compiled `route.topic.regex` and `route.topic.replacement`.
#[derive(Debug)]
pub(super) struct Routes {
    rename: Option<Arc<Rename>>,
    listed: RouteMapping,
    pattern: Pattern,
    /// If the replacement is invalid, values that match the pattern fail with this message. Other values still route.
    replacement: Result<Replacement, String>,
    /// The default pattern needs no regex engine: it matches and captures any value that has no line terminator.
    is_default: bool,
    /// The fixed topic, if the pattern is the default and the replacement refers to no capture group. A value that
    /// contains a line terminator does not match the pattern, so it does not go to this topic.
    only: Option<Arc<str>>,
    /// Whether the topic joins columns, so that a route alone does not determine it.
    is_joined: bool,
}

impl Routes {
    /// Compiles the routes. A sample name stands in for the schema, so they are valid for routing only if the topic
    /// does not [use the schema](uses_schema).
    pub(super) fn new(mapping: &Mapping) -> Result<Self, OptionError> {
        let rename = mapping.regex_router.as_ref().map(|(regex, replacement)| Rename::new(regex, replacement));
        Self::compile(mapping, rename.transpose()?.map(Arc::new), "schema")
    }

    /// Returns the routes for the tables of one schema.
    pub(super) fn for_schema(&self, mapping: &Mapping, schema: &str) -> Result<Self, OptionError> {
        Self::compile(mapping, self.rename.clone(), schema)
    }

    fn compile(mapping: &Mapping, rename: Option<Arc<Rename>>, schema: &str) -> Result<Self, OptionError> {
        let literal = schema.replace('\\', r"\\").replace('$', r"\$");
        let text = &mapping.topic_replacement;
        let text = if uses_schema(mapping) { text.replace(SCHEMA, &literal) } else { text.clone() };
        let pattern = Pattern::new(&mapping.route_regex).map_err(|refusal| OptionError {
            option: "route.topic.regex".into(),
            reason: invalid_option_message(&mapping.route_regex, &refusal).into(),
        })?;
        let replacement = Replacement::new(&text, &pattern)
            .map_err(|refusal| invalid_option_message(&mapping.topic_replacement, &refusal));
        if let Err(reason) = &replacement
            && matches_everything(&pattern)
        {
            return Err(OptionError::new("route.topic.replacement", reason.clone()));
        }
        let is_default = mapping.route_regex == DEFAULT_REGEX;
        let is_joined = mapping.shape.topic.is_some();
        let fixed = match &replacement {
            Ok(replacement) if is_default && !is_joined && mapping.route_mapping.topics.is_empty() => {
                replacement.fixed()
            }
            _ => None,
        };
        let fixed = fixed.and_then(|topic| renamed(rename.as_deref(), topic.to_owned()).ok());
        let only = match fixed.as_deref().map(|topic| (topic, topic_name::broken_rule(topic))) {
            Some((topic, None)) => Some(Arc::from(topic)),
            Some((topic, Some(rule))) => {
                let reason = format!("every row routes to the invalid topic \"{topic}\": {rule}");
                return Err(OptionError::new("route.topic.replacement", reason));
            }
            None => None,
        };
        Ok(Self { rename, listed: mapping.route_mapping.clone(), pattern, replacement, is_default, only, is_joined })
    }

    /// Returns the topic if the options send every value to the same one.
    pub(super) fn only_topic(&self) -> Option<&Arc<str>> {
        self.only.as_ref()
    }

    /// Returns whether each value is certain to have a topic of its own.
    pub(super) fn has_distinct_topics(&self) -> bool {
        self.is_default && !self.is_joined && self.rename.is_none() && self.only.is_none() && self.listed.is_empty()
    }

    /// Returns a warning if the replacement is invalid. `new` allows that when the pattern matches only some values.
    pub(super) fn warning(&self) -> Option<String> {
        let reason = self.replacement.as_ref().err()?;
        Some(format!(
            "route.topic.replacement is invalid, so a row that matches route.topic.regex will have no topic and will \
             stop the relay: {reason}"
        ))
    }

    fn mapped_name(&self, route: &str) -> Result<String, Problem> {
        match self.listed.topics.get(route) {
            Some(topic) => Ok(topic.clone()),
            None if self.listed.rejects_unlisted => {
                let value = if is_quotable(route) { format!("the value {route:?}") } else { "a value".to_owned() };
                Err(Problem::new(codes::ROUTE_UNLISTED, format!("has {value}, which [outbox.topics] does not list"))
                    .hint("add it there"))
            }
            None if self.listed.lowers_case => self.name(&route.to_ascii_lowercase()),
            None => self.name(route),
        }
    }

    /// Computes the topic name as Kafka's `RegexRouter` does. If the whole value matches, the *first* match in it is
    /// replaced, and that match may be shorter than the value. A value that does not match is used unchanged.
    fn name(&self, value: &str) -> Result<String, Problem> {
        let unmatched = |limit: StepLimit| {
            Problem::new(codes::ROUTE_REGEX_FAILED, "cannot be matched against route.topic.regex").cause(limit)
        };
        let replacement = || {
            let replacement = self.replacement.as_ref();
            replacement.map_err(|reason| {
                Problem::new(
                    codes::ROUTE_REGEX_FAILED,
                    "matches route.topic.regex, but route.topic.replacement is invalid",
                )
                .cause(reason)
            })
        };
        if self.is_default {
            return match has_line_terminator(value) {
                true => Ok(value.to_owned()),
                false => replacement().map(|replacement| replacement.expand(|_| Some(value))),
            };
        }
        if !self.pattern.matches(value).map_err(unmatched)? {
            return Ok(value.to_owned());
        }
        match self.pattern.find(value).map_err(unmatched)? {
            Some(found) => replacement().map(|replacement| replacement.replace(value, &found)),
            None => Ok(value.to_owned()),
        }
    }

    /// Returns the topic for a value, from the cache if possible.
    ///
    /// # Errors
    /// Returns why the value has no valid topic, in a statement without a subject. `Column::subject_of` adds
    /// the column's name.
    pub(super) fn topic(&self, value: &[u8], cache: &mut TopicCache) -> Result<Arc<str>, Problem> {
        if let Some(only) = &self.only
            && value.is_ascii()
            && !value.iter().any(|byte| matches!(byte, b'\n' | b'\r'))
        {
            return Ok(Arc::clone(only));
        }
        if let Some(topic) = cache.topics.get(value) {
            return Ok(Arc::clone(topic));
        }
        self.checked(value, self.mapped_name(as_text(value)?)?, cache)
    }

    /// Returns the topic of a row whose topic joins columns. `render` joins them, unless the route is listed.
    pub(super) fn joined_topic(
        &self,
        route: Option<&[u8]>,
        render: impl FnOnce() -> Result<Vec<u8>, RowError>,
        cache: &mut TopicCache,
    ) -> Result<Arc<str>, RowError> {
        let name: Cow<'_, [u8]> = match self.listed_topic(route) {
            Some(topic) => topic.as_bytes().into(),
            None => render()?.into(),
        };
        if let Some(topic) = cache.topics.get(&*name) {
            return Ok(Arc::clone(topic));
        }
        let topic = as_text(&name).and_then(|text| self.checked(&name, text.to_owned(), cache));
        topic.map_err(|problem| RowError::new(Problem { what: format!("outbox.topic {}", problem.what), ..problem }))
    }

    /// Returns the topic that `[outbox.topics]` lists for a route.
    pub(super) fn listed_topic(&self, route: Option<&[u8]>) -> Option<&str> {
        self.listed.topics.get(std::str::from_utf8(route?).ok()?).map(String::as_str)
    }

    /// Renames and validates the name that `value` has given, and caches the result.
    fn checked(&self, value: &[u8], name: String, cache: &mut TopicCache) -> Result<Arc<str>, Problem> {
        let topic = renamed(self.rename.as_deref(), name)?;
        match topic_name::broken_rule(&topic) {
            None => Ok(cache.insert(value, topic)),
            Some(rule) => {
                let what = format!("routes the row to {}", invalid_topic(&topic));
                let problem = Problem::new(codes::TOPIC_NAME_INVALID, what).cause(rule);
                Err(match topic.rsplit_once("/topics/").filter(|_| is_quotable(&topic)) {
                    Some((project, _)) if project.starts_with("projects/") => problem.hint(format!(
                        "for Pub/Sub's full names, set regex_router = {{ regex = \"{project}/topics/(.+)\", \
                         replacement = \"$1\" }}"
                    )),
                    _ => problem,
                })
            }
        }
    }
}

fn as_text(value: &[u8]) -> Result<&str, Problem> {
    std::str::from_utf8(value)
        .map_err(|_| Problem::new(codes::TOPIC_NAME_INVALID, "is not valid UTF-8, so the row has no topic"))
}

fn renamed(rename: Option<&Rename>, topic: String) -> Result<String, Problem> {
    match rename {
        Some(rename) => rename.apply(topic),
        None => Ok(topic),
    }
}

fn invalid_option_message(text: &str, refusal: &RegexError) -> String {
    format!("cannot use \"{text}\": {refusal}")
}

/// Guesses whether the pattern matches every value, in which case an invalid replacement would fail every row.
fn matches_everything(pattern: &Pattern) -> bool {
    ["a", "Order", "order.v1-x_Y"].iter().all(|value| pattern.matches(value).unwrap_or(false))
}

fn has_line_terminator(value: &str) -> bool {
    value.contains(['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'])
}

/// Describes an invalid topic for an error message.
fn invalid_topic(topic: &str) -> String {
    if is_quotable(topic) {
        format!("the invalid topic \"{}\"", topic.escape_debug())
    } else {
        "an invalid topic, which is not shown because it may hold event data".to_owned()
    }
}

/// Topics by route value.
///
/// The cache is cleared when it is full, and values far longer than a topic name are not stored. A B-tree cannot be
/// attacked with hash collisions, and needs few comparisons for the few topics that most tables have.
#[derive(Debug, Default)]
pub(super) struct TopicCache {
    topics: BTreeMap<Box<[u8]>, Arc<str>>,
}

impl TopicCache {
    const MAX_TOPICS: usize = 10_000;
    const MAX_VALUE_LENGTH: usize = 4 * topic_name::MAX_LENGTH;

    fn insert(&mut self, value: &[u8], topic: String) -> Arc<str> {
        let topic: Arc<str> = topic.into();
        if value.len() <= Self::MAX_VALUE_LENGTH {
            if self.topics.len() >= Self::MAX_TOPICS {
                self.topics.clear();
            }
            self.topics.insert(value.into(), Arc::clone(&topic));
        }
        topic
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{Routes, TopicCache};
    use crate::router::Mapping;

    fn routes(regex: &str, replacement: &str) -> Routes {
        let mapping =
            Mapping { route_regex: regex.to_owned(), topic_replacement: replacement.to_owned(), ..Mapping::default() };
        Routes::new(&mapping).unwrap()
    }

    #[test]
    fn cache_is_bounded_and_returns_computed_topics() {
        let routes = routes(super::DEFAULT_REGEX, "t.${routedByValue}");
        let mut cache = TopicCache::default();
        for round in 0..2 {
            for number in 0..TopicCache::MAX_TOPICS + 100 {
                let value = format!("v{number}");
                let topic = routes.topic(value.as_bytes(), &mut cache).unwrap();
                assert_eq!(&*topic, format!("t.v{number}"), "{round}");
                assert!(cache.topics.len() <= TopicCache::MAX_TOPICS);
            }
        }
    }

    #[test]
    fn rows_with_same_route_share_one_topic_allocation() {
        let routes = routes(super::DEFAULT_REGEX, "t.${routedByValue}");
        let mut cache = TopicCache::default();
        let mut topic = |value: &str| routes.topic(value.as_bytes(), &mut cache).unwrap();
        let (first, other, again) = (topic("a"), topic("b"), topic("a"));
        assert!(Arc::ptr_eq(&first, &again));
        assert!(!Arc::ptr_eq(&first, &other));
    }

    #[test]
    fn invalid_replacement_fails_only_matching_rows() {
        let routes = routes("Foo(.*)", "t.${routedByValue}");
        let topic = |value: &[u8]| routes.topic(value, &mut TopicCache::default());
        assert_eq!(topic(b"Order").as_deref(), Ok("Order"));
        let error = topic(b"Foobar").unwrap_err().to_string();
        assert!(error.contains("route.topic.replacement") && error.contains("routedByValue"), "{error}");
        assert!(routes.warning().is_some_and(|warning| warning.contains("routedByValue")));
        for regex in [super::DEFAULT_REGEX, "(.*)", "(?<name>.+)", "(?s).*"] {
            let mapping = Mapping {
                route_regex: regex.to_owned(),
                topic_replacement: "t.${nobody}".to_owned(),
                ..Mapping::default()
            };
            assert!(Routes::new(&mapping).is_err(), "{regex} matches every value");
        }
    }

    #[test]
    fn long_values_are_not_cached() {
        let routes = routes("(?s).*", "all.events");
        let mut cache = TopicCache::default();
        let long = vec![b'x'; TopicCache::MAX_VALUE_LENGTH + 1];
        assert_eq!(&*routes.topic(&long, &mut cache).unwrap(), "all.events");
        assert!(cache.topics.is_empty());
    }

    #[test]
    fn exceeding_regex_step_limit_fails_the_row() {
        let routes = routes(r"(?:(a|aa)+(?!b))+\1$", "x");
        let value = "a".repeat(200);
        let error = routes.topic(format!("{value}c").as_bytes(), &mut TopicCache::default()).unwrap_err().to_string();
        assert!(error.contains("route.topic.regex") && error.contains("steps"), "{error}");
    }
}
