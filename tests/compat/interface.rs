//! Every command, flag, exit code, error code, configuration key, metric, HTTP route, JSON field, SQL function and
//! chart value of a release still exists, unless the changelog lists it as removed.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use saphyr::{LoadableYamlNode as _, Yaml};
use serde_json::Value;
use walpost::exit::Exit;
use walpost_testkit::relay::Relay;

use super::{fixture_paths, save};
use crate::support::rig::{LIMIT, Rig, WALPOST, eventually};
use crate::support::telemetry::{wait_for_status, wait_for_value, wait_until_ready};

/// One line for each name, such as `flag dlq list --json`.
type Names = BTreeSet<String>;

fn output_of(arguments: &[&str]) -> String {
    let output = Command::new(&*WALPOST).args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Adds the commands and their flags. The reference also lists those that `--help` hides.
fn add_commands(names: &mut Names) {
    let reference = output_of(&["config", "cli"]);
    let (commands, _) = reference.split_once("\n## Exit codes").unwrap();
    for heading in commands.lines().filter_map(|line| line.strip_prefix("### ")) {
        let words: Vec<&str> = heading.trim_matches('`').split(' ').collect();
        for length in 1..=words.len() {
            add_command(names, &words[..length]);
        }
    }
}

fn add_command(names: &mut Names, command: &[&str]) {
    let path = command.join(" ");
    if !names.insert(format!("command {path}")) {
        return;
    }
    for line in output_of(&[&command[1..], &["--help"]].concat()).lines() {
        if let Some(aliases) = line.trim().strip_prefix("[aliases: ").or(line.trim().strip_prefix("[alias: ")) {
            names.extend(aliases.trim_end_matches(']').split(", ").map(|flag| format!("flag {path} {flag}")));
        }
        if matches!(line.len() - line.trim_start().len(), 2 | 6) {
            let flags = line.split_whitespace().take_while(|word| word.starts_with('-'));
            names.extend(flags.map(|flag| format!("flag {path} {}", flag.trim_end_matches(','))));
        }
    }
}

fn add_configuration_keys(names: &mut Names) {
    let reference = output_of(&["config", "reference"]);
    let keys = reference.lines().filter_map(|line| line.strip_prefix("### "));
    names.extend(keys.map(|key| format!("key {}", key.replace('`', ""))));
}

fn add_metrics(names: &mut Names) {
    for row in output_of(&["config", "metrics"]).lines().filter(|line| line.starts_with("| `")) {
        let row = row.replace('`', "");
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let (name, labels, kind) = (cells[1], cells[2], cells[3]);
        names.insert(format!("metric {name} {kind}"));
        names.extend(labels.split(", ").filter(|label| !label.is_empty()).map(|label| format!("label {name} {label}")));
    }
}

/// Adds the JSON fields that the command reference lists, which include those of rare states.
fn add_documented_fields(names: &mut Names) {
    let reference = output_of(&["config", "cli"]).replace('`', "");
    for section in reference.split("\n### ") {
        let heading = section.lines().next().unwrap_or_default();
        let Some((command, _)) = heading.split_once(" --json") else { continue };
        let cells = section.lines().filter_map(|row| row.strip_prefix("| ")?.split(" | ").next());
        for cell in cells.filter(|cell| *cell != "Field") {
            // A cell such as `gap.from, .to` names the parent only once.
            let parent = cell.split(", ").next().unwrap().rsplit_once('.').map_or("", |(parent, _)| parent);
            for field in cell.split(", ") {
                let parent = if field.starts_with('.') { parent } else { "" };
                names.insert(format!("field {command} {parent}{field}"));
            }
        }
    }
}

/// Adds each parameter of each function with its position, because callers pass arguments by either.
fn add_sql_functions(names: &mut Names) {
    const PARAMETERS: &str = "
        SELECT format('function %s.%s %s %s %s', pronamespace::regnamespace, proname, position, name, type::regtype)
        FROM pg_proc, unnest(proargtypes::oid[], proargnames) WITH ORDINALITY AS parameter (type, name, position)
        WHERE pronamespace::regnamespace::text LIKE 'walpost%' AND type IS NOT NULL";
    let mut rig = Rig::empty("interface_sql");
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]));
    rig.call(&["init", "--with-outbox", "--partitioned", "--with-enqueue"]).assert_success();
    rig.sql(walpost_inbox::SCHEMA);
    names.extend(rig.sql(PARAMETERS).concat());
}

fn add_chart_values(names: &mut Names, prefix: &str, values: &Yaml<'_>) {
    for (name, value) in values.as_mapping().into_iter().flatten() {
        let path = format!("{prefix}.{}", name.as_str().unwrap());
        add_chart_values(names, &path, value);
        names.insert(path);
    }
}

