//! Validates a generated configuration, so that a file without a DECIDE comment passes `walpost config check`.

use std::io;
use std::path::Path;

use walpost_core::codes;

use crate::config::finding::KeyFinding;
use crate::config::{self, Environment, Process};
use walpost_import::connector::Imported;
use walpost_import::draft::wrap;

/// The value of every variable and file. It is valid as a host, a port, a name and a password.
const PLACEHOLDER: &str = "1";

/// Adds a DECIDE comment above each line that walpost rejects and that has none yet.
pub(super) fn with_errors_marked(mut imported: Imported) -> Imported {
    let errors = errors(&imported.without_undecided());
    if errors.is_empty() {
        return imported;
    }
    let mut marked = String::new();
    wrap(&mut marked, "# ", "walpost rejects this file until you correct the value below each DECIDE comment.");
    for (number, line) in (1..).zip(imported.toml.lines()) {
        for error in errors.iter().filter(|error| error.place.map_or(1, |place| place.line) == number) {
            wrap(&mut marked, "# ", &format!("DECIDE {}: {}", error.key, error.problem));
        }
        marked.extend([line, "\n"]);
    }
    imported.toml = marked;
    imported
}

/// Returns the errors that do not depend on the machine that will run the relay.
fn errors(toml: &str) -> Vec<KeyFinding> {
    let mut errors = config::parse(toml, false, &Placeholders { toml }).err().unwrap_or_default();
    // A rejected placeholder can also cause errors about the other options of its section.
    let placeholder_errors = errors.iter().filter(|error| is_about_placeholder(error, toml));
    let uncertain: Vec<String> = placeholder_errors.map(|error| section_of(error).to_owned()).collect();
    errors.retain(|error| is_about_reference(error) || !uncertain.iter().any(|section| section == section_of(error)));
    // Another build of walpost may run the relay.
    errors.retain(|error| !has_code(error, &[codes::KAFKA_NOT_BUILT_IN, codes::DESTINATION_NOT_BUILT_IN]));
    errors
}

fn is_about_placeholder(error: &KeyFinding, toml: &str) -> bool {
    let line = error.place.and_then(|place| toml.lines().nth(place.line - 1)).unwrap_or_default();
    let is_placeholder = |rest: &str| {
        let name = rest.split('}').next().unwrap_or_default();
        let is_variable = name.starts_with("env:") || !name.contains(char::is_lowercase);
        name.starts_with("file:") || (is_variable && !name.contains(":-"))
    };
    !is_about_reference(error) && line.split("${").skip(1).any(is_placeholder)
}

/// Returns whether the error is about a reference that only Connect can resolve.
fn is_about_reference(error: &KeyFinding) -> bool {
    has_code(error, &[codes::CONFIG_REFERENCE_INVALID, codes::CONFIG_FILE_UNREADABLE])
}

fn has_code(error: &KeyFinding, wanted: &[codes::Code]) -> bool {
    wanted.contains(&error.problem.code)
}

fn section_of(error: &KeyFinding) -> &str {
    error.key.split(".\"").next().unwrap_or_default()
}

/// An environment in which all variables and files of a configuration exist.
struct Placeholders<'a> {
    toml: &'a str,
}

impl Environment for Placeholders<'_> {
    fn variable(&self, name: &str) -> Option<String> {
        let references = [format!("${{{name}}}"), format!("${{env:{name}}}")];
        references.iter().any(|reference| self.toml.contains(reference)).then(|| PLACEHOLDER.to_owned())
    }

    fn read(&self, path: &Path) -> io::Result<String> {
        // Connect's `${file:path:key}` names a key in a properties file.
        if path.to_string_lossy().contains(':') {
            return Err(io::Error::other("walpost reads whole files, and not their keys"));
        }
        Ok(PLACEHOLDER.to_owned())
    }

    fn is_readable_by_all(&self, _: &Path) -> bool {
        false
    }

    fn run_id(&self) -> String {
        Process.run_id()
    }
}

#[cfg(test)]
#[cfg(feature = "kafka")]
mod tests {
    use super::*;
    use crate::config::fake::Fake;
    use crate::debezium::import::convert;
    use walpost_import::given::InputFiles;
    use walpost_import::snapshot::Purpose;

    const CONNECTOR: &str = "connector.class=PostgresConnector\ndatabase.hostname=db\ndatabase.user=u\n\
        database.dbname=app\ntopic.prefix=app\nplugin.name=pgoutput\ntable.include.list=public.outbox\ntransforms=o\n\
        transforms.o.type=io.debezium.transforms.outbox.EventRouter\ntopic.creation.default.partitions=3\n\
        topic.creation.default.replication.factor=1\n";

    fn import(extra: &str) -> String {
        let mut files = InputFiles::default();
        files.read("f", &format!("{CONNECTOR}{extra}")).unwrap();
        with_errors_marked(convert(&files.connectors[0], &files, None, Purpose::Handover).unwrap()).toml
    }

    #[test]
    fn a_file_without_a_decide_comment_is_valid() {
        let environment = Fake::default().with_variable("PORT", "5432").with_variable("CODEC", "lz4");
        for extra in [
            "topic.creation.enable=true",
            "topic.creation.unlisted.partitions=2",
            "database.port=${env:PORT}\nproducer.override.compression.type=${env:CODEC}",
        ] {
            let toml = import(extra);
            assert!(!toml.contains("DECIDE"), "{toml}");
            config::parse(&toml, false, &environment).unwrap();
        }
    }

    #[test]
    fn each_rejected_line_gets_a_decide_comment() {
        for (extra, rejected) in [
            ("topic.creation.default.partitions=0", "\"default.partitions\" ="),
            ("database.port=postgres", "url ="),
            ("database.sslmode=maybe", "sslmode ="),
            ("database.hostname=${file:/etc/db.properties:host}", "url ="),
            ("database.hostname=${vault:db:host}", "url ="),
            ("transforms.o.route.topic.replacement=a b", "\"route.topic.replacement\" ="),
        ] {
            let toml = import(extra);
            let (_, after) = toml.split_once("\n# DECIDE ").unwrap_or_else(|| panic!("{toml}"));
            let next = after.lines().skip(1).find(|line| !line.starts_with('#')).unwrap();
            assert!(next.starts_with(rejected), "{toml}");
        }
    }
}
