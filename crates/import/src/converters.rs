//! Builds `[outbox.connect]`: the converters, and the connector options that affect a record's bytes.

use walpost_core::connect::convert::{Converter, Side};
use walpost_core::connect::{ConverterChoice, Options};
use walpost_core::util::options::OptionError;

use super::draft::{Draft, Heading};
use super::option_map::OptionMap;
use super::section::Section;
use super::text::{Reference, has_reference, is_secret, literal, translate};
use super::version::Version;

/// The worker's options, and whether the user provided a worker file.
pub(crate) struct Worker<'a> {
    pub(crate) options: &'a OptionMap,
    pub(crate) is_given: bool,
}

/// Takes all options that affect a record's bytes, and returns them as a section. `is_encoded` says whether
/// another section replaces the value converter.
pub(crate) fn connect(
    options: &mut OptionMap,
    (prefix, is_encoded): (&str, bool),
    worker: &Worker<'_>,
    version: Version,
    draft: &mut Draft,
) -> Section {
    let mut section = Section::default();
    converter("key", Side::Key, options, worker, &mut section, draft);
    if !is_encoded {
        converter("value", Side::Value, options, worker, &mut section, draft);
    }
    converter("header", Side::Header, options, worker, &mut section, draft);
    if prefix.is_empty() {
        let name = if version <= Version::LAST_WITH_SERVER_NAME { "database.server.name" } else { "topic.prefix" };
        section.check(&format!(
            "{name}: not set, but Debezium {version} requires it. It is the prefix of schema names and the value of a \
             context header; set \"topic.prefix\" here."
        ));
    } else {
        section.comment("topic.prefix");
        pair("topic.prefix", prefix, &mut section, draft);
    }
    context_headers(options, version, &mut section, draft);
    default_name_adjustment(options, version);
    for known in Options::known() {
        if let Some(value) = options.take(known.name) {
            section.comment(known.name);
            pair(known.name, &value, &mut section, draft);
        }
    }
    section
}

/// Imports the key, value or header converter.
///
/// A connector that sets no converter uses the worker's converter and the worker's options for it. Its own converter
/// options are ignored (see `Worker.startTask` in Kafka Connect).
fn converter(
    name: &str,
    side: Side,
    options: &mut OptionMap,
    worker: &Worker<'_>,
    section: &mut Section,
    draft: &mut Draft,
) {
    let key = format!("{name}.converter");
    let prefix = format!("{key}.");
    let class = options.take(&key);
    let mut own = options.take_prefixed(&prefix);
    // Connect itself reads `plugin.version`. It is not a converter option.
    if let Some(version) = own.take("plugin.version") {
        options.put(format!("{prefix}plugin.version"), version);
    }
    let mut omit_all = |own: &OptionMap, heading: Heading, why: &str| {
        own.iter().for_each(|(option, value)| draft.omit(heading, &format!("{prefix}{option}"), value, why));
    };
    let (class, own, origin) = match (class, worker.options.get(&key)) {
        (Some(class), _) => (class, own, ""),
        (None, Some(class)) => {
            let why = format!("Connect ignores it because the connector does not set {key}.");
            omit_all(&own, Heading::Needless, &why);
            (class.to_owned(), worker.options.clone().take_prefixed(&prefix), " (from the worker)")
        }
        (None, None) => {
            omit_all(&own, Heading::Cannot, &format!("{key} is not set."));
            if side != Side::Header {
                warn_unset(&key, worker.is_given, section);
            }
            return;
        }
    };
    let choice = ConverterChoice {
        class: current_class_name(class.trim()).to_owned(),
        options: own.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
    };
    // The value of a reference is only known at run time.
    let mut known = choice.clone();
    known.options.retain(|(_, value)| !has_reference(value));
    match Converter::new(&choice, side).or_else(|error| Converter::new(&known, side).map_err(|_| error)) {
        Ok(_) => {
            section.comment(&format!("{key}{origin}"));
            section.pair(&key, &literal(&choice.class));
            for (option, value) in &choice.options {
                converter_option(&format!("{prefix}{option}"), value, section, draft);
            }
        }
        Err(error) => block_converter(&key, origin, &choice, &error, section),
    }
}

