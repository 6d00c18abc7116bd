//! Converts one connector into one walpost.toml.

use super::converters::{self, Worker};
use super::draft::{Draft, Heading};
use super::encoding::{self, Encoding};
use super::given::{Connector, InputFiles, Runtime};
use super::manifest::STRIMZI_SECURITY;
use super::option_map::OptionMap;
use super::outboxes::Plan;
use super::producer::{self, Properties};
use super::router::{self, Chain, Routing};
use super::section::Section;
use super::snapshot::{self, Purpose};
use super::tables::{self, TableList};
use super::text::{has_reference, is_quoted, is_secret, literal};
use super::version::Version;
use super::{database, destination, insert_header, managed, messages, variables};
use crate::options::{self, CONNECTOR, Entry, PRODUCER, SERVER, Support, WORKER};
use walpost_core::codes;
use walpost_sink::Kind;

const CONNECTOR_CLASSES: [&str; 3] =
    ["io.debezium.connector.postgresql.PostgresConnector", "PostgresConnector", "Postgres"];

const QUOTES: &str = "the quotes are part of the value, as they are for Debezium; remove them and import again";

/// The result of importing a connector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Imported {
    /// The connector's name.
    pub name: String,
    /// The name for its file. All instances of Debezium Server have one connector name, so it is their container's.
    pub label: String,
    /// `topic.prefix`, under which Connect stores its offsets.
    pub prefix: String,
    /// The content of the walpost.toml.
    pub toml: String,
    /// The lines of `toml` that walpost rejects until the user has decided.
    pub undecided: Vec<String>,
}

impl Imported {
    /// Returns the file with its undecided lines left blank. They do not affect where the relay resumes.
    pub fn without_undecided(&self) -> String {
        // SASL settings are invalid without a supported mechanism, so a placeholder replaces an unsupported one.
        let blocked_mechanism = self.undecided.iter().find(|line| line.contains("sasl.mechanism\" = "));
        let lines = self.toml.lines().map(|line| match blocked_mechanism {
            Some(blocked) if blocked == line => r#""sasl.mechanism" = "PLAIN""#,
            Some(_) if line.starts_with("\"sasl.mechanism\" = ") => "",
            _ if self.undecided.iter().any(|undecided| undecided == line) => "",
            _ => line,
        });
        lines.fold(String::new(), |file, line| file + line + "\n")
    }
}

