//! Calls the validation that other crates own: the connection (`walpost-postgres`), the router and connector options
//! (`walpost-core`), and the producer properties (`walpost-kafka`). Each function takes raw values and returns settings
//! or errors.

use walpost_core::codes;
use walpost_core::connect;
use walpost_core::diagnostics::failure::chain;
use walpost_core::problem::Problem;
use walpost_core::problem::Reason;
use walpost_core::router::{Connector, Mapping, Router};
use walpost_core::util::options::OptionError;
#[cfg(feature = "kafka")]
use walpost_kafka::Limits;
#[cfg(feature = "kafka")]
pub(crate) use walpost_kafka::Settings as KafkaSettings;
use walpost_postgres::ConnectionSettings;

use super::router_checks;
use walpost_import::options;

/// An uninhabited placeholder for builds without Kafka.
#[cfg(not(feature = "kafka"))]
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KafkaSettings {}

/// The result of a validation: the settings and their warnings, or all errors.
pub(super) type Validation<T> = Result<(T, Vec<Issue>), Vec<Issue>>;

/// An error or a warning about one option, or about the whole section if `key` is `None`.
pub(super) struct Issue {
    pub(super) key: Option<String>,
    pub(super) reason: Reason,
}

impl Issue {
    fn for_section(reason: impl Into<Reason>) -> Self {
        Self { key: None, reason: reason.into() }
    }

    fn for_option(key: impl Into<String>, reason: impl Into<Reason>) -> Self {
        Self { key: Some(key.into()), reason: reason.into() }
    }
}

/// Validates the URL together with libpq's environment variables.
pub(super) fn connection(
    url: &str,
    keys: impl Fn(&str) -> Option<String>,
    lookup: impl Fn(&str) -> Option<String>,
) -> Validation<ConnectionSettings> {
    match ConnectionSettings::from_url_with_overrides(url, keys, lookup) {
        Ok(connection) => Ok((connection, Vec::new())),
        Err(error) => Err(vec![Issue::for_section(chain(&error))]),
    }
}

/// Validates the connector options, individually and in combination.
pub(super) fn connector<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>, run_id: &str) -> Validation<Connector> {
    let pairs: Vec<_> = pairs.collect();
    let parsed = match connect::Options::from_pairs(pairs.iter().copied()) {
        Ok(parsed) => parsed,
        Err(errors) => {
            return Err(explain_undecided(to_issues(with_combination_errors(errors, &pairs, run_id)), &pairs));
        }
    };
    let mut connector = Connector::new(parsed.options, run_id).map_err(to_issues)?;
    if pairs.iter().any(|(name, _)| name.ends_with(".converter")) {
        connector = connector.with_explicit_converter();
    }
    let warnings = parsed.warnings.into_iter().chain(connector.warnings().map(str::to_owned));
    let warnings = warnings.map(Issue::for_section).collect();
    Ok((connector, warnings))
}

/// Validates the router options, individually and in combination with the connector options.
pub(super) fn router<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>, connector: Connector) -> Validation<Router> {
    let pairs: Vec<_> = pairs.collect();
    let parsed = Mapping::from_pairs(pairs.iter().copied()).map_err(|errors| {
        let errors = to_issues(with_topic_errors(errors, &pairs, &connector));
        explain_undecided(with_variable_hints(errors, &pairs), &[])
    })?;
    let router = Router::of_connector(parsed.options, connector)
        .map_err(|errors| with_variable_hints(to_issues(errors), &pairs))?;
    if let Some(reason) = router_checks::illegal_topic(router.mapping()) {
        return Err(vec![Issue::for_option("route.topic.replacement", reason)]);
    }
    let hints = pairs.iter().filter_map(|(name, _)| Some(Issue::for_option(*name, variable_hint(name, &pairs)?)));
    let warnings = parsed.warnings.into_iter().chain(router.warning()).map(Issue::for_section).chain(hints).collect();
    Ok((router, warnings))
}

