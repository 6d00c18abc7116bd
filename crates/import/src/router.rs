//! Builds `[outbox.router]` from the transformation chain. Only the outbox event router can be imported, and after it
//! a `RegexRouter` and `InsertHeader`.

use walpost_core::router::{FormerName, Mapping};

use super::draft::{Draft, Heading};
use super::option_map::OptionMap;
use super::outboxes::{Plan, Predicate};
use super::section::Section;
use super::text::{Reference, has_reference, literal};
use super::version::Version;
use super::{insert_header, messages, tables};
use crate::options::{self, Support, TRANSFORMS};

pub(crate) const PLACEMENT: &str = "table.fields.additional.placement";
pub(crate) const EVENT_ROUTER: &str = "io.debezium.transforms.outbox.EventRouter";
const UNREAD_TYPE: &str = "table.field.event.type";
const FILTER: &str = "org.apache.kafka.connect.transforms.Filter";
const REGEX_ROUTER: &str = "org.apache.kafka.connect.transforms.RegexRouter";

/// One outbox event router in the chain.
#[derive(Debug)]
pub(crate) struct Routing {
    pub(crate) section: Section,
    pub(crate) predicate: Predicate,
    pub(crate) rename: Option<Section>,
    /// The column with the trace context, if any `tracing.*` option shows that the connector traces.
    pub(crate) trace_column: Option<String>,
    /// Whether decoded logical messages reach this router.
    pub(crate) reads_messages: bool,
    /// The names and values of the headers that later transformations add to each record.
    pub(crate) constant_headers: Vec<(String, String)>,
}

/// A parsed transformation chain.
#[derive(Debug, Default)]
pub(crate) struct Chain {
    pub(crate) routings: Vec<Routing>,
    /// Unsupported transformations that would change the records.
    pub(crate) undecided: Section,
}

/// Parses the transformation chain. Other transformations that do not change the records are listed in `draft` as
/// omitted.
pub(crate) fn chain(
    options: &mut OptionMap,
    worker: &OptionMap,
    prefix: &str,
    version: Version,
    draft: &mut Draft,
) -> Chain {
    let aliases = options.take("transforms").unwrap_or_default();
    let predicates = options.take_prefixed("predicates.");
    let mut used = Vec::new();
    let delimiter = options.get("topic.delimiter").unwrap_or(".").to_owned();
    options.take("predicates");
    let header_converter = options.get("header.converter").or(worker.get("header.converter")).map(str::to_owned);
    let mut chain = Chain::default();
    let mut has_messages = false;
    for alias in aliases.split(',').map(str::trim).filter(|alias| !alias.is_empty()) {
        let mut own = options.take_prefixed(&format!("transforms.{alias}."));
        let class = own.take("type").unwrap_or_default();
        if class.trim() == EVENT_ROUTER {
            let mut routing = routing(alias, own, (&predicates, &mut used), (prefix, &delimiter), version, draft);
            routing.reads_messages = has_messages && routing.predicate.may_pass_messages();
            has_messages &= !routing.reads_messages;
            chain.routings.push(routing);
        } else if class.trim() == messages::DECODER
            && chain.routings.is_empty()
            && passes_messages(&own, &predicates, prefix, &delimiter)
        {
            has_messages = true;
            messages::omit_options(alias, &own, draft);
        } else if class.trim() == insert_header::CLASS {
            insert_header::import(alias, &own, header_converter.as_deref(), &mut chain);
        } else if class.trim() == FILTER && misses_outboxes(&own, &predicates, options, prefix, &chain) {
            let why = "its predicate matches no outbox, and walpost sends no heartbeats or other records.";
            draft.omit(Heading::Needless, &format!("transforms.{alias}.type"), &class, why);
        } else if let Some(rename) = rename(alias, (&class, &own), &chain.routings, draft) {
            chain.routings.iter_mut().for_each(|routing| routing.rename = Some(rename.clone()));
        } else {
            report_transformation(alias, &class, &own, &mut chain.undecided, draft);
        }
    }
    for (name, value) in predicates.iter().filter(|(name, _)| !used.iter().any(|used| name.starts_with(used))) {
        let why = "no imported transformation uses this predicate.";
        draft.omit(Heading::Needless, &format!("predicates.{name}"), value, why);
    }
    chain
}

