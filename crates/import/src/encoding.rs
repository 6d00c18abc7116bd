//! Imports a value converter that needs a schema registry or writes CloudEvents.
//!
//! walpost does that work after the converters, on the payload's JSON text. The file therefore gets a section instead
//! of `value.converter`, and no JSON expansion.

mod apicurio;
mod cloudevents;
mod confluent;
mod connection;

use super::draft::{Draft, Heading};
use super::option_map::OptionMap;
use super::router::{EVENT_ROUTER, PLACEMENT};
use super::section::Section;
use crate::options::{self, Group, Support, encoding as tables};

const CONVERTER: &str = "value.converter";
const PREFIX: &str = "value.converter.";
const REGISTRY: &str = "[outbox.registry]";
const EXPAND: &str = "table.expand.json.payload";

/// The replacement for a value converter.
#[derive(Debug)]
pub(crate) struct Encoding {
    header: &'static str,
    section: Section,
    /// Differences that the user must decide on. They go into `[outbox.connect]`, which accepts any key.
    pub(crate) undecided: Section,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    ConfluentAvro,
    /// Confluent's converters for Protobuf and JSON Schema.
    ConfluentOther,
    Apicurio,
    CloudEvents,
}

/// The import of one converter.
struct Import<'a> {
    /// The converter's options that are not handled yet, without their prefix.
    own: OptionMap,
    section: Section,
    undecided: Section,
    draft: &'a mut Draft,
}

/// Returns whether a router's additional placements put a column into an envelope.
pub(crate) fn has_envelope(placements: &str) -> bool {
    placements.split(',').any(|entry| entry.split(':').nth(1).is_some_and(|to| is_word(to, "envelope")))
}

impl Encoding {
    /// Returns the column of the event's type, if the router's options name one that differs from the default.
    pub(crate) fn type_column<'a>(&self, router: &'a Section) -> Option<&'a str> {
        cloudevents::type_column(router.get(PLACEMENT)?).filter(|_| self.header != REGISTRY)
    }

    pub(crate) fn write(&self, with_comments: bool, draft: &mut Draft) {
        self.section.write(self.header, with_comments, draft);
    }
}

/// Takes the value converter and the options that only it needs, if walpost has a section for it.
///
/// A registry converter without a usable URL stays in `options`, so that the file is rejected like any other with an
/// unsupported converter.
pub(crate) fn take(options: &mut OptionMap, worker: &OptionMap, draft: &mut Draft) -> Option<Encoding> {
    let is_inherited = !options.has(CONVERTER);
    let mut source = if is_inherited { worker.clone() } else { options.clone() };
    let (class, own) = (source.take(CONVERTER)?, source.take_prefixed(PREFIX));
    let kind = Kind::of(&class, &own)?;
    options.take(CONVERTER);
    for (name, value) in options.take_prefixed(PREFIX).iter().filter(|_| is_inherited) {
        let why = format!("Connect ignores it because the connector does not set {CONVERTER}.");
        draft.omit(Heading::Needless, &format!("{PREFIX}{name}"), value, &why);
    }
    let mut import = Import { own, section: Section::default(), undecided: Section::default(), draft };
    import.section.comment(&format!("{CONVERTER} = {class}{}", if is_inherited { " (from the worker)" } else { "" }));
    let is_structured = import.remove_expansion(options, kind);
    if kind == Kind::ConfluentOther && !is_structured {
        let why = "without table.expand.json.payload, the converter encodes the payload as one string. walpost \
                   encodes its fields; register a schema for them, and change the consumers.";
        import.undecided.block(CONVERTER, &class, why);
    }
    let (header, table) = match kind {
        Kind::ConfluentAvro | Kind::ConfluentOther => {
            confluent::import(&mut import);
            (REGISTRY, tables::CONFLUENT)
        }
        Kind::Apicurio => {
            apicurio::import(&mut import);
            (REGISTRY, tables::APICURIO)
        }
        Kind::CloudEvents => {
            cloudevents::import(&mut import, options);
            ("[outbox.cloudevents]", tables::CLOUDEVENTS)
        }
    };
    import.report_remaining(table);
    Some(Encoding { header, section: import.section, undecided: import.undecided })
}