/// Adds the `${env:NAME}` syntax to each error about a router option that contains `${NAME}`.
fn with_variable_hints(mut errors: Vec<Issue>, pairs: &[(&str, &str)]) -> Vec<Issue> {
    for Issue { key, reason } in &mut errors {
        if let Some(hint) = key.as_deref().and_then(|option| variable_hint(option, pairs)) {
            *reason = reason.clone().or_code(codes::CONFIG_INVALID_VALUE).also(hint).into();
        }
    }
    errors
}

fn variable_hint(option: &str, pairs: &[(&str, &str)]) -> Option<String> {
    let value = |option: &str| pairs.iter().find(|(name, _)| *name == option).map(|(_, value)| *value);
    router_checks::variable_hint(value(option)?, value("route.topic.regex").unwrap_or_default())
}

fn to_issues(errors: Vec<OptionError>) -> Vec<Issue> {
    errors.into_iter().map(|error| Issue::for_option(error.option, error.reason)).collect()
}

/// Adds the errors from checking the topic regex against its replacement. That check depends on no other option, so it
/// can run even though other options are invalid.
fn with_topic_errors(mut errors: Vec<OptionError>, pairs: &[(&str, &str)], connector: &Connector) -> Vec<OptionError> {
    let is_topic_option = |option: &str| option == "route.topic.regex" || option == "route.topic.replacement";
    if errors.iter().any(|error| is_topic_option(&error.option)) {
        return errors;
    }
    let topic = pairs.iter().copied().filter(|(name, _)| is_topic_option(name));
    let parsed = Mapping::from_pairs(topic).ok();
    let more = parsed.and_then(|parsed| Router::of_connector(parsed.options, connector.clone()).err());
    errors.extend(more.into_iter().flatten().filter(|error| is_topic_option(&error.option)));
    errors
}

/// Adds the errors from checking the remaining valid options in combination, so that all errors are reported at once.
fn with_combination_errors(mut errors: Vec<OptionError>, pairs: &[(&str, &str)], run_id: &str) -> Vec<OptionError> {
    let rest = pairs.iter().copied().filter(|(name, _)| errors.iter().all(|error| error.option != *name));
    let parsed = connect::Options::from_pairs(rest).ok();
    let more = parsed.and_then(|parsed| Connector::new(parsed.options, run_id).err());
    errors.extend(more.into_iter().flatten());
    errors
}

/// Returns the error for the line below a DECIDE comment of `walpost import` or `walpost config new`.
pub(in crate::config) fn undecided(option: &str) -> Problem {
    Problem::new(codes::CONFIG_IMPORT_UNDECIDED, format!("{option} needs your decision"))
        .hint("follow its DECIDE comment, then delete this line")
}

/// Replaces the "unknown option" error with a specific one for each option that is left undecided.
fn explain_undecided(mut errors: Vec<Issue>, pairs: &[(&str, &str)]) -> Vec<Issue> {
    for Issue { key, reason } in &mut errors {
        let pair = pairs.iter().find(|(name, _)| key.as_deref() == Some(name));
        if let Some(option) = key.as_deref().and_then(|key| key.strip_prefix(options::DECIDE_PREFIX)) {
            *reason = undecided(option).into();
        } else if let Some(entry) = pair.and_then(|(name, value)| options::to_decide(name, value)) {
            *reason = format!(
                "walpost does not support this Debezium option: {} Decide what consumers should receive without it, \
                 then delete this line",
                entry.note
            )
            .into();
        }
    }
    errors
}

/// Validates the producer properties. `records` and `bytes` are the in-flight limits.
#[cfg(feature = "kafka")]
pub(super) fn kafka<'a>(
    pairs: impl Iterator<Item = (&'a str, &'a str)>,
    records: usize,
    bytes: usize,
) -> Validation<KafkaSettings> {
    let pairs: Vec<_> = pairs.collect();
    let settings = KafkaSettings::from_properties(pairs.iter().copied(), Limits { records, bytes });
    let settings = settings.and_then(|kafka| kafka.check_sasl_mechanism().map(|()| kafka).map_err(|error| vec![error]));
    let settings = settings.map_err(|errors| {
        let errors = errors.into_iter().map(|error| Issue::for_option(error.name, error.reason));
        explain_undecided(errors.collect(), &pairs)
    })?;
    // An imported configuration has that property, so only `check` and the relay's log mention it.
    let warnings = settings.warnings().iter().filter(|warning| warning.code != codes::KAFKA_AUTO_CREATE_TOPICS);
    let warnings = warnings.cloned().map(Issue::for_section).collect();
    Ok((settings, warnings))
}