/// Returns whether a transformation certainly receives the logical messages.
fn passes_messages(own: &OptionMap, predicates: &OptionMap, prefix: &str, delimiter: &str) -> bool {
    let Some(name) = own.get("predicate") else { return true };
    let option = |option: &str| predicates.get(&format!("{name}.{option}")).unwrap_or_default();
    let is_negated = own.get("negate").is_some_and(|negate| negate.eq_ignore_ascii_case("true"));
    let predicate = Predicate::new(option("type"), option("pattern"), is_negated, prefix, delimiter);
    !matches!(predicate, Predicate::Unknown) && predicate.may_pass_messages()
}

/// Returns whether a transformation certainly receives no event. `earlier` has the transformations before it.
fn misses_outboxes(
    own: &OptionMap,
    predicates: &OptionMap,
    options: &OptionMap,
    prefix: &str,
    earlier: &Chain,
) -> bool {
    let Some(name) = own.get("predicate") else { return false };
    let option = |option: &str| predicates.get(&format!("{name}.{option}")).unwrap_or_default();
    let is_negated = own.get("negate").is_some_and(|negate| negate.trim().eq_ignore_ascii_case("true"));
    if !option("type").ends_with("TopicNameMatches") || is_negated || has_reference(option("pattern")) {
        return false;
    }
    let pattern = option("pattern").trim_start_matches('^');
    if pattern.trim_start_matches(".*").replace('\\', "").starts_with("__debezium-heartbeat") && !pattern.contains('|')
    {
        return true;
    }
    // A router, or an unknown transformation, can give a record any topic.
    if !earlier.routings.is_empty() || !earlier.undecided.is_empty() {
        return false;
    }
    let listed = tables::listed(options.get("table.include.list").unwrap_or_default());
    let plan = Plan::new(&listed, &[&Predicate::All], options);
    let outboxes = plan.tables.concat();
    let delimiter = options.get("topic.delimiter").unwrap_or(".");
    let predicate = Predicate::new(option("type"), pattern, false, prefix, delimiter);
    !outboxes.is_empty()
        && listed.patterns.is_empty()
        && !predicate.may_pass_messages()
        && !predicate.may_pass_any(&outboxes)
}

/// Imports a `RegexRouter`, if it is the first one after these routers and applies to every record.
fn rename(alias: &str, (class, own): (&str, &OptionMap), routings: &[Routing], draft: &mut Draft) -> Option<Section> {
    let is_first = !routings.is_empty() && routings.iter().all(|routing| routing.rename.is_none());
    if class.trim() != REGEX_ROUTER || !is_first || own.has("predicate") {
        return None;
    }
    let mut section = Section::default();
    section.comment(&format!("transforms.{alias}: {REGEX_ROUTER}"));
    for name in ["regex", "replacement"] {
        section.pair(name, &with_references(own.get(name)?, draft)?);
    }
    Some(section)
}

/// Reports a transformation other than the router, together with the names of its options.
fn report_transformation(alias: &str, class: &str, own: &OptionMap, undecided: &mut Section, draft: &mut Draft) {
    let Some(entry) = options::find(TRANSFORMS, if class.is_empty() { "?" } else { class }) else { return };
    let mut note = entry.note.to_owned();
    let names: Vec<String> = own.iter().map(|(name, _)| format!("transforms.{alias}.{name}")).collect();
    if !names.is_empty() {
        note = format!("{note} Also omitted: {}.", names.join(", "));
    }
    let name = format!("transforms.{alias}.type");
    match entry.fate {
        Support::Decide => undecided.undecided((&name, class), &name, &literal(class), &note),
        _ => draft.omit(entry.fate.into(), &name, class, &note),
    }
}

fn routing(
    alias: &str,
    mut own: OptionMap,
    (predicates, used): (&OptionMap, &mut Vec<String>),
    (prefix, delimiter): (&str, &str),
    version: Version,
    draft: &mut Draft,
) -> Routing {
    let is_negated = own.take("negate").is_some_and(|negate| negate.trim().eq_ignore_ascii_case("true"));
    own.take("plugin.version");
    let mut section = Section::default();
    section.comment(&format!("transforms.{alias}: {EVENT_ROUTER}"));
    let predicate = own.take("predicate").map_or(Predicate::All, |name| {
        // Several routers may share one predicate.
        let option = |option: &str| predicates.get(&format!("{name}.{option}")).unwrap_or_default();
        let (class, pattern) = (option("type"), option("pattern"));
        let negation = if is_negated { ", negated" } else { "" };
        section.comment(&format!("predicates.{name}: {class} {pattern}{negation}"));
        used.push(format!("{name}."));
        Predicate::new(class, pattern, is_negated, prefix, delimiter)
    });
    let trace_column = trace_column(&own);
    import_options(alias, own, version, &mut section, draft);
    Routing { section, predicate, rename: None, trace_column, reads_messages: false, constant_headers: Vec::new() }
}

