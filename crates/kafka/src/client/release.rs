//! The findings that depend on the brokers' release.
//!
//! Kafka does not report its version to a client. Each release describes a topic with its own set of settings, though,
//! and reading those needs no ACL on the cluster.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;

use super::topic_configs::{self, alter_command, value_of};
use crate::settings::Settings;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Looks up a topic's setting by name.
type Setting<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Kafka 4.0 removed this setting (KIP-724).
fn is_before_4_0(setting: Setting<'_>) -> bool {
    setting("message.format.version").is_some()
}

/// Kafka 3.6 added `message.timestamp.before.max.ms` (KIP-937). Compatible brokers of other makers may lack it too, but
/// they have no replication throttle.
fn is_before_3_6(setting: Setting<'_>) -> bool {
    let is_apache_kafka = setting("leader.replication.throttled.replicas").is_some();
    is_apache_kafka && is_before_4_0(setting) && setting("message.timestamp.before.max.ms").is_none()
}

/// Returns the topic's `min.insync.replicas`.
pub(crate) fn min_in_sync(setting: Setting<'_>) -> Option<usize> {
    setting("min.insync.replicas")?.parse().ok()
}

/// Reports a topic that can never have as many in-sync replicas as it requires.
///
/// From 3.7 on, Kafka requires at most the replicas that exist (KAFKA-15583). The settings do not distinguish 3.6 from
/// 3.7, so the finding is an error only for older releases.
pub(crate) fn too_few_replicas(
    settings: &Settings,
    topic: &str,
    replicas: usize,
    setting: Setting<'_>,
) -> Option<Finding> {
    let required = min_in_sync(setting).filter(|required| *required > replicas && replicas > 0)?;
    let facts = format!("min.insync.replicas is {required}, but the replication factor is {replicas}");
    let lower = alter_command(settings, topic, &format!("min.insync.replicas={replicas}"));
    let hint = Hint::new("add replicas with kafka-reassign-partitions.sh, or run: ").shell(lower);
    let code = codes::TOPIC_TOO_FEW_REPLICAS;
    Some(if is_before_3_6(setting) {
        Finding::error(code, Subject::topic(topic), format!("{facts}, so the topic takes no record"), hint)
    } else {
        let message = format!(
            "{facts}. Kafka 3.7 and later then wait only for the existing replicas, and older brokers take no record"
        );
        Finding::warning(code, Subject::topic(topic), message, hint)
    })
}

/// Reports brokers that are too old for exactly-once delivery. One of the topics must exist.
pub async fn too_old_for_transactions(settings: &Settings, topics: &[String]) -> Option<Finding> {
    let described = topic_configs::describe(settings, topics, TIMEOUT).await?;
    let is_too_old = described.iter().any(|config| is_before_3_6(&|name| value_of(config, name)));
    let message = "the cluster is older than Kafka 3.6, and can accept a batch although the previous one is missing";
    let hint = "upgrade the brokers, or use at-least-once delivery";
    is_too_old.then(|| Finding::error(codes::KAFKA_TOO_OLD, "brokers", message, hint))
}

#[cfg(test)]
mod tests {
    use walpost_core::severity::Severity;

    use super::*;
    use crate::settings::Limits;

    const KAFKA_3_5: &[&str] = &["leader.replication.throttled.replicas", "message.format.version"];
    const KAFKA_3_6: &[&str] =
        &["leader.replication.throttled.replicas", "message.format.version", "message.timestamp.before.max.ms"];
    const KAFKA_4_0: &[&str] = &["leader.replication.throttled.replicas", "message.timestamp.before.max.ms"];

    fn described(names: &'static [&str]) -> impl Fn(&str) -> Option<String> {
        move |name| (names.contains(&name) || name == "min.insync.replicas").then(|| "2".to_owned())
    }

    #[test]
    fn only_an_old_apache_kafka_is_too_old_for_transactions() {
        assert!(is_before_3_6(&described(KAFKA_3_5)));
        for names in [KAFKA_3_6, KAFKA_4_0, &["message.format.version"], &[]] {
            assert!(!is_before_3_6(&described(names)), "{names:?}");
        }
    }

    #[test]
    fn too_few_replicas_are_an_error_only_where_the_release_is_known_to_refuse_records() {
        let limits = Limits { records: 1000, bytes: 1 << 20 };
        let settings = Settings::from_properties([("bootstrap.servers", "127.0.0.1:9092")], limits).unwrap();
        for (names, replicas, expected) in [
            (KAFKA_3_5, 1, Some(Severity::Error)),
            (KAFKA_3_6, 1, Some(Severity::Warning)),
            (&["message.format.version"], 1, Some(Severity::Warning)),
            (KAFKA_4_0, 1, Some(Severity::Warning)),
            (KAFKA_3_6, 2, None),
        ] {
            let finding = too_few_replicas(&settings, "orders", replicas, &described(names));
            assert_eq!(finding.map(|finding| finding.severity()), expected, "{names:?} {replicas}");
        }
    }
}
