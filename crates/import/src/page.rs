//! Renders `docs/debezium.md` from the option tables that the importer and the configuration loader use.

use std::fmt::Write;

use walpost_core::util::options::KnownOption;
use walpost_core::{connect, router};

use super::options::{Group, Support, groups};

const INTRODUCTION: &str = "\
# Debezium and walpost

<!-- Generated: `walpost config debezium > docs/debezium.md`. A test fails when it is stale. -->

walpost publishes the same topic, key, value and headers as Debezium's PostgreSQL connector with the Outbox Event
Router, except in the cases that [Record format and differences](compatibility.md) describes.
This page lists the deliberate differences, and how walpost supports each
Debezium option. It describes Debezium 3.8.0 with its default settings. The record format is that of 3.6.1, and
[some cases differ in later versions](compatibility.md#differences-from-later-versions).

`walpost import debezium` uses the same tables to convert a connector's configuration into a walpost.toml.
[handover.md](handover.md) explains how to migrate and how to roll back.

| support | meaning |
|---|---|
| same | The option has the same meaning. The note says where to set it. |
| better | walpost achieves the same purpose in another way, which the note explains. |
| needless | walpost does not need the option. |
| cannot | Not supported, but consumers get the same outbox records without it. |
| decide | Not supported, and consumers would get different records. walpost rejects the imported file until you \
    decide what to do. |

The versions column shows which Debezium versions have the option, starting from 0.9. It is empty for Kafka's options.

## Where walpost differs on purpose

| case | Debezium | walpost | reason |
|---|---|---|---|
| restart \
    | searches the WAL for the last row's LSN. Before 3.7, it could lose rows that share that LSN (COPY) \
    | resumes at a commit, and identifies a row by its transaction and its position in it \
    | no row is lost, however it was written |
| slot was advanced or recreated \
    | continues, unless `offset.mismatch.strategy` is `trust_offset` (since 3.4). Since 3.8, it logs a warning \
    | refuses to start, and says what to do \
    | data loss must not go unnoticed |
| snapshot \
    | `initial` publishes every row that is still in the table \
    | only with `[outbox.backfill]`, which publishes them in order and resumes after a crash \
    | after a handover, the older rows were already published |
| idle outbox \
    | the slot can retain WAL, unless you set up a heartbeat or `lsn.flush.mode=connector_and_driver` (since 3.4) \
    | the slot follows the server's WAL while no records are pending \
    | this needs no heartbeat table, query or record |
| crash \
    | duplicates up to a minute of traffic (`offset.flush.interval.ms`), with new timestamps \
    | duplicates up to a second, with the same bytes, ids and timestamps \
    | consumers can recognize duplicates |
| record timestamp \
    | the processing time, unless you name a column \
    | the commit time, unless you name a column \
    | a duplicate has the same timestamp |
| `table.field.event.timestamp` \
    | accepts only `timestamp`, and the task fails on other types \
    | accepts `timestamp`, `timestamptz`, and integers in milliseconds \
    | real tables use these types |
| context headers \
    | adds four to every record, unless turned off \
    | adds none, unless `extended.headers.enabled = true` \
    | few consumers need them, and the importer keeps them if the connector sent them |
| no converter is set \
    | uses the worker's converters \
    | publishes text, JSON and `bytea` unchanged \
    | the payload belongs to the application |
| bad row \
    | the task fails, or drops the row silently (`errors.tolerance=all`) \
    | reports the row with its reason, and never skips it silently \
    | events must not be lost |
| two columns for one field, an unknown placement, or a replacement that names a missing group of a catch-all pattern \
    | fails on every row \
    | reports all of these errors at startup \
    | the error is in the configuration, not in a row |
| an update changes the primary key, and the publication includes updates \
    | publishes it like an insert, with a `__debezium.oldkey` header \
    | treats it as an update, according to `table.op.invalid.behavior` \
    | an outbox row is published once, when it is inserted |
| column type unknown to Debezium (composite types, multiranges, `pg_lsn`, arrays of domains, …) \
    | omits the column, and the task fails if an option refers to it \
    | publishes PostgreSQL's text output \
    | the text needs no guessing |
| a domain over an enum, in any column \
    | the task fails \
    | treats it as the enum | |
| envelope schema after ALTER TABLE \
    | keeps the first row's schema, and the task fails if a type changed \
    | uses the current row's schema \
    | a schema must match its value |
| a row names a partition that does not exist \
    | hangs forever while its status is running \
    | reports a bad row | |
| `table.expand.json.payload` cannot expand a payload (numbers beyond 64 bits, arrays of mixed types) \
    | publishes the text as a JSON string. Before 3.7, the task could fail \
    | publishes the payload unchanged, if that needs no guessing \
    | one unusual document should not stop delivery |
| envelope schema name \
    | uses the first route's name for all routes with the same schema \
    | gives each route its own name \
    | the name should not depend on which row came first |
| old option names \
    | ignores them silently once they are removed \
    | accepts them with a warning \
    | an old configuration keeps its meaning |
| producer \
    | not idempotent, one request in flight \
    | idempotent, one request in flight for each partition \
    | it is faster, and retries create no duplicates |
| lost database connection \
    | retries without limit (`errors.max.retries`), every ten seconds \
    | retries without limit, after a delay that grows from 100 ms to 30 s \
    | a short outage causes only a short delay |
| publication \
    | FOR ALL TABLES by default, which needs a superuser \
    | only inserts into the outbox tables \
    | the server decodes and sends nothing else |
| latency \
    | about 500 ms by default (`poll.interval.ms`) \
    | publishes a row as soon as the server sends it | |

walpost does not reproduce output that varies between runs of Debezium itself:

- Java's object strings for binary values (`[B@1b2c`)
- the order of fields when objects of different shapes in an array are merged
- `runId`, which is new for each process

walpost writes a floating-point number in the shortest form that parses back to the same value, as Java 19 and later do.
Java 17 writes a few numbers with more digits.
";

/// Renders the page as Markdown.
#[must_use]
pub fn render() -> String {
    let mut page = String::from(INTRODUCTION);
    page.push_str(
        "\n## Router options\n\n\
         These options keep their names and meaning, and go in `[outbox.router]`. \
         [configuration.md](configuration.md) describes each one.\n\n\
         | option | default | support |\n|---|---|---|\n",
    );
    for option in router::Mapping::known() {
        row(&mut page, &[&code(option.name), &default_of(option), Support::Same.word()]);
    }
    page.push_str(
        "\nwalpost accepts these old names with a warning. Current Debezium versions ignore them.\n\n\
         | old name | ignored since | current name |\n|---|---|---|\n",
    );
    for former in router::Mapping::former() {
        row(&mut page, &[&code(former.name), former.gone, &code(former.now)]);
    }
    page.push_str(
        "\n## Serialization options\n\n\
         These options keep their names and go in `[outbox.connect]`, as do the converters' options.\n\n\
         | option | default in walpost |\n|---|---|\n",
    );
    for option in connect::Options::known() {
        row(&mut page, &[&code(option.name), &default_of(option)]);
    }
    for group in groups() {
        render_group(&mut page, group);
    }
    page
}

fn render_group(page: &mut String, group: &Group) {
    let _ = write!(page, "\n## {}\n\n", group.title);
    if !group.about.is_empty() {
        let _ = write!(page, "{}\n\n", group.about);
    }
    page.push_str("| option | default | versions | support | note |\n|---|---|---|---|---|\n");
    for entry in group.entries {
        let default = if entry.default.is_empty() { String::new() } else { code(entry.default) };
        row(page, &[&code(entry.name), &default, &entry.versions(), entry.fate.word(), entry.note]);
    }
}

fn default_of<O>(option: &KnownOption<O>) -> String {
    option.default.map(code).unwrap_or_default()
}

fn code(text: &str) -> String {
    format!("`{text}`")
}

/// Appends a table row. Writing to a `String` cannot fail.
fn row(page: &mut String, cells: &[&str]) {
    let cells: Vec<String> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();
    let _ = writeln!(page, "| {} |", cells.join(" | "));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options;

    #[test]
    fn lists_every_option() {
        let page = render();
        let names = options::groups().flat_map(|group| group.entries).map(|entry| entry.name);
        let names = names.chain(router::Mapping::known().iter().map(|option| option.name));
        let names = names.chain(router::Mapping::former().iter().map(|former| former.name));
        let names = names.chain(connect::Options::known().iter().map(|option| option.name));
        for name in names {
            assert!(page.contains(&format!("| `{name}` |")), "{name}");
        }
    }

    #[test]
    fn serialization_options_are_in_the_connector_table() {
        for option in connect::Options::known() {
            let entry = options::find(options::CONNECTOR, option.name);
            assert_eq!(entry.map(|entry| entry.fate), Some(Support::Same), "{}", option.name);
        }
    }
}