/// Returns the column that `tracing.*` options select, if there are any such options.
fn trace_column(own: &OptionMap) -> Option<String> {
    own.iter().find(|(name, _)| name.starts_with("tracing."))?;
    let default = Mapping::default().span_context_column;
    let column = own.get("tracing.span.context.field").unwrap_or(&default).trim();
    // For a reference, loading the file warns that the key is missing.
    (!column.is_empty() && !has_reference(column)).then(|| column.to_owned())
}

/// Imports the router's options, in the order of Debezium's documentation.
fn import_options(alias: &str, mut own: OptionMap, version: Version, section: &mut Section, draft: &mut Draft) {
    let full_name = |name: &str| format!("transforms.{alias}.{name}");
    for former in Mapping::former() {
        if let Some(value) = own.take(former.name) {
            import_old_name(former, (&full_name(former.name), &value), version, &mut own, section, draft);
        }
    }
    if let Some(column) = own.take(UNREAD_TYPE) {
        let why = "Debezium never reads this option, so the records have no header for the type.";
        draft.omit(Heading::Needless, &full_name(UNREAD_TYPE), &column, why);
    }
    for known in Mapping::known() {
        if let Some(value) = own.take(known.name) {
            import_option(known.name, (&full_name(known.name), &value), section, draft);
        }
    }
    for (name, value) in own.iter() {
        let names = Mapping::known().iter().map(|known| known.name);
        let guess = walpost_core::util::nearest::nearest(name, names);
        let guess = guess.map_or_else(String::new, |known| format!(" Did you mean {known}?"));
        let why = format!("the router has no such option, and Debezium ignores it.{guess}");
        draft.omit(Heading::Unknown, &full_name(name), value, &why);
    }
}

/// Moves an option with an old name into `own` under its current name, unless that would change the records.
fn import_old_name(
    former: &FormerName,
    (option, value): (&str, &str),
    version: Version,
    own: &mut OptionMap,
    section: &mut Section,
    draft: &mut Draft,
) {
    let gone: Option<Version> = former.gone.parse().ok();
    let is_removed = gone.is_some_and(|gone| version >= gone);
    if own.has(former.now) {
        let why = format!("the old name of {}, which is also set.", former.now);
        return draft.omit(Heading::Needless, option, value, &why);
    }
    if is_removed && former.now.starts_with("table.field.event.") {
        // This Debezium version ignores the option, so applying it would change the records.
        let why = format!("Debezium has ignored it since {}, so {} keeps its default.", former.gone, former.now);
        return draft.omit(Heading::Needless, option, value, &why);
    }
    match former.value(value) {
        Ok(now) => {
            let since = if is_removed { format!(", ignored by Debezium since {}", former.gone) } else { String::new() };
            section.comment(&format!("{option}: the old name of {}{since}", former.now));
            own.put(former.now, now);
        }
        Err(reason) => section.undecided((option, value), former.name, value, &format!("{reason}.")),
    }
}

/// Translates a value's references into the syntax of `[outbox.router]`. Returns `None` if only Connect can resolve one
/// of them.
fn with_references(value: &str, draft: &mut Draft) -> Option<String> {
    let mut parts = value.split("${");
    let mut translated = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let found =
            part.split_once('}').and_then(|(inner, rest)| Some((Reference::of(&format!("${{{inner}}}"))?, rest)));
        match found {
            Some((Reference::Variable(name), rest)) => {
                draft.require_variable(&name);
                translated.extend(["${env:", &name, "}", rest]);
            }
            Some((Reference::File(path), rest)) => translated.extend(["${file:", &path, "}", rest]),
            Some((Reference::Foreign(_), _)) => return None,
            None => translated.extend(["${", part]),
        }
    }
    Some(translated)
}

fn import_option(name: &str, (option, value): (&str, &str), section: &mut Section, draft: &mut Draft) {
    let Some(translated) = with_references(value, draft) else {
        // Use the full option name as the key. Under the short name, the reference could pass for a column name.
        let why = format!("only Connect can resolve this reference; set \"{name}\" to its value.");
        return section.undecided((option, value), option, value, &why);
    };
    if has_reference(value) {
        return section.pair(name, &translated);
    }
    match Mapping::from_pairs([(name, value)]) {
        Ok(_) => section.pair(name, value),
        Err(errors) => {
            let reasons: Vec<_> = errors.iter().map(|error| error.reason.to_string()).collect();
            section.undecided((option, value), name, value, &format!("{}.", reasons.join("; ")));
        }
    }
}
