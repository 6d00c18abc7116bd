//! Imports Debezium's `CloudEventsConverter`. `CloudEventsConverterConfig` defines its options.

use super::{EVENT_ROUTER, Heading, Import, OptionMap, PREFIX, aliases, is_word, tables};

const HEADER_FROM: &str = "org.apache.kafka.connect.transforms.HeaderFrom$Value";
const METADATA: &str = "metadata.source";
const SCHEMAS: &str = "json.schemas.enable";
const EXTENSIONS: &str = "extension.attributes.enable";

pub(super) fn import(import: &mut Import<'_>, options: &mut OptionMap) {
    remove_metadata_headers(import, options);
    let metadata = import.take(METADATA).unwrap_or_else(|| "(not set)".to_owned());
    if !["id", "type"].iter().all(|attribute| is_word(source_of(attribute, &metadata), "header")) {
        import.block(tables::CLOUDEVENTS, METADATA, &metadata);
    }
    let schemas = import.take(SCHEMAS).unwrap_or_else(|| "true".to_owned());
    if !is_word(&schemas, "false") {
        import.block(tables::CLOUDEVENTS, SCHEMAS, &schemas);
    }
    if import.own.get(EXTENSIONS).is_none_or(|value| !is_word(value, "false")) {
        import.section.check(&format!(
            "{PREFIX}{EXTENSIONS}: walpost adds no iodebezium attributes; make sure that no consumer reads them."
        ));
    }
    import.section.pair("mode", "structured");
}

/// Returns where the converter reads an attribute. The list starts with the default, and `attribute:source` follows.
fn source_of<'a>(attribute: &str, list: &'a str) -> &'a str {
    let own = list.split(',').find_map(|entry| entry.trim().strip_prefix(attribute)?.strip_prefix(':'));
    own.or(list.split(',').next()).unwrap_or_default()
}

/// Removes the transformation that copies the change event's metadata past the router, for the converter to read.
fn remove_metadata_headers(import: &mut Import<'_>, options: &mut OptionMap) {
    let mut aliases = aliases(options);
    let option = |alias: &str, name: &str| options.get(&format!("transforms.{alias}.{name}")).unwrap_or_default();
    let copies_metadata = |alias: &String| {
        let mut fields = option(alias, "fields").split(',').map(str::trim);
        option(alias, "type") == HEADER_FROM && fields.all(|field| ["source", "op", "transaction"].contains(&field))
    };
    let found = aliases.iter().take_while(|alias| option(alias, "type") != EVENT_ROUTER).position(copies_metadata);
    let Some(alias) = found.map(|index| aliases.remove(index)) else { return };
    options.put("transforms", aliases.join(","));
    let prefix = format!("transforms.{alias}.");
    let own = options.take_prefixed(&prefix);
    import.section.check(&format!(
        "transforms.{alias}: records no longer have the headers {}; make sure that no consumer reads them.",
        own.get("headers").unwrap_or_default()
    ));
    for (name, value) in own.iter() {
        let why = "walpost takes the CloudEvents attributes from the row.";
        import.draft.omit(Heading::Needless, &format!("{prefix}{name}"), value, why);
    }
}

/// Returns the column that `placements` publishes as the header `type`, unless that is the column's own name.
pub(super) fn type_column(placements: &str) -> Option<&str> {
    placements.split(',').find_map(|entry| match entry.split(':').map(str::trim).collect::<Vec<_>>()[..] {
        [column, to, "type"] if is_word(to, "header") && column != "type" => Some(column),
        _ => None,
    })
}
