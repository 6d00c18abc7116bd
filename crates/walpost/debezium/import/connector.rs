//! One connector, one file.

use super::converters::{self, Worker};
use super::draft::{Draft, Heading};
use super::given::{Connector, Everything, Given, Home};
use super::manifest::STRIMZI_SECURITY;
use super::outboxes::Plan;
use super::producer::{self, Properties};
use super::router::{self, Chain, Routing};
use super::section::Section;
use super::tables::{self, Listed};
use super::text::{has_reference, is_secret, literal};
use super::version::Version;
use super::{database, variables};
use crate::debezium::options::{self, CONNECTOR, Entry, PRODUCER, SERVER, Support, WORKER};

const CONNECTOR_CLASSES: [&str; 3] =
    ["io.debezium.connector.postgresql.PostgresConnector", "PostgresConnector", "Postgres"];

/// A connector made into a walpost.toml.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Imported {
    /// The connector's name.
    pub(crate) name: String,
    /// `topic.prefix`, under which Connect stores its offsets.
    pub(crate) prefix: String,
    /// The file.
    pub(crate) toml: String,
    /// Its lines that walpost refuses until somebody decides.
    pub(super) undecided: Vec<String>,
}

impl Imported {
    /// The file without what is to be decided, which has no part in where the relay goes on.
    pub(crate) fn without_undecided(&self) -> String {
        // SASL settings are invalid without a supported mechanism, so a placeholder replaces an unsupported one.
        let blocked_mechanism = self.undecided.iter().find(|line| line.contains("sasl.mechanism\" = "));
        let lines = self.toml.lines().filter_map(|line| match blocked_mechanism {
            Some(blocked) if blocked == line => Some(r#""sasl.mechanism" = "PLAIN""#),
            Some(_) if line.starts_with("\"sasl.mechanism\" = ") => None,
            _ => (!self.undecided.iter().any(|undecided| undecided == line)).then_some(line),
        });
        lines.fold(String::new(), |file, line| file + line + "\n")
    }
}

/// Makes a walpost.toml of a connector.
///
/// # Errors
/// Why it is none that walpost could stand in for.
pub(crate) fn import(
    connector: &Connector,
    everything: &Everything,
    version: Option<Version>,
) -> Result<Imported, String> {
    let mut options = connector.options.clone();
    let class = options.take("connector.class").unwrap_or_default();
    if !CONNECTOR_CLASSES.contains(&class.trim()) {
        return Err(format!(
            "its connector.class is {class}; only Debezium's connector for PostgreSQL can be imported"
        ));
    }
    options.take("name");
    let (version, how) = which_version(&options, version);
    let prefix = options.take("topic.prefix").or_else(|| options.take("database.server.name")).unwrap_or_default();
    let mut draft = Draft::default();
    let mut worker = if connector.home == Home::Connect { everything.worker.clone() } else { Given::default() };
    let Chain { routings, undecided } = router::chain(&mut options, &prefix, version, &mut draft);
    if routings.is_empty() {
        return Err("its transforms hold no outbox event router (io.debezium.transforms.outbox.EventRouter), and walpost publishes outboxes only".to_owned());
    }
    database::source(&mut options, &mut draft);
    let is_given = !everything.worker_files.is_empty() || connector.home == Home::Server;
    let mut connect =
        converters::connect(&mut options, &prefix, &Worker { options: &worker, is_given }, version, &mut draft);
    connect.append(undecided);
    leave_undecided(&mut options, version, &mut connect);
    let mut given = worker.clone();
    connector.options.iter().for_each(|(name, value)| given.put(name, value));
    block_unresolved(&given, &mut connect);
    block_missing(&connector.options, &mut connect);
    block_omissions(&mut options, &connector.options, &mut connect);
    outboxes(&mut options, &routings, connect, &mut draft);
    sink(&mut options, &mut worker, connector.home, &mut draft);
    leave_rest(&options, connector.home, version, &mut draft);
    leave_worker(&worker, &mut draft);
    let opening = opening(connector, everything, version, how);
    let (toml, undecided) = draft.finish(&opening);
    Ok(Imported { name: connector.name.clone(), prefix, toml, undecided })
}

/// What the configuration itself tells of the version, where nobody says it.
fn which_version(options: &Given, asked: Option<Version>) -> (Version, &'static str) {
    match asked {
        Some(version) => (version, "as --debezium-version says"),
        None if options.has("database.server.name") && !options.has("topic.prefix") => {
            (Version::LAST_WITH_SERVER_NAME, "because it has database.server.name; --debezium-version says otherwise")
        }
        None => (Version::CURRENT, "the newest; --debezium-version says otherwise"),
    }
}

fn opening(connector: &Connector, everything: &Everything, version: Version, how: &str) -> Vec<String> {
    let of = match connector.home {
        Home::Connect => format!("connector {:?} in {}", connector.name, connector.file),
        Home::Server => format!("Debezium Server's {}", connector.file),
    };
    let worker = match (connector.home, everything.worker_files.as_slice()) {
        (Home::Connect, [_, ..]) => format!(", with the worker's {}", everything.worker_files.join(", ")),
        _ => String::new(),
    };
    vec![
        format!("Made by `walpost import debezium` of {of}{worker}, for Debezium {version} ({how})."),
        "Above each key stands the option that it comes from; what has no key is at the end. How to hand over: docs/handover.md.".to_owned(),
    ]
}

/// Blocks the file where the connector leaves out data that walpost would publish. `all` includes the options that were
/// already taken from `options`.
fn block_omissions(options: &mut Given, all: &Given, connect: &mut Section) {
    let is_routed = |column: &str| {
        let names_it = |value: &str| value.split([',', ':']).any(|part| part.trim().eq_ignore_ascii_case(column));
        ["id", "aggregateid", "aggregatetype", "payload"].contains(&column.to_lowercase().as_str())
            || all.iter().any(|(name, value)| name.contains(".table.field") && names_it(value))
    };
    let excludes_routed = |entry: &str| entry.rsplit('.').next().is_some_and(is_routed);
    type Applies<'a> = &'a dyn Fn(&str) -> bool;
    let rules: [(&str, Applies<'_>, &str); 3] = [
        ("skipped.operations", &|entry| entry == "c", "the connector skips inserts, and walpost publishes them."),
        ("snapshot.mode", &|entry| entry == "initial_only", "the connector never streams, and walpost only streams."),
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
fn block_unresolved(options: &Given, connect: &mut Section) {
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
    for (name, value) in options.iter().filter(|(name, _)| is_carried(name)) {
        let is_replacement = name.ends_with(".replacement") || name.ends_with(".topic.format");
        if name == "plugin.name" && has_reference(value) {
            connect.block(
                name,
                value,
                "the plugin decides whether the slot can be reused; write its name and import again.",
            );
        } else if variables::is_unresolved(value, is_replacement) {
            let why = "the value looks like a placeholder, or includes quotes or a comment; write the real value in this file.";
            connect.block(name, value, why);
        }
    }
}

/// Blocks the file if its URL would have a placeholder for the host, the user or the database.
fn block_missing(options: &Given, connect: &mut Section) {
    for name in ["database.hostname", "database.user", "database.dbname"] {
        if options.get(name).is_none_or(str::is_empty) {
            connect.block(name, "(not set)", "source.url has a placeholder for it; correct the URL.");
        }
    }
}

/// One section for each table and router.
fn outboxes(options: &mut Given, routings: &[Routing], mut connect: Section, draft: &mut Draft) {
    let (name, list) = ["table.include.list", "table.whitelist"]
        .iter()
        .find_map(|name| options.take(name).map(|list| (*name, list)))
        .unwrap_or(("table.include.list", String::new()));
    let listed = tables::listed(&list);
    let predicates: Vec<_> = routings.iter().map(|routing| &routing.predicate).collect();
    let plan = Plan::new(&listed, &predicates, options);
    if !plan.doubts.is_empty() {
        connect.block(name, &list, &plan.doubts.join(" "));
    }
    let mut is_first = true;
    for (routing, found) in routings.iter().zip(&plan.tables) {
        if found.is_empty() {
            let why = "no table reaches it.";
            draft.leave(Heading::Needless, "transforms", "a further EventRouter", why);
        }
        for (index, table) in found.iter().enumerate() {
            draft.section("[[outbox]]");
            if is_first {
                comment_on_tables(name, &listed, &plan, draft);
            }
            if table.chars().any(char::is_uppercase) {
                draft.check("Debezium's lists match in any case; write the name as the catalogue has it.");
            }
            draft.raw("table", &tables::as_sql(table));
            routing.section.write("[outbox.router]", index == 0, draft);
            connect.write("[outbox.connect]", is_first, draft);
            is_first = false;
        }
    }
}

fn comment_on_tables(name: &str, listed: &Listed, plan: &Plan, draft: &mut Draft) {
    for pattern in &listed.patterns {
        draft.check(&format!("{name} has the pattern {pattern}: list the tables that it matches, one [[outbox]] each; of a partitioned table its root alone."));
    }
    if !plan.unrouted.is_empty() {
        let others = plan.unrouted.join(", ");
        draft.check(&format!("{others}: captured and no outbox; the changes of such tables are not published, and need a connector of their own, with a slot of its own."));
    }
    if !plan.auxiliary.is_empty() {
        draft.remark(&format!(
            "Left out, because walpost needs no heartbeat or signal table: {}.",
            plan.auxiliary.join(", ")
        ));
    }
    draft.remark(name);
}

fn sink(options: &mut Given, worker: &mut Given, home: Home, draft: &mut Draft) {
    let prefix = match home {
        Home::Connect => "producer.override.",
        Home::Server => "debezium.sink.kafka.producer.",
    };
    let properties = Properties::new(&worker.take_prefixed("producer."), options.take_prefixed(prefix), prefix);
    producer::sink(properties, worker.take("bootstrap.servers").as_deref(), draft);
    if let Some(kind) = options.take("debezium.sink.type").filter(|kind| home == Home::Server && kind != "kafka") {
        let why = "walpost publishes only to Kafka or standard output; configure [sink] for one of them.";
        draft.block("debezium.sink.type", &kind, why);
    }
    if let Some(kind) = worker.take(STRIMZI_SECURITY) {
        let why = "Strimzi keeps the certificates and credentials in Secrets; add security.protocol and the ssl.* or \
                   sasl.* properties here.";
        draft.block(STRIMZI_SECURITY, &kind, why);
    }
}

/// Leaves what cannot be had and changes what consumers get, as lines that walpost refuses. What Debezium ignores changes nothing.
fn leave_undecided(options: &mut Given, version: Version, connect: &mut Section) {
    let is_undecided = |entry: &Entry| entry.fate == Support::Decide && !is_gone(entry, version);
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

/// Whether Debezium ignores the option by now.
fn is_gone(entry: &Entry, version: Version) -> bool {
    entry.until.parse().is_ok_and(|until: Version| version > until)
}

/// Tells every option that nobody took.
fn leave_rest(options: &Given, home: Home, version: Version, draft: &mut Draft) {
    for (name, value) in options.iter() {
        let server = if home == Home::Server { options::find(SERVER, name) } else { None };
        match options::find(CONNECTOR, name).or(server) {
            Some(entry) => draft.leave(entry.fate.into(), name, value, &sentence(entry, version)),
            None => {
                let guess = options::meant(CONNECTOR, name);
                let why = guess.map_or_else(|| "nobody reads it.".to_owned(), |known| format!("was {known} meant?"));
                draft.leave(Heading::Unknown, name, value, &why);
            }
        }
    }
}

fn sentence(entry: &Entry, version: Version) -> String {
    if is_gone(entry, version) {
        format!("{} (Debezium ignores it since the version after {}.)", entry.note, entry.until)
    } else {
        entry.note.to_owned()
    }
}

/// Tells what the worker's file holds besides.
fn leave_worker(worker: &Given, draft: &mut Draft) {
    for (name, value) in worker.iter() {
        let is_converter =
            ["key.converter", "value.converter", "header.converter"].iter().any(|key| name.starts_with(key));
        if is_converter {
            continue;
        }
        if let Some(entry) = options::find(WORKER, name) {
            draft.leave(entry.fate.into(), name, value, entry.note);
        } else if options::find(CONNECTOR, name).is_some_and(|entry| entry.fate == Support::Needless) {
            draft.leave(Heading::Needless, name, value, "an option that workers have for all of their connectors.");
        } else if options::find(PRODUCER, name).is_some() {
            let why = "it concerns the worker's own connections; its producers have what begins with `producer.`.";
            draft.leave(Heading::Needless, name, value, why);
        } else {
            draft.leave(Heading::Unknown, name, value, "nobody reads it.");
        }
    }
}
