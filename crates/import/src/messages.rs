//! Converts the prefixes of a connector that publishes logical decoding messages into `message_prefix` keys.

use super::draft::{Draft, Heading};
use super::option_map::OptionMap;
use super::section::Section;
use super::tables;

/// The transformation that turns a message into an event for the router.
pub const DECODER: &str = "io.debezium.connector.postgresql.transforms.DecodeLogicalDecodingMessageContent";

const INCLUDE_LIST: &str = "message.prefix.include.list";
const PLACEHOLDER: &str = "outbox";

/// Returns the prefixes that the connector publishes. Blocks the file unless the connector names each of them.
pub(crate) fn take_prefixes(options: &mut OptionMap, connect: &mut Section) -> Vec<String> {
    let list = options.take(INCLUDE_LIST).unwrap_or_default();
    let patterns = tables::split(&list);
    let mut prefixes = Vec::new();
    for prefix in patterns.iter().filter_map(|pattern| plain(pattern)) {
        if !prefixes.contains(&prefix) {
            prefixes.push(prefix);
        }
    }
    if prefixes.is_empty() || patterns.iter().any(|pattern| plain(pattern).is_none()) {
        let value = if list.is_empty() { "(not set)" } else { &list };
        let why = "walpost needs exact prefixes; keep one [[outbox]] with a message_prefix for each prefix that the \
                   application passes to pg_logical_emit_message.";
        connect.block(INCLUDE_LIST, value, why);
    }
    if prefixes.is_empty() {
        prefixes.push(PLACEHOLDER.to_owned());
    }
    prefixes
}

/// Returns the prefix if the regex is just a name. Unescaped dots count as literal dots.
fn plain(pattern: &str) -> Option<String> {
    let name = pattern.trim_start_matches('^').trim_end_matches('$').replace("\\.", ".").replace("\\-", "-");
    let is_name = name.chars().all(|ch| ch.is_alphanumeric() || "._-:/".contains(ch));
    (is_name && !name.is_empty()).then_some(name)
}

/// Writes the key of an outbox that reads messages.
pub(crate) fn write_prefix(prefix: &str, draft: &mut Draft) {
    draft.comment(INCLUDE_LIST);
    draft.check(
        "walpost matches the prefix in its exact case, dead-letters messages that are not transactional, and treats the \
         payload member like a json column. Compare the records with `walpost shadow`.",
    );
    draft.key("message_prefix", prefix);
}

/// Lists the decoder's own options.
pub(crate) fn omit_options(alias: &str, own: &OptionMap, draft: &mut Draft) {
    for (name, value) in own.iter() {
        let why = "walpost reads the members of a message itself, and a null member counts as NULL.";
        draft.omit(Heading::Better, &format!("transforms.{alias}.{name}"), value, why);
    }
}
