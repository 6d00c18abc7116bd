//! Converts Debezium's configuration into walpost's.
//!
//! One table has an entry for each option. Both `docs/debezium.md` and the importer use that table, so they cannot
//! disagree. The router's options and their old names are defined in `walpost-core` instead.

pub mod connector;
mod containers;
mod converters;
mod database;
mod deployment;
mod destination;
pub mod draft;
mod encoding;
pub mod given;
mod images;
mod insert_header;
mod json;
mod managed;
mod manifest;
pub mod messages;
pub mod option_map;
pub mod options;
mod outboxes;
pub mod page;
mod producer;
pub mod properties;
mod router;
mod script;
mod section;
pub mod snapshot;
pub mod tables;
pub mod text;
mod variables;
pub mod version;
mod yaml;

use options::Support;
