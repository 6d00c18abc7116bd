//! Converts `snapshot.mode` into `[outbox.backfill]`.

use super::option_map::OptionMap;
use super::section::Section;
use super::text::literal;

/// What the imported configuration is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// walpost continues where the connector stops. The connector has already published the existing rows.
    Handover,
    /// No connector has run on this database, so a snapshot becomes a backfill.
    FirstStart,
}

/// Takes the snapshot mode if it calls for a backfill, and returns it.
pub(crate) fn take_mode(options: &mut OptionMap, purpose: Purpose) -> Option<String> {
    const WITHOUT_ROWS: [&str; 5] = ["no_data", "never", "schema_only", "recovery", "schema_only_recovery"];
    let mode = options.get("snapshot.mode").unwrap_or("initial").trim().to_lowercase();
    if purpose == Purpose::Handover || WITHOUT_ROWS.contains(&mode.as_str()) {
        return None;
    }
    options.take("snapshot.mode");
    Some(mode)
}

/// Returns the section for an outbox whose router has this timestamp column.
pub(crate) fn backfill(mode: &str, timestamp_column: Option<&str>, options: &OptionMap) -> Section {
    let mut section = Section::default();
    section.comment(&format!("snapshot.mode = {mode}: publishes the existing rows once, before streaming starts."));
    if options.has("snapshot.select.statement.overrides") {
        section.check("snapshot.select.statement.overrides: add the statement's condition here, as `where`.");
    }
    if timestamp_column.is_none() {
        section.check("created_at is a guess; name the column whose order is that of the events.");
    }
    section.pair("order_by", &literal(timestamp_column.unwrap_or("created_at")));
    section
}
