//! Imports Debezium's `CloudEventsConverter`. `CloudEventsConverterConfig` defines its options.

use super::{EVENT_ROUTER, Heading, Import, OptionMap, PREFIX, aliases, is_word, tables};

const HEADER_FROM: &str = "org.apache.kafka.connect.transforms.HeaderFrom$Value";
const METADATA: &str = "metadata.source";
const SCHEMAS: &str = "json.schemas.enable";
const EXTENSIONS: &str = "extension.attributes.enable";

/// The fields of a change event that the converter reads from headers.
const METADATA_FIELDS: [&str; 3] = ["source", "op", "transaction"];

pub(super) fn import(import: &mut Import<'_>, options: &mut OptionMap) {
    remove_metadata_headers(import, options);
    let metadata = import.take(METADATA).unwrap_or_else(|| "(not set)".to_owned());
    let is_from_header = |attribute| is_word(source_of(attribute, &metadata), "header");
    if !is_from_header("id") || !is_from_header("type") {
        import.block(tables::CLOUDEVENTS, METADATA, &metadata);
    }
    let schemas = import.take(SCHEMAS).unwrap_or_else(|| "true".to_owned());
    if !is_word(&schemas, "false") {
        import.block(tables::CLOUDEVENTS, SCHEMAS, &schemas);
    }
    let extensions = import.own.get(EXTENSIONS).unwrap_or("true");
    if !is_word(extensions, "false") {
        import.section.check(&format!(
            "{PREFIX}{EXTENSIONS}: walpost adds no iodebezium attributes; make sure that no consumer reads them."
        ));
    }
    import.section.pair("mode", "structured");
}

/// Returns where the converter reads an attribute. The list starts with the default, and `attribute:source` follows.
fn source_of<'a>(attribute: &str, list: &'a str) -> &'a str {
    for entry in list.split(',') {
        if let Some((name, source)) = entry.trim().split_once(':')
            && name == attribute
        {
            return source;
        }
    }
    list.split(',').next().unwrap_or_default()
}

/// Removes the transformation that copies the change event's metadata past the router, for the converter to read.
fn remove_metadata_headers(import: &mut Import<'_>, options: &mut OptionMap) {
    let mut aliases = aliases(options);
    let Some(index) = find_metadata_copy(options, &aliases) else { return };
    let alias = aliases.remove(index);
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

/// Returns the position of a transformation before the router that only copies metadata into headers.
fn find_metadata_copy(options: &OptionMap, aliases: &[String]) -> Option<usize> {
    for (index, alias) in aliases.iter().enumerate() {
        let option = |name: &str| options.get(&format!("transforms.{alias}.{name}")).unwrap_or_default();
        let class = option("type");
        if class == EVENT_ROUTER {
            return None;
        }
        let mut fields = option("fields").split(',').map(str::trim);
        if class == HEADER_FROM && fields.all(|field| METADATA_FIELDS.contains(&field)) {
            return Some(index);
        }
    }
    None
}

/// Returns the column that `placements` publishes as the header `type`, unless that is the column's own name.
pub(super) fn type_column(placements: &str) -> Option<&str> {
    for placement in placements.split(',') {
        let parts: Vec<&str> = placement.split(':').map(str::trim).collect();
        if let [column, target, "type"] = parts[..]
            && is_word(target, "header")
            && column != "type"
        {
            return Some(column);
        }
    }
    None
}