impl Kind {
    /// Recognizes a class, its alias in Kafka Connect, or a format of Debezium Server.
    fn of(class: &str, own: &OptionMap) -> Option<Self> {
        let (package, name) = class.rsplit_once('.').unwrap_or(("", class));
        let kind = match (package, name.to_lowercase().trim_end_matches("converter")) {
            ("io.apicurio.registry.utils.converter", "avro") => Self::Apicurio,
            ("", "avro") if own.has(apicurio::URL) => Self::Apicurio,
            ("io.confluent.connect.avro" | "", "avro") => Self::ConfluentAvro,
            ("io.confluent.connect.protobuf" | "", "protobuf") | ("io.confluent.connect.json" | "", "jsonschema") => {
                Self::ConfluentOther
            }
            ("io.debezium.converters" | "", "cloudevents") => return Some(Self::CloudEvents),
            _ => return None,
        };
        let url = own.get(if kind == Self::Apicurio { apicurio::URL } else { confluent::URL })?;
        connection::is_usable(url).then_some(kind)
    }
}

impl Import<'_> {
    /// Takes an option, and names it in a comment.
    fn take(&mut self, name: &str) -> Option<String> {
        let value = self.own.take(name)?;
        self.section.comment(&format!("{PREFIX}{name}"));
        Some(value)
    }

    /// Removes JSON expansion from each router, unless it shapes an envelope. Returns whether every router gave the
    /// converter a struct, and not a string.
    fn remove_expansion(&mut self, options: &mut OptionMap, kind: Kind) -> bool {
        let mut is_structured = true;
        for alias in aliases(options) {
            let name = |option: &str| format!("transforms.{alias}.{option}");
            if options.get(&name("type")) != Some(EVENT_ROUTER) {
                continue;
            }
            if has_envelope(options.get(&name(PLACEMENT)).unwrap_or_default()) {
                let why = "the value is an envelope, which walpost encodes only as JSON. In [outbox.connect], set \
                           value.converter to JsonConverter and value.converter.schemas.enable to false.";
                self.undecided.block(&name(PLACEMENT), options.get(&name(PLACEMENT)).unwrap_or_default(), why);
                continue;
            }
            let is_expanded = options.get(&name(EXPAND)).is_some_and(|value| !is_word(value, "false"));
            is_structured &= is_expanded;
            if is_expanded && kind != Kind::CloudEvents {
                self.section.check(&format!(
                    "{}: Debezium inferred a schema from each payload, but walpost uses one version of the subject. \
                     Make sure that the latest version has every field, under the name that the payload uses.",
                    name(EXPAND)
                ));
            }
            let related = ["table.json.payload.null.behavior", "table.json.payload.empty.array.behavior"];
            for option in [EXPAND, "field.name.adjustment.mode"].into_iter().chain(related).map(name) {
                if let Some(value) = options.take(&option) {
                    self.draft.omit(
                        Heading::Better,
                        &option,
                        &value,
                        "walpost reads the payload's JSON text directly.",
                    );
                }
            }
        }
        is_structured
    }

    fn warn_of_registration(&mut self, option: &str) {
        self.section.check(&format!(
            "{PREFIX}{option}: the converter registered schemas, and walpost does not. Register each new subject or \
             version before the service writes an event that needs it."
        ));
    }

    /// Reports each remaining option as its table says. An option with its default value needs no decision.
    fn report_remaining(&mut self, table: Group) {
        for (name, value) in std::mem::take(&mut self.own) {
            let Some(entry) = options::find(&[table], &name) else { continue };
            let name = format!("{PREFIX}{name}");
            match entry.fate {
                Support::Decide if is_word(simple_name(&value), entry.default) => {
                    self.draft.omit(Heading::Needless, &name, &value, "this is the default.");
                }
                Support::Decide => self.undecided.block(&name, &value, entry.note),
                Support::Same => self.draft.omit(Heading::Needless, &name, &value, "it has no effect here."),
                support => self.draft.omit(support.into(), &name, &value, entry.note),
            }
        }
    }

    /// Blocks the file with the note that an option has in its table.
    fn block(&mut self, table: Group, name: &str, value: &str) {
        let note = options::find(&[table], name).map_or("", |entry| entry.note);
        self.undecided.block(&format!("{PREFIX}{name}"), value, note);
    }
}

/// Returns the aliases of the transformations, in their order.
fn aliases(options: &OptionMap) -> Vec<String> {
    options.get("transforms").unwrap_or_default().split(',').map(|alias| alias.trim().to_owned()).collect()
}

fn is_word(value: &str, word: &str) -> bool {
    value.trim().eq_ignore_ascii_case(word)
}

/// Returns a class name without its package.
fn simple_name(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}