/// Sets whether the producer gives old records a new timestamp.
#[cfg(feature = "kafka")]
pub(super) fn with_redating(kafka: KafkaSettings, redates: bool) -> KafkaSettings {
    kafka.with_redating(redates)
}

/// Cannot be called in a build without Kafka.
#[cfg(not(feature = "kafka"))]
pub(super) fn with_redating(kafka: KafkaSettings, _: bool) -> KafkaSettings {
    kafka
}

/// Validates the rules for creating topics, and adds them to the settings. The `reserved` topics are never created.
#[cfg(feature = "kafka")]
pub(super) fn topic_creation<'a>(
    kafka: KafkaSettings,
    pairs: impl Iterator<Item = (&'a str, &'a str)>,
    reserved: Vec<String>,
) -> Validation<KafkaSettings> {
    let rules = walpost_kafka::TopicCreation::from_options(pairs, reserved);
    match rules.and_then(|rules| kafka.with_topic_creation(rules).map_err(|error| vec![error])) {
        Ok(kafka) => Ok((kafka, Vec::new())),
        Err(errors) => Err(errors.into_iter().map(|error| Issue::for_option(error.name, error.reason)).collect()),
    }
}

/// Cannot be called in a build without Kafka.
#[cfg(not(feature = "kafka"))]
#[expect(clippy::needless_pass_by_value, reason = "the signature is the same as with Kafka")]
pub(super) fn topic_creation<'a>(
    kafka: KafkaSettings,
    _: impl Iterator<Item = (&'a str, &'a str)>,
    _: Vec<String>,
) -> Validation<KafkaSettings> {
    match kafka {}
}

/// Checks that the producer properties allow Kafka transactions.
#[cfg(feature = "kafka")]
pub(super) fn transactions(kafka: &KafkaSettings, relay: &str) -> Validation<()> {
    let result = kafka.in_transactions(relay);
    result.map(|_| ((), Vec::new())).map_err(|error| vec![Issue::for_option(error.name, error.reason)])
}

/// Cannot be called in a build without Kafka.
#[cfg(not(feature = "kafka"))]
pub(super) fn transactions(kafka: &KafkaSettings, _: &str) -> Validation<()> {
    match *kafka {}
}

/// Returns the maximum `group_interval_ms` for the `kafka` store. It is half of `transaction.timeout.ms`, which leaves
/// time to commit.
#[cfg(feature = "kafka")]
pub(super) fn max_transaction_interval(store: Option<&super::Store>) -> Option<u64> {
    let Some(super::Store::Kafka(kafka)) = store else { return None };
    u64::try_from(kafka.transaction_timeout().as_millis() / 2).ok()
}

/// Returns `None`, because a build without Kafka has no transactions.
#[cfg(not(feature = "kafka"))]
pub(super) fn max_transaction_interval(_: Option<&super::Store>) -> Option<u64> {
    None
}

/// Rejects the `kafka` sink in a build without Kafka.
#[cfg(not(feature = "kafka"))]
pub(super) fn kafka<'a>(_: impl Iterator<Item = (&'a str, &'a str)>, _: usize, _: usize) -> Validation<KafkaSettings> {
    let reason = Problem::new(codes::KAFKA_NOT_BUILT_IN, "this binary was built without Kafka support")
        .hint("use a build with the `kafka` feature");
    Err(vec![Issue::for_section(reason)])
}

#[cfg(test)]
#[cfg(not(feature = "kafka"))]
mod tests {
    use crate::config::fake::Fake;

    #[test]
    fn rejects_kafka_sink_without_kafka_feature() {
        let text =
            "[source]\nurl = \"postgres://u@h/d\"\n[[outbox]]\ntable = \"public.outbox\"\n[sink]\ntype = \"kafka\"\n";
        let errors = crate::config::parse(text, false, &Fake::default()).unwrap_err();
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert!(errors[0].reason.contains("built without Kafka"), "{errors:?}");
    }
}
