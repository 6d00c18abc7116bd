//! Checks the docs and the container files against the program: commands, links, settings and examples.
//!
//! These tests do not build or run a container; `packages::image` does.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use saphyr::{LoadableYamlNode, Yaml};
use walpost::config::reference;

use crate::support::manual::{anchor, assert_valid, blocks, documents, read, root};
use crate::support::rig::WALPOST;

/// Returns the inline code spans, outside fenced blocks.
fn code_spans(text: &str) -> Vec<&str> {
    let prose = text.split("```").step_by(2);
    prose.flat_map(|prose| prose.split('`').skip(1).step_by(2)).collect()
}

/// Returns the help of a command, or `None` if the command does not exist.
fn help(words: &[&str]) -> Option<String> {
    let output = Command::new(&*WALPOST).args(words).arg("--help").output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

fn strings<'a>(node: &'a Yaml<'_>) -> Vec<&'a str> {
    node.as_sequence().unwrap().iter().map(|word| word.as_str().unwrap()).collect()
}

/// Returns the value at a path of nested keys.
#[track_caller]
fn at<'a, 'input>(node: &'a Yaml<'input>, path: &[&str]) -> &'a Yaml<'input> {
    path.iter()
        .fold(node, |node, key| node.as_mapping_get(key).unwrap_or_else(|| panic!("{key} of {path:?} is missing")))
}

#[track_caller]
fn text<'a>(node: &'a Yaml<'_>, path: &[&str]) -> &'a str {
    at(node, path).as_str().unwrap_or_else(|| panic!("{path:?} is not a string"))
}

/// Returns the Compose services with their names.
fn services<'a>(compose: &'a Yaml<'_>) -> Vec<(&'a str, &'a Yaml<'a>)> {
    let services = at(compose, &["services"]).as_mapping().unwrap();
    services.iter().map(|(name, service)| (name.as_str().unwrap(), service)).collect()
}

/// Returns walpost's configuration from the Compose file, with `$$` unescaped.
fn composed_config(compose: &Yaml<'_>) -> String {
    let content = text(compose, &["configs", "walpost", "content"]);
    let unescaped = content.replace("$$", "");
    assert!(!unescaped.contains('$'), "a single $ is replaced before walpost sees it; write $$");
    content.replace("$$", "$")
}

#[test]
fn compose_configuration_is_valid_and_matches_the_services() {
    let source = read("docker-compose.yml");
    let documents = Yaml::load_from_str(&source).unwrap();
    let compose = &documents[0];
    let config = composed_config(compose);
    assert_valid(&config, "docker-compose.yml");
    let database = text(compose, &["services", "postgres", "environment", "POSTGRES_DB"]);
    let password = text(compose, &["services", "postgres", "environment", "POSTGRES_PASSWORD"]);
    assert!(config.contains(&format!("postgres://postgres@postgres:5432/{database}")), "{config}");
    for service in ["init", "walpost"] {
        assert_eq!(text(compose, &["services", service, "environment", "PGPASSWORD"]), password);
    }
    let advertised = text(compose, &["services", "kafka", "environment", "KAFKA_ADVERTISED_LISTENERS"]);
    let bootstrap = advertised.strip_prefix("PLAINTEXT://").unwrap().split(',').next().unwrap();
    assert!(config.contains(&format!("\"bootstrap.servers\" = \"{bootstrap}\"")), "{config}");
    assert!(strings(at(compose, &["services", "postgres", "command"])).contains(&"wal_level=logical"));
    assert!(config.contains("[sink.topic_creation]"), "{config}");
}

