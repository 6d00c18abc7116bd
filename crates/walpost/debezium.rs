//! The importer of Debezium's configuration, as far as it needs walpost's own settings.

pub(crate) mod import;