/// Imports a converter option. No built-in converter takes a secret, so a secret is omitted and never printed.
fn converter_option(name: &str, value: &str, section: &mut Section, draft: &mut Draft) {
    if is_secret(name) || super::text::contains_password(value) {
        draft.omit(Heading::Needless, name, value, "no built-in converter has this option.");
    } else {
        pair(name, value, section, draft);
    }
}

/// Writes an unsupported converter, or one with an invalid option. The offending line stays in the file, so that
/// walpost rejects it with the same reason.
fn block_converter(key: &str, origin: &str, choice: &ConverterChoice, error: &OptionError, section: &mut Section) {
    let is_class = error.option == key;
    let names: Vec<String> = choice.options.iter().map(|(option, _)| format!("{key}.{option}")).collect();
    let also_omitted =
        if !is_class || names.is_empty() { String::new() } else { format!(" Also omitted: {}.", names.join(", ")) };
    let reason = error.reason.to_string();
    let period = if reason.ends_with(['.', '?']) { "" } else { "." };
    let why = format!("{reason}{period}{also_omitted}");
    if is_class {
        let option = format!("{key}{origin}");
        section.undecided((&option, &choice.class), key, &literal(&choice.class), &why);
        return;
    }
    section.comment(&format!("{key}{origin}"));
    section.pair(key, &literal(&choice.class));
    for ((_, value), name) in choice.options.iter().zip(&names).filter(|(_, name)| !is_secret(name)) {
        if error.option == name.as_str() {
            section.undecided((name, value), name, &literal(value), &why);
        } else {
            section.pair(name, &literal(value));
        }
    }
}

/// Adds a CHECK comment for a converter that is not set.
fn warn_unset(key: &str, has_worker: bool, section: &mut Section) {
    let why = if has_worker {
        "neither the connector nor the worker sets it"
    } else {
        "inherited from the worker; import the worker's file together with the connector"
    };
    section.check(&format!(
        "{key}: {why}. Without a converter, walpost publishes text, JSON and bytea unchanged, like StringConverter and \
         ByteArrayConverter."
    ));
}

/// Returns a converter's current class name. Up to Debezium 1.9, `BinaryDataConverter` was `ByteBufferConverter`.
fn current_class_name(class: &str) -> &str {
    if class == "io.debezium.converters.ByteBufferConverter" {
        "io.debezium.converters.BinaryDataConverter"
    } else {
        class
    }
}

fn context_headers(options: &mut OptionMap, version: Version, section: &mut Section, draft: &mut Draft) {
    const NAME: &str = "extended.headers.enabled";
    if let Some(value) = options.take(NAME) {
        section.comment(NAME);
        pair(NAME, &value, section, draft);
    } else if version >= Version::FIRST_WITH_CONTEXT_HEADERS {
        section.comment(&format!(
            "{NAME}: by default Debezium {version} adds four context headers to each record; set false to drop them"
        ));
        section.pair(NAME, "true");
    } else {
        section.comment(&format!("{NAME}: Debezium {version} sends no context headers"));
    }
}

/// Applies the old default: up to 1.9, Debezium adjusted schema names for Avro.
fn default_name_adjustment(options: &mut OptionMap, version: Version) {
    const NAME: &str = "schema.name.adjustment.mode";
    if version < Version::FIRST_WITHOUT_ADJUSTMENT && !options.has(NAME) {
        options.put(NAME, "avro");
    }
}

/// Validates and imports an option. A value with a reference is not validated, because it is only known at run time.
fn pair(name: &str, value: &str, section: &mut Section, draft: &mut Draft) {
    let mut is_foreign = false;
    let translated = translate(value, |reference| {
        if let Reference::Variable(variable) = reference {
            draft.require_variable(variable);
        }
        reference.to_walpost().unwrap_or_else(|| {
            is_foreign = true;
            value.to_owned()
        })
    });
    if is_foreign {
        let why = "only Connect can resolve this reference; replace it with its value.";
        section.undecided((name, value), name, value, why);
        return;
    }
    if has_reference(value) {
        section.pair(name, &translated);
        return;
    }
    match Options::from_pairs([(name, value)]) {
        Ok(_) => section.pair(name, &translated),
        Err(errors) => {
            let reasons: Vec<_> = errors.iter().map(|error| error.reason.to_string()).collect();
            section.undecided((name, value), name, &translated, &format!("{}.", reasons.join("; ")));
        }
    }
}