#[test]
fn compose_dependencies_exist_and_can_complete() {
    let source = read("docker-compose.yml");
    let documents = Yaml::load_from_str(&source).unwrap();
    let compose = &documents[0];
    let services = services(compose);
    for (name, service) in &services {
        let waits = service.as_mapping_get("depends_on").and_then(Yaml::as_mapping);
        for (other, condition) in waits.into_iter().flatten() {
            let other = other.as_str().unwrap();
            let (_, awaited) =
                services.iter().find(|(name, _)| *name == other).unwrap_or_else(|| panic!("{name}: {other}"));
            match text(condition, &["condition"]) {
                "service_healthy" => assert!(awaited.as_mapping_get("healthcheck").is_some(), "{other} has no check"),
                // A service that restarts never completes, so its dependents would never start.
                "service_completed_successfully" => assert!(awaited.as_mapping_get("restart").is_none(), "{other}"),
                condition => panic!("{name}: {condition}"),
            }
        }
        let image = text(service, &["image"]);
        if service.as_mapping_get("build").is_some() {
            assert_eq!(text(service, &["build", "context"]), ".", "{name}");
            assert_eq!(image, "${WALPOST_IMAGE:-}", "{name}");
        } else {
            assert!(
                image.rsplit_once(':').is_some_and(|(_, tag)| tag.contains(|c: char| c.is_ascii_digit())),
                "{image}"
            );
        }
    }
    // The image's temporary setup server listens only on the Unix socket.
    let probe = strings(at(compose, &["services", "postgres", "healthcheck", "test"]));
    assert!(probe.windows(2).any(|pair| pair == ["-h", "127.0.0.1"]), "{probe:?}");
}

/// Returns the Dockerfile's instructions, with continuation lines joined.
fn instructions() -> Vec<(String, String)> {
    let source = read("Dockerfile").replace("\\\n", " ");
    let lines = source.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
    lines.map(|line| line.split_once(' ').map(|(word, rest)| (word.to_owned(), rest.to_owned())).unwrap()).collect()
}

fn arguments_of<'a>(instructions: &'a [(String, String)], name: &str) -> Vec<&'a str> {
    instructions.iter().filter(|(word, _)| word == name).map(|(_, rest)| rest.as_str()).collect()
}

