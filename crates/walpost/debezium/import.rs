//! Converts a Debezium connector's configuration into a walpost configuration.

pub(crate) mod connector;
pub(crate) mod containers;
pub(crate) mod converters;
pub(crate) mod database;
pub(crate) mod deployment;
pub(crate) mod destination;
pub(crate) mod draft;
pub(crate) mod encoding;
pub(crate) mod given;
pub(crate) mod images;
pub(crate) mod json;
pub(crate) mod manifest;
pub(crate) mod messages;
pub(crate) mod option_map;
pub(crate) mod outboxes;
pub(crate) mod producer;
pub(crate) mod properties;
pub(crate) mod router;
pub(crate) mod script;
pub(crate) mod section;
pub(crate) mod snapshot;
pub(crate) mod tables;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod text;
pub(crate) mod variables;
pub(crate) mod version;
pub(crate) mod yaml;