/// Adds the path of every member of a JSON document.
fn add_fields(names: &mut Names, prefix: &str, value: &Value) {
    match value {
        Value::Object(members) => {
            for (name, member) in members {
                let path = format!("{prefix}.{name}");
                add_fields(names, &path, member);
                names.insert(path);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| add_fields(names, &format!("{prefix}[]"), item)),
        _ => {}
    }
}

/// Returns the data of the status page, once its lists have the relay's first samples.
fn page_data(relay: &Relay) -> String {
    let mut body = String::new();
    eventually("the first samples", || {
        body = relay.get("/status.json", LIMIT).unwrap().body;
        let data: Value = body.parse().unwrap();
        let details = &data["details"];
        data["history"][0].is_object()
            && details["topics"][0].is_object()
            && details["failed_rows"]["rows"][0].is_object()
    });
    body
}

/// Runs a relay over one good and one bad row, and adds the fields of all JSON that it produces.
fn add_json_fields(names: &mut Names) {
    let mut add = |source: &str, text: &str| {
        for document in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
            add_fields(names, &format!("json {source} "), &document.unwrap());
        }
    };
    let mut rig = Rig::ready("interface", &["public.outbox"]);
    rig.use_stdout();
    rig.configure(|config| config.set("log", "format", r#""json""#).unset("log", "level"));
    let relay = rig.start();
    wait_until_ready(&relay);
    rig.insert("good", 0, 1);
    rig.sql(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
         VALUES (gen_random_uuid(), 'illegal topic', 'bad', 'Changed', '{}', 0)",
    );
    wait_for_value(&relay, "walpost_dead_letters_open", &[], 1.0);
    wait_for_status(&rig, &relay, "a ready relay", |status| status["endpoint"]["ready"] == true);
    add("status", &rig.status_of(&relay, &["--json"]).output);
    add("dlq-list", &rig.call(&["dlq", "list", "--json"]).output);
    add("dlq-show", &rig.call(&["dlq", "show", "1", "--json"]).output);
    add("/readyz", &relay.get("/readyz", LIMIT).unwrap().body);
    add("/status.json", &page_data(&relay));
    assert_eq!(relay.get("/livez", LIMIT).unwrap().status, 200);
    let ended = relay.stop(LIMIT).unwrap();
    ended.assert_success();
    add("stdout-sink", &ended.output);
    add("log", &ended.log);
}

/// Returns the names in backticks under the changelog's headings "Removed".
fn removed_names() -> BTreeSet<String> {
    let changelog = fs::read_to_string("CHANGELOG.md").unwrap();
    let mut names = BTreeSet::new();
    for rest in changelog.split("\n### Removed\n").skip(1) {
        let section = rest.split("\n#").next().unwrap();
        let quoted = Vec::from_iter(section.split('`').skip(1).step_by(2));
        names.extend(quoted.iter().map(|name| (*name).to_owned()));
        // A key is followed by its section, as in "`constant_headers` of `[[outbox]]`".
        let keys = quoted.windows(2).filter(|pair| pair[1].starts_with('['));
        names.extend(keys.map(|pair| format!("{}.{}", pair[1].trim_matches(['[', ']']), pair[0])));
    }
    names
}

#[test]
fn every_released_name_still_exists() {
    let mut names: Names = Exit::ALL.iter().map(|exit| format!("exit {} {exit:?}", exit.code())).collect();
    names.extend(crate::support::sources::documented().iter().map(|code| format!("code {code}")));
    add_commands(&mut names);
    add_configuration_keys(&mut names);
    add_metrics(&mut names);
    add_json_fields(&mut names);
    add_documented_fields(&mut names);
    add_sql_functions(&mut names);
    let values = fs::read_to_string("deploy/helm/walpost/values.yaml").unwrap();
    add_chart_values(&mut names, "chart ", &Yaml::load_from_str(&values).unwrap()[0]);
    save("interface.txt", Vec::from_iter(names.iter().cloned()).join("\n") + "\n");
    let removed = removed_names();
    // A line ends with its name, as in `flag run --drain`. A flag also goes with its command.
    let is_removed = |line: &str| {
        let names = if line.starts_with("flag ") { 2 } else { 1 };
        line.rsplit(' ').take(names).any(|name| removed.contains(name))
    };
    for path in fixture_paths("interface.txt") {
        let released = fs::read_to_string(&path).unwrap();
        let missing: Vec<&str> = released.lines().filter(|line| !names.contains(*line) && !is_removed(line)).collect();
        assert!(missing.is_empty(), "names of {} are gone: {missing:#?}", path.display());
    }
}