#[test]
fn image_uses_the_pinned_toolchain_and_build_dependencies() {
    let instructions = instructions();
    let stages = arguments_of(&instructions, "FROM");
    let [compiler, "scratch AS binary", runtime] = stages[..] else { panic!("{stages:?}") };
    let toolchain = read("rust-toolchain.toml");
    let channel = toolchain.split('"').nth(1).unwrap();
    assert!(compiler.starts_with(&format!("rust:{channel}-")), "{stages:?} is not {channel}");
    // The binary links against the first stage's glibc and runs on the last stage's.
    assert!(compiler.contains("bookworm") && runtime.contains("bookworm"), "{stages:?}");
    let commands = arguments_of(&instructions, "RUN");
    let installed: BTreeSet<&str> = commands[0].split_whitespace().collect();
    // OpenSSL's Configure needs Perl, and librdkafka's configure script needs a C and a C++ compiler.
    for package in ["perl", "make", "g++"] {
        assert!(installed.contains(package), "{package} is missing: {installed:?}");
    }
    let build = commands.iter().find(|command| command.contains("cargo build")).unwrap();
    assert_eq!(arguments_of(&instructions, "ARG"), ["PROFILE=dist"]);
    for word in ["--profile \"$PROFILE\"", "--locked", "--package walpost", "--features vendored"] {
        assert!(build.contains(word), "{build}");
    }
    assert!(read("Cargo.toml").contains(
        "
vendored = ["
    ));
    let pinned = format!("RUSTUP_TOOLCHAIN={channel}");
    assert!(arguments_of(&instructions, "ENV").contains(&pinned.as_str()));
    assert_eq!(arguments_of(&instructions, "COPY")[0], ". .");
    let ignored = read(".dockerignore");
    for needed in ["Cargo.lock", "Cargo.toml", "crates", "migrations", "rust-toolchain.toml", "xtask"] {
        assert!(
            root().join(needed).exists() && ignored.lines().any(|line| line.strip_prefix('!') == Some(needed)),
            "{needed}"
        );
    }
}

#[test]
fn image_runs_existing_commands_as_non_root() {
    let instructions = instructions();
    let arguments = |name: &str| {
        let list = arguments_of(&instructions, name)[0];
        serde_json::from_str::<Vec<String>>(list).unwrap()
    };
    assert_eq!(arguments("ENTRYPOINT"), ["tini", "-s", "--", "walpost"]);
    assert!(arguments_of(&instructions, "COPY").contains(&"--from=binary /walpost /usr/local/bin/walpost"));
    assert_ne!(arguments_of(&instructions, "USER"), ["root"]);
    let user = arguments_of(&instructions, "USER")[0];
    assert!(user.split(':').all(|id| id.parse::<u32>().is_ok_and(|id| id > 0)), "runAsNonRoot rejects USER {user}");
    let config =
        arguments_of(&instructions, "ENV").into_iter().find_map(|pair| pair.strip_prefix("WALPOST_CONFIG=")).unwrap();
    let source = read("docker-compose.yml");
    let documents = Yaml::load_from_str(&source).unwrap();
    let mut commands = vec![arguments("CMD")];
    for (name, service) in
        services(&documents[0]).iter().filter(|(_, service)| service.as_mapping_get("build").is_some())
    {
        let mounted = at(service, &["configs"]).as_sequence().unwrap();
        assert!(mounted.iter().any(|mount| text(mount, &["target"]) == config), "{name}");
        let command = service.as_mapping_get("command").map(strings).unwrap_or_default();
        commands.push(command.into_iter().map(str::to_owned).collect());
    }
    for command in commands {
        let words: Vec<&str> = command.iter().map(String::as_str).filter(|word| !word.starts_with('-')).collect();
        let help = help(&words).unwrap_or_else(|| panic!("{command:?}"));
        assert!(command.iter().filter(|word| word.starts_with('-')).all(|flag| help.contains(flag)), "{command:?}");
    }
}

#[test]
fn documented_configurations_are_valid() {
    let mut whole = 0;
    for (path, text) in documents() {
        for block in blocks(&text, "toml") {
            let mut config = String::new();
            let is_whole = block.contains("[source]") && block.contains("[[outbox]]");
            if block.contains("[source]") {
                whole += 1;
            } else {
                config += "[source]\nurl = \"postgres://walpost@127.0.0.1:5432/app\"\n";
            }
            if !block.contains("[[outbox]]") {
                config += "[[outbox]]\ntable = \"public.outbox\"\n";
            }
            let reconciles = block.contains("[reconcile]");
            if (reconciles || block.contains("[sink.topic_creation]")) && !block.contains("[sink.kafka]") {
                config += "[sink.kafka]\n\"bootstrap.servers\" = \"127.0.0.1:9092\"\n";
            }
            if block.starts_with("[sink.webhook.") {
                config += "[sink]\ntype = 'webhook'\n[sink.webhook]\nurl = 'https://example.com'\n";
            } else if block.starts_with("[sink.redis.") {
                config += "[sink]\ntype = 'redis'\n[sink.redis]\nurl = 'redis://127.0.0.1'\n";
            } else if (reconciles || block.contains("[sink.")) && !block.contains("[sink]") {
                config += "[sink]\ntype = \"kafka\"\n";
            } else if !block.contains("[sink") && !is_whole {
                config += "[sink]\ntype = \"stdout\"\n";
            }
            // Top-level keys must come before all sections.
            let config = if block.starts_with('[') { config + block } else { format!("{block}\n{config}") };
            assert_valid(&config, &path.display().to_string());
        }
    }
    assert!(whole >= 2, "the README and the manual each show a whole configuration");
}

/// Returns the fixed default of a key, as the reference spells it.
fn default_of<'a>(reference: &'a str, key: &str) -> Option<&'a str> {
    let (_, entry) = reference.split_once(&format!("### `{key}`\n\n"))?;
    let (_, default) = entry.lines().next()?.split_once("default: `")?;
    default.split('`').next()
}

#[test]
fn no_sample_sets_a_key_to_its_default() {
    let reference = reference::render();
    assert_eq!(default_of(&reference, "source.mode"), Some("\"wal\""));
    let mut samples = documents();
    for path in [
        "docker-compose.yml",
        "deploy/systemd/walpost.toml",
        "examples/walpost.toml",
        "examples/walpost.test.toml",
        "examples/shop/walpost.toml",
    ] {
        samples.push((path.into(), read(path)));
    }
    for (path, text) in &samples {
        let mut section = "";
        for line in text.lines().map(str::trim) {
            if line.starts_with('[') && line.ends_with(']') {
                section = line.trim_matches(['[', ']']);
            } else if let Some((key, rest)) = line.split_once(" = ") {
                let value = rest.split(" #").next().map(str::trim);
                assert_ne!(default_of(&reference, &format!("{section}.{key}")), value, "{}: {line}", path.display());
            }
        }
    }
}

/// Returns the arguments of each invocation of `program` in the docs.
fn invocations(program: &str) -> BTreeSet<(PathBuf, String)> {
    let mut found = BTreeSet::new();
    for (path, text) in documents() {
        let consoles = blocks(&text, "console");
        let typed = consoles.iter().flat_map(|block| block.lines()).filter_map(|line| line.strip_prefix("$ "));
        for command in typed.chain(code_spans(&text)) {
            if let Some(rest) = command.strip_prefix(program).filter(|rest| rest.is_empty() || rest.starts_with(' ')) {
                let rest = rest.split(['#', '>', '|']).next().unwrap().trim();
                found.insert((path.clone(), rest.to_owned()));
            }
        }
    }
    found
}