/// Converts a connector into a walpost.toml.
///
/// # Errors
/// The connector is not a PostgreSQL connector, or has no outbox event router.
pub fn import_for(
    connector: &Connector,
    everything: &InputFiles,
    version: Option<Version>,
    purpose: Purpose,
    destinations: &[&'static Kind],
) -> Result<Imported, String> {
    let mut options = connector.options.clone();
    refuse_quotes(&options)?;
    let class = options.take("connector.class").unwrap_or_default();
    let of_platform = match class.trim() {
        managed::CLASS => managed::rewrite(&mut options),
        known if CONNECTOR_CLASSES.contains(&known) => Section::default(),
        _ => {
            return Err(format!(
                "connector.class is {class}, but only Debezium's PostgreSQL connector can be imported"
            ));
        }
    };
    options.take("name");
    let deployment =
        if connector.runtime == Runtime::Connect { &everything.worker_deployment } else { &connector.deployment };
    let (version, version_reason) = detect_version(&options, version, deployment.version);
    let prefix = options.take("topic.prefix").or_else(|| options.take("database.server.name")).unwrap_or_default();
    let mut draft = Draft::default();
    if version > Version::CURRENT {
        draft.check(&format!(
            "Debezium {version} is newer than {}, the latest version that this importer knows. Its defaults may \
             differ, so compare the records with `walpost shadow`.",
            Version::CURRENT
        ));
    }
    let mut worker =
        if connector.runtime == Runtime::Connect { everything.worker.clone() } else { OptionMap::default() };
    let encoding = encoding::take(&mut options, &worker, &mut draft);
    let Chain { mut routings, undecided } = router::chain(&mut options, &worker, &prefix, version, &mut draft);
    if routings.is_empty() {
        return Err(
            "transforms does not include io.debezium.transforms.outbox.EventRouter, and walpost only publishes outbox \
             tables"
                .to_owned(),
        );
    }
    if routings.iter().filter_map(|routing| routing.section.get(router::PLACEMENT)).any(encoding::has_envelope) {
        draft.comment("The consumers expect Debezium's envelope.");
        draft.raw("accepted_warnings", &format!("[{:?}]", codes::ENVELOPE_CHANGES_PAYLOAD.name()));
    }
    database::source(&mut options, &mut draft);
    let is_given = !everything.worker_files.is_empty() || connector.runtime == Runtime::Server;
    let defaults = Worker { options: &worker, is_given };
    let mut connect = converters::connect(&mut options, (&prefix, encoding.is_some()), &defaults, version, &mut draft);
    encoding.iter().for_each(|encoding| connect.append(encoding.undecided.clone()));
    connect.append(undecided);
    connect.append(of_platform);
    deployment.report(&mut connect);
    block_unsupported(&mut options, version, &mut connect);
    let mut merged = worker.clone();
    connector.options.iter().for_each(|(name, value)| merged.put(name, value));
    block_unresolved(&merged, &mut connect);
    block_missing(&connector.options, &mut connect);
    block_omissions(&mut options, &connector.options, &mut connect);
    let destination = destination::find(&options, destinations).filter(|_| connector.runtime == Runtime::Server);
    let stream = destination.and_then(|kind| destination::take_stream(kind, &mut routings));
    outboxes(&mut options, (&routings, purpose), connect, encoding.as_ref(), &mut draft);
    match destination {
        Some(kind) => destination::sink(kind, stream.as_deref(), &mut options, &mut draft),
        None => kafka_sink(&mut options, &mut worker, connector.runtime, &mut draft),
    }
    last_steps(&mut draft);
    omit_remaining(&options, connector.runtime, version, &mut draft);
    omit_worker_options(&worker, &mut draft);
    let header = header(connector, everything, version, version_reason);
    let (toml, undecided) = draft.finish(&header);
    let label = connector.deployment.name.clone().unwrap_or_else(|| connector.name.clone());
    Ok(Imported { name: connector.name.clone(), label, prefix, toml, undecided })
}

/// Refuses quotes around the values that identify the connector and its transformations.
fn refuse_quotes(options: &OptionMap) -> Result<(), String> {
    let is_class = |name: &str| name.starts_with("transforms.") && name.ends_with(".type");
    let identifies = |name: &str| name == "connector.class" || name == "transforms" || is_class(name);
    match options.iter().find(|(name, value)| identifies(name) && is_quoted(value)) {
        Some((name, value)) => Err(format!("{name} is {value}: {QUOTES}")),
        None => Ok(()),
    }
}

/// Returns the Debezium version and the reason for choosing it. Without `requested`, infers it from the options or
/// the image.
fn detect_version(
    options: &OptionMap,
    requested: Option<Version>,
    of_image: Option<Version>,
) -> (Version, &'static str) {
    match (requested, of_image) {
        (Some(version), _) => (version, "set by --debezium-version"),
        (None, Some(version)) => (version, "the tag of the image; override with --debezium-version"),
        (None, None) if options.has("database.server.name") && !options.has("topic.prefix") => {
            (Version::LAST_WITH_SERVER_NAME, "inferred from database.server.name; override with --debezium-version")
        }
        (None, None) => (Version::CURRENT, "the latest version; override with --debezium-version"),
    }
}

/// Returns the comments at the top of the file.
fn header(connector: &Connector, everything: &InputFiles, version: Version, version_reason: &str) -> Vec<String> {
    let source = match connector.runtime {
        Runtime::Connect => format!("connector {:?} in {}", connector.name, connector.file),
        Runtime::Server => format!("Debezium Server's {}", connector.file),
    };
    let worker = match (connector.runtime, everything.worker_files.as_slice()) {
        (Runtime::Connect, [_, ..]) => {
            format!(" and the worker configuration in {}", everything.worker_files.join(", "))
        }
        _ => String::new(),
    };
    vec![
        format!(
            "Generated by `walpost import debezium` from {source}{worker}, for Debezium {version} ({version_reason})."
        ),
        "The comment above each key names the original option. Options without a key are listed at the end. For the \
         migration steps, see `walpost man --read handover`."
            .to_owned(),
    ]
}

/// Blocks the file where the connector leaves out data that walpost would publish. `all` includes the options that were
/// already taken from `options`.
fn block_omissions(options: &mut OptionMap, all: &OptionMap, connect: &mut Section) {
    let is_routed = |column: &str| {
        let names_column = |value: &str| value.split([',', ':']).any(|part| part.trim().eq_ignore_ascii_case(column));
        ["id", "aggregateid", "aggregatetype", "payload"].contains(&column.to_lowercase().as_str())
            || all.iter().any(|(name, value)| name.contains(".table.field") && names_column(value))
    };
    let excludes_routed = |entry: &str| entry.rsplit('.').next().is_some_and(is_routed);
    type Applies<'a> = &'a dyn Fn(&str) -> bool;
    let rules: [(&str, Applies<'_>, &str); 3] = [
        ("skipped.operations", &|entry| entry == "c", "the connector skips inserts, and walpost publishes them."),
        ("snapshot.mode", &|entry| entry == "initial_only", "the connector never streams, and walpost always does."),
        ("column.exclude.list", &excludes_routed, "if this excludes an outbox column, note that walpost publishes it."),
    ];
    for (name, applies, why) in rules {
        if let Some(value) = all.get(name).filter(|value| value.split(',').map(str::trim).any(applies)) {
            options.take(name);
            connect.block(name, value, why);
        }
    }
}

/// Blocks the file for each option that would be carried over with template syntax as its literal value.
fn block_unresolved(options: &OptionMap, connect: &mut Section) {
    const CARRIED: [&str; 9] = [
        "database.",
        "slot.name",
        "publication.name",
        "topic.prefix",
        "transforms.",
        "bootstrap.servers",
        "producer.",
        "debezium.sink.kafka.producer.",
        "plugin.name",
    ];
    let is_carried = |name: &str| {
        CARRIED.iter().any(|start| name.starts_with(start)) && !is_secret(name) && !name.starts_with("database.history")
    };
    for (name, value) in options.iter() {
        if is_quoted(value) && (is_carried(name) || (name.contains(".converter") && !is_secret(name))) {
            connect.block(name, value, &format!("{QUOTES}."));
            continue;
        }
        if !is_carried(name) {
            continue;
        }
        let is_replacement = name.ends_with(".replacement") || name.ends_with(".topic.format");
        if name == "plugin.name" && has_reference(value) {
            connect.block(
                name,
                value,
                "the plugin determines whether the slot can be reused; fill in its name and import again.",
            );
        } else if variables::is_unresolved(value, is_replacement) {
            let why = "the value looks like a placeholder, or includes a comment; write the real value in \
                       this file.";
            connect.block(name, value, why);
        }
    }
}

/// Blocks the file if its URL would have a placeholder for the host, the user or the database.
fn block_missing(options: &OptionMap, connect: &mut Section) {
    for name in ["database.hostname", "database.user", "database.dbname"] {
        if options.get(name).is_none_or(str::is_empty) {
            connect.block(name, "(not set)", "source.url has a placeholder for it; correct the URL.");
        }
    }
}

/// Where the events of an outbox come from.
enum Source<'a> {
    Table(&'a str),
    Messages(&'a str),
}

/// Writes an `[[outbox]]` section for each table and message prefix of each router.
fn outboxes(
    options: &mut OptionMap,
    (routings, purpose): (&[Routing], Purpose),
    mut connect: Section,
    encoding: Option<&Encoding>,
    draft: &mut Draft,
) {
    let (name, list) = ["table.include.list", "table.whitelist"]
        .iter()
        .find_map(|name| options.take(name).map(|list| (*name, list)))
        .unwrap_or(("table.include.list", String::new()));
    let listed = tables::listed(&list);
    let predicates: Vec<_> = routings.iter().map(|routing| &routing.predicate).collect();
    let mut plan = Plan::new(&listed, &predicates, options);
    let has_messages = routings.iter().any(|routing| routing.reads_messages);
    let prefixes = if has_messages { messages::take_prefixes(options, &mut connect) } else { Vec::new() };
    if !has_messages {
        plan.require_table();
    } else if list.is_empty() {
        connect.check("table.include.list is not set; if a table holds events too, add an [[outbox]] for it.");
    }
    if !plan.questions.is_empty() {
        connect.block(name, &list, &plan.questions.join(" "));
    }
    let (snapshot_mode, mut is_first) = (snapshot::take_mode(options, purpose), true);
    for (routing, found) in routings.iter().zip(&plan.tables) {
        let prefixes = prefixes.iter().filter(|_| routing.reads_messages).map(|prefix| Source::Messages(prefix));
        let sources: Vec<Source<'_>> = found.iter().map(|table| Source::Table(table)).chain(prefixes).collect();
        if sources.is_empty() {
            let why = "it receives no table.";
            draft.omit(Heading::Needless, "transforms", "an additional EventRouter", why);
        }
        for (index, source) in sources.iter().enumerate() {
            draft.section("[[outbox]]");
            if is_first {
                comment_on_tables(name, &listed, &plan, draft);
            }
            match source {
                Source::Table(table) => {
                    write_table(table, name, draft);
                    draft.comment(
                        "A fill, a replay and pruning need each row's time. Once the table has such a column:",
                    );
                    draft.comment("time_column = \"created_at\"");
                }
                Source::Messages(prefix) => messages::write_prefix(prefix, draft),
            }
            if let Some(column) = &routing.trace_column {
                draft.check(
                    "Debezium adds trace headers only under an OpenTelemetry agent; remove this key if it had none.",
                );
                draft.key("trace_column", column);
            }
            if let Some(column) = encoding.and_then(|encoding| encoding.type_column(&routing.section)) {
                draft.key("type_column", column);
            }
            insert_header::write(&routing.constant_headers, draft);
            routing.section.write("[outbox.router]", index == 0, draft);
            routing.rename.iter().for_each(|rename| rename.write("[outbox.regex_router]", index == 0, draft));
            if let (Some(mode), Source::Table(table)) = (&snapshot_mode, source) {
                let timestamp_column = routing.section.get("table.field.event.timestamp");
                let backfill = snapshot::backfill(mode, table, timestamp_column, options);
                backfill.write("[outbox.backfill]", true, draft);
            }
            connect.write("[outbox.connect]", is_first, draft);
            encoding.iter().for_each(|encoding| encoding.write(is_first, draft));
            is_first = false;
        }
    }
}

fn comment_on_tables(name: &str, listed: &TableList, plan: &Plan, draft: &mut Draft) {
    for pattern in &listed.patterns {
        draft.check(&format!(
            "{name} has the pattern {pattern}: add an [[outbox]] for each matching table. For a partitioned table, add \
             only the root."
        ));
    }
    if !plan.unrouted.is_empty() {
        let others = plan.unrouted.join(", ");
        draft.check(&format!(
            "{others}: captured, but not an outbox. walpost does not publish these changes; use a separate connector \
             and slot for them."
        ));
    }
    if !plan.auxiliary.is_empty() {
        draft.comment(&format!(
            "Omitted because walpost needs no heartbeat or signal table: {}.",
            plan.auxiliary.join(", ")
        ));
    }
}

fn write_table(table: &str, option: &str, draft: &mut Draft) {
    draft.comment(option);
    if table.chars().any(char::is_uppercase) {
        draft.check("Debezium ignores case in table names; spell the name as it is in the database.");
    }
    draft.raw("table", &tables::as_sql(table));
}

fn kafka_sink(options: &mut OptionMap, worker: &mut OptionMap, runtime: Runtime, draft: &mut Draft) {
    let prefix = match runtime {
        Runtime::Connect => "producer.override.",
        Runtime::Server => "debezium.sink.kafka.producer.",
    };
    let properties = Properties::new(&worker.take_prefixed("producer."), options.take_prefixed(prefix), prefix);
    // Connect ignores these options unless the default group is complete.
    let creates_topics = options.has("topic.creation.default.partitions")
        && options.has("topic.creation.default.replication.factor")
        && worker
            .get("topic.creation.enable")
            .is_none_or(|is_enabled| !is_enabled.trim().eq_ignore_ascii_case("false"));
    producer::sink(properties, (worker.take("bootstrap.servers").as_deref(), creates_topics), draft);
    if let Some(kind) = options.take("debezium.sink.type").filter(|kind| runtime == Runtime::Server && kind != "kafka")
    {
        let why = "walpost has no such sink; configure [sink] for one in `walpost man --read destinations`.";
        draft.block("debezium.sink.type", &kind, why);
    }
    if let Some(kind) = worker.take(STRIMZI_SECURITY) {
        let why = "Strimzi keeps the certificates and credentials in Secrets; add security.protocol and the ssl.* or \
                   sasl.* properties here.";
        draft.block(STRIMZI_SECURITY, &kind, why);
    }
    if creates_topics {
        topic_creation(&options.take_prefixed("topic.creation."), draft);
    }
}

/// Writes `[sink.topic_creation]`. Connect ignores the options that belong to no group.
fn topic_creation(options: &OptionMap, draft: &mut Draft) {
    draft.section("[sink.topic_creation]");
    let groups = options.get("groups").unwrap_or_default().split(',').map(str::trim);
    let prefixes: Vec<String> = groups.chain(["default"]).map(|group| format!("{group}.")).collect();
    for (name, value) in options.iter() {
        let full_name = format!("topic.creation.{name}");
        if name == "groups" || prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            draft.comment(&full_name);
            let translated = draft.translate(value);
            draft.option(name, &translated);
        } else if name == "enable" {
            draft.omit(Heading::Needless, &full_name, value, "a worker option, which Connect ignores in a connector.");
        } else {
            let why = "topic.creation.groups does not list its group, so Connect ignores it.";
            draft.omit(Heading::Needless, &full_name, value, why);
        }
    }
}

/// Writes a rejected line for each unsupported option that would change the records. Skips options that this Debezium
/// version ignores, because they have no effect.
fn block_unsupported(options: &mut OptionMap, version: Version, connect: &mut Section) {
    let is_undecided = |entry: &Entry| entry.fate == Support::Decide && !is_removed(entry, version);
    let found: Vec<_> = options
        .iter()
        .filter_map(|(name, _)| {
            Some((name.to_owned(), options::find(CONNECTOR, name).filter(|entry| is_undecided(entry))?))
        })
        .collect();
    for (name, entry) in found {
        let Some(value) = options.take(&name) else { continue };
        connect.undecided((&name, &value), &name, &literal(&value), entry.note);
    }
}

/// Returns whether the option was removed before `version`, which therefore ignores it.
fn is_removed(entry: &Entry, version: Version) -> bool {
    entry.until.parse().is_ok_and(|until: Version| version > until)
}

/// Lists the remaining connector options at the end of the file.
fn omit_remaining(options: &OptionMap, runtime: Runtime, version: Version, draft: &mut Draft) {
    for (name, value) in options.iter() {
        let server = if runtime == Runtime::Server { options::find(SERVER, name) } else { None };
        match options::find(CONNECTOR, name).or(server) {
            Some(entry) => draft.omit(entry.fate.into(), name, value, &note_for(entry, version)),
            None => {
                let guess = options::meant(CONNECTOR, name);
                let why = guess.map_or_else(|| "unknown option.".to_owned(), |known| format!("did you mean {known}?"));
                draft.omit(Heading::Unknown, name, value, &why);
            }
        }
    }
}

fn note_for(entry: &Entry, version: Version) -> String {
    if is_removed(entry, version) {
        format!("{} (Debezium versions after {} ignore it.)", entry.note, entry.until)
    } else {
        entry.note.to_owned()
    }
}

/// Lists the remaining worker options at the end of the file.
fn omit_worker_options(worker: &OptionMap, draft: &mut Draft) {
    for (name, value) in worker.iter() {
        let is_converter =
            ["key.converter", "value.converter", "header.converter"].iter().any(|key| name.starts_with(key));
        if is_converter {
            continue;
        }
        if let Some(entry) = options::find(WORKER, name) {
            draft.omit(entry.fate.into(), name, value, entry.note);
        } else if options::find(CONNECTOR, name).is_some_and(|entry| entry.fate == Support::Needless) {
            draft.omit(Heading::Needless, name, value, "a worker-wide option for all connectors.");
        } else if options::find(PRODUCER, name).is_some() {
            let why = "it only affects the worker's own connections. Producers use the `producer.` options.";
            draft.omit(Heading::Needless, name, value, why);
        } else {
            draft.omit(Heading::Unknown, name, value, "unknown option.");
        }
    }
}

/// Offers the settings of a new set-up. They are comments, because they would make a rollback to Debezium harder.
fn last_steps(draft: &mut Draft) {
    draft.section(
        "# Once you no longer need a rollback, follow the steps in `walpost man --read handover#finish-the-handover`.",
    );
    for line in [
        "If nothing else reads the publication, narrow it: walpost init --alter-publication only-outboxes",
        "When the application no longer deletes its rows, let walpost remove the published ones:",
        "[retention]",
        "older_than = \"7d\"",
        "[guard]",
        "rows_are_kept = true",
    ] {
        draft.comment(line);
    }
}