fn is_subcommand(word: &&str) -> bool {
    word.starts_with(|first: char| first.is_ascii_lowercase())
        && word.chars().all(|c| c.is_ascii_lowercase() || c == '-')
}

fn flags(command: &str) -> impl Iterator<Item = &str> {
    command.split_whitespace().filter(|word| word.starts_with('-')).map(|word| word.split('=').next().unwrap_or(word))
}

#[test]
fn documented_commands_and_flags_exist() {
    let commands = invocations("walpost");
    assert!(commands.len() > 8, "{commands:?}");
    let mut pages = std::collections::BTreeMap::new();
    for (path, command) in commands {
        let words: Vec<&str> = command.split_whitespace().take_while(is_subcommand).collect();
        let page = pages.entry(words.join(" ")).or_insert_with(|| help(&words));
        let help = page.as_ref().unwrap_or_else(|| panic!("{}: walpost {command}", path.display()));
        for flag in flags(&command) {
            assert!(help.contains(flag), "{}: walpost {command}: {flag}", path.display());
        }
    }
}

/// A fence at the end of another line closes nothing, so the rest of the page would be shown as code.
#[test]
fn code_blocks_are_closed() {
    for (path, text) in documents() {
        let fences: Vec<&str> = text.lines().filter(|line| line.contains("```")).collect();
        for fence in &fences {
            assert!(fence.trim_start().starts_with("```"), "{}: {fence}", path.display());
        }
        assert!(fences.len().is_multiple_of(2), "{}: a code block has no end", path.display());
    }
}

#[test]
fn links_resolve() {
    let mut count = 0;
    for (path, text) in documents() {
        for target in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if target.contains("://") {
                continue;
            }
            count += 1;
            let (file, section) = target.split_once('#').unwrap_or((target, ""));
            let linked = match file {
                "" => path.clone(),
                file => path.parent().unwrap_or(Path::new("")).join(file),
            };
            assert!(root().join(&linked).exists(), "{}: {target}", path.display());
            // A link without an anchor may point to an image.
            if section.is_empty() {
                continue;
            }
            let page = read(&linked);
            let mut headings = page.lines().filter(|line| line.starts_with('#'));
            let is_found = headings.any(|line| anchor(line.trim_start_matches('#')) == section);
            assert!(is_found, "{}: {target}", path.display());
        }
    }
    assert!(count > 3, "only {count} links");
}

#[test]
fn documented_paths_exist() {
    let directories = ["crates/", "docs/", "tests/", "xtask/", "migrations/", ".ci/", "benches/", "fuzz/"];
    let mut count = 0;
    for (path, text) in documents() {
        for span in
            code_spans(&text).into_iter().filter(|span| directories.iter().any(|directory| span.starts_with(directory)))
        {
            count += 1;
            assert!(root().join(span).exists(), "{}: {span}", path.display());
        }
    }
    assert!(count > 5, "only {count} files");
}

#[test]
fn documented_settings_exist() {
    let manual = reference::render();
    let sections = ["source", "outbox", "checkpoint", "sink", "limits", "retry", "stop", "http", "log"];
    let mut count = 0;
    // The JSON fields in the CLI reference look like settings.
    for (path, text) in documents().into_iter().filter(|(path, _)| !path.ends_with("cli.md")) {
        for span in code_spans(&text) {
            let is_setting = span.split_once('.').is_some_and(|(section, key)| {
                sections.contains(&section) && key.chars().all(|c| c.is_ascii_lowercase() || c == '_')
            });
            if is_setting {
                count += 1;
                assert!(manual.contains(&format!("### `{span}`")), "{}: {span}", path.display());
            }
        }
    }
    assert!(count > 5, "only {count} settings");
}

#[test]
fn cli_reference_is_current() {
    let output = Command::new(&*WALPOST).args(["config", "cli"]).output().unwrap();
    let is_current = read("docs/cli.md").as_bytes() == output.stdout;
    assert!(is_current, "docs/cli.md is stale; run: walpost config cli > docs/cli.md");
}
