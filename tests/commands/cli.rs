//! The command line of the real binary: its output, the stream that it goes to, and the exit code.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};

use walpost::exit::Exit;
use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Says;

use crate::support::rig::{LIMIT, Rig};
use crate::support::temp_dir::TempDir;
use crate::support::wording;

/// The exit code, standard output and standard error of a command.
struct CommandOutput {
    code: i32,
    output: String,
    errors: String,
}

fn walpost(arguments: &[&str], variables: &[(&str, &str)]) -> CommandOutput {
    let mut command = binary(arguments);
    command.envs(variables.iter().copied());
    let output = command.output().unwrap();
    CommandOutput {
        code: output.status.code().expect("killed by a signal"),
        output: String::from_utf8(output.stdout).unwrap(),
        errors: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Builds a command for the binary, without any inherited PostgreSQL or walpost environment variables.
fn binary(arguments: &[&str]) -> Command {
    let mut command = Command::new(&*crate::support::rig::WALPOST);
    let inherited = std::env::vars_os().map(|(name, _)| name);
    for name in inherited
        .filter(|name| name.to_string_lossy().starts_with("PG") || name.to_string_lossy().starts_with("WALPOST_"))
    {
        command.env_remove(name);
    }
    command.args(arguments).stdin(Stdio::null());
    command
}

const MINIMAL_CONFIG: &str = "[source]\nurl = \"postgres://walpost@127.0.0.1:1/app\"\n[[outbox]]\ntable = \"public.outbox\"\n[sink]\ntype = \"stdout\"\n";

#[test]
fn help_lists_commands_and_examples() {
    let CommandOutput { code, output, errors } = walpost(&["--help"], &[]);
    assert_eq!((code, errors.as_str()), (0, ""));
    for part in
        ["Set up", "init", "check", "checkpoint", "dlq", "Examples:", "walpost config new", "walpost config cli"]
    {
        assert!(output.says(part), "{part}: {output}");
    }
    assert!(!walpost(&["config", "--help"], &[]).output.contains("Markdown"));
    assert!(walpost(&["run", "-c", "/no/such/file"], &[]).errors.contains("walpost config new"));
    let run = walpost(&["run", "--help"], &[]);
    assert!(run.output.contains("WALPOST_CONFIG"), "{}", run.output);
}

#[test]
fn cli_reference_lists_every_exit_code() {
    let CommandOutput { code, output, errors } = walpost(&["config", "cli"], &[]);
    assert_eq!((code, errors.as_str()), (0, ""));
    for exit in Exit::ALL {
        assert!(output.contains(&format!("| {} | {} |", exit.code(), exit.meaning())), "{exit:?}: {output}");
    }
}

#[test]
fn generates_completions_and_manual_pages() {
    for (shell, word) in
        [("bash", "complete -F _walpost"), ("zsh", "#compdef walpost"), ("fish", "complete -c walpost")]
    {
        let CommandOutput { code, output, errors } = walpost(&["completions", shell], &[]);
        assert_eq!((code, errors.as_str()), (0, ""), "{shell}");
        assert!(output.says(word), "{shell}: {output}");
    }
    let directory = TempDir::new();
    let man = directory.path().join("man");
    std::fs::create_dir(&man).unwrap();
    assert_eq!(walpost(&["man", &man.display().to_string()], &[]).code, 0);
    let page = std::fs::read_to_string(man.join("walpost-run.1")).unwrap();
    assert!(page.contains("SIGTERM"), "{page}");
    let page = std::fs::read_to_string(man.join("walpost.1")).unwrap();
    assert!(page.contains(wording::HELP_EXIT_CODES) && page.contains(Exit::Configuration.meaning()), "{page}");
    for exit in Exit::ALL {
        assert!(page.contains(&format!(" {:>2}  ", exit.code())), "{exit:?}: {page}");
    }
    let CommandOutput { code, errors, .. } = walpost(&["man", "/no/such/folder"], &[]);
    assert!(code == 2 && errors.says("[output_failed]"), "{code}: {errors}");
}

#[test]
fn prints_the_inbox_the_codes_and_the_schema_without_a_configuration() {
    assert_eq!(walpost(&["config", "inbox"], &[]).output, walpost_inbox::SCHEMA);
    assert!(walpost(&["config", "codes"], &[]).output.contains("`slot_busy`"));
    let schema: serde_json::Value = walpost(&["config", "schema"], &[]).output.parse().unwrap();
    assert!(schema["properties"]["outbox"].is_object(), "{schema}");
}

#[test]
fn prints_the_package_version() {
    let CommandOutput { code, output, .. } = walpost(&["--version"], &[]);
    assert_eq!((code, output.trim()), (0, concat!("walpost ", env!("CARGO_PKG_VERSION"))));
}

#[test]
fn usage_errors_go_to_stderr_and_exit_with_2() {
    let cases: &[(&[&str], &str)] = &[
        (&[], "Usage:"),
        (&["runn"], "run"),
        (&["run", "--dry-run"], "--dry-run"),
        (&["init", "-c"], "--config"),
        (&["checkpoint"], "forget"),
        (&["checkpoint", "copy"], "--to"),
        (&["checkpoint", "copy", "--to", "slot"], "postgres … kafka … file:"),
        (&["dlq"], "replay"),
        (&["status", "postgres://me:hunter2@db/shop"], "'postgres://me:***@db/shop'"),
        (&["dlq", "show"], "<ID>"),
        (&["dlq", "show", "abc"], "walpost dlq list"),
        (&["config", "check", "walpost.toml"], "-c walpost.toml"),
        (&["import", "debezium", "a.json", "-c", "walpost.toml"], "--checkpoint"),
        (&["dlq", "list", "--state", "gone"], "[possible values: failed, unmarked, replay, drop, sent, dropped]"),
        (&["dlq", "list", "--since", "yesterday"], "90s, 30m, 2h, 7d"),
        (&["dlq", "list", "--outbox", "a.b.c"], "a.b.c … schema.table"),
    ];
    for (arguments, expected) in cases {
        let CommandOutput { code, output, errors } = walpost(arguments, &[]);
        assert_eq!((code, output.as_str()), (2, ""), "{arguments:?}: {errors}");
        assert!(errors.says(expected), "{arguments:?}: {errors}");
    }
}

#[test]
fn config_errors_print_one_line_each_and_exit_with_3() {
    let directory = TempDir::new();
    let path = directory.write("walpost.toml", "[source]\nslto = \"x\"\nslot = \"My-Slot\"\n");
    for arguments in [
        &["config", "check", "-c", &path][..],
        &["run", "-c", &path],
        &["init", "-c", &path],
        &["check", "-c", &path],
        &["checkpoint", "show", "-c", &path],
        &["checkpoint", "copy", "--to", "postgres", "--config", &path],
    ] {
        let CommandOutput { code, output, errors } = walpost(arguments, &[]);
        assert_eq!((code, output.as_str()), (3, ""), "{arguments:?}");
        let lines: Vec<_> = errors.lines().collect();
        assert_eq!(lines.len(), 5, "{errors}");
        assert!(lines[0].starts_with(&format!("{path}:1:1: source.url: [config_missing_key]")), "{errors}");
        assert!(lines[1].says(&format!("{path}:2:1: source.slto: [config_unknown_key] … `slot`")), "{errors}");
        assert!(
            lines[2].starts_with(&format!("{path}:3:1: source.slot: [config_invalid_value] \"My-Slot\"")),
            "{errors}"
        );
        assert!(lines[3].starts_with(&format!("{path}: outbox: [config_missing_key]")), "{errors}");
        assert!(lines[4].starts_with(&format!("{path}: sink.type: [config_missing_key]")), "{errors}");
    }
}

#[test]
fn missing_config_file_is_named_and_exits_with_3() {
    let CommandOutput { code, errors, .. } = walpost(&["run", "-c", "/none/walpost.toml"], &[]);
    assert_eq!(code, 3);
    let labels: Vec<_> = errors.lines().map(|line| line.split(':').next().unwrap()).collect();
    assert_eq!(labels, ["error", "cause", "hint"], "{errors}");
    assert!(errors.says("[config_unreadable] … /none/walpost.toml … No such file … WALPOST_CONFIG"), "{errors}");
}

#[test]
fn config_path_comes_from_flag_then_variable_then_working_directory() {
    let directory = TempDir::new();
    let good = directory.write("good.toml", MINIMAL_CONFIG);
    directory.write("walpost.toml", MINIMAL_CONFIG);
    let check = |arguments: &[&str], variables: &[(&str, &str)], working_directory: &Path| {
        let mut command = binary(arguments);
        let output = command.envs(variables.iter().copied()).current_dir(working_directory).output().unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    };
    let success =
        |file: &str| (Some(0), format!("{file}: valid; relay \"walpost\" publishes public.outbox to stdout\n"));
    let empty = TempDir::new();
    assert_eq!(check(&["config", "check"], &[], directory.path()), success("walpost.toml"));
    assert_eq!(check(&["config", "check"], &[("WALPOST_CONFIG", &good)], empty.path()), success(&good));
    assert_eq!(check(&["config", "check", "-c", &good], &[("WALPOST_CONFIG", "/none")], empty.path()), success(&good));
    assert_eq!(check(&["config", "check"], &[], empty.path()).0, Some(3));
}

#[test]
fn config_with_warnings_is_valid() {
    use std::os::unix::fs::PermissionsExt;
    let directory = TempDir::new();
    let path = directory.write(
        "walpost.toml",
        "[source]\nurl = \"postgres://u:hunter2@h/d\"\n[[outbox]]\ntable = \"outbox\"\n[sink]\ntype = \"stdout\"\n",
    );
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
    let CommandOutput { code, output, errors } = walpost(&["config", "check", "-c", &path], &[]);
    assert_eq!(code, 0, "{errors}");
    assert!(
        output.contains(": valid;") && !output.contains("hunter2") && !errors.contains("hunter2"),
        "{output}{errors}"
    );
    let lines: Vec<_> = errors.lines().collect();
    assert_eq!(lines.len(), 2, "{errors}");
    assert!(lines[0].contains("chmod 600") && lines[1].says("[config_schema_assumed] … public.outbox"), "{errors}");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(walpost(&["config", "check", "-c", &path], &[]).errors.lines().count(), 1);
}

#[test]
fn every_command_reports_unreachable_postgres_the_same_way() {
    let directory = TempDir::new();
    let path = directory.write("walpost.toml", MINIMAL_CONFIG);
    let pattern = r#"[postgres_unreachable] … 127.0.0.1:1 … "app" … "walpost" … Connection refused … source.url"#;
    for arguments in [&["init"][..], &["repair"], &["checkpoint", "show"], &["checkpoint", "forget"], &["dlq", "list"]]
    {
        let CommandOutput { code, errors, .. } = walpost(&[arguments, &["-c", &path]].concat(), &[]);
        assert_eq!(code, 12, "{arguments:?}: {errors}");
        assert_eq!(errors.count_lines(pattern), 1, "{arguments:?}: {errors}");
        assert_eq!(errors.matches("source.url").count(), 1, "{arguments:?}: {errors}");
    }
    for (command, code) in [("status", 10), ("check", 5)] {
        let result = walpost(&[command, "-c", &path], &[]);
        assert_eq!(result.code, code, "{command}: {}", result.output);
        assert_eq!(result.output.count_lines(pattern), 1, "{command}: {}", result.output);
    }
}

#[test]
#[ignore = "slow: waits for timeouts or retries"]
fn unreachable_brokers_are_named_and_exit_with_12() {
    let directory = TempDir::new();
    let kafka = "[sink]\ntype = \"kafka\"\n[sink.kafka]\n\"bootstrap.servers\" = \"127.0.0.1:1\"\n[checkpoint]\nstore = \"kafka\"\n";
    let path = directory.write("walpost.toml", &MINIMAL_CONFIG.replace("[sink]\ntype = \"stdout\"\n", kafka));
    let CommandOutput { code, errors, .. } = walpost(&["dlq", "list", "-c", &path], &[]);
    assert_eq!(code, 12, "{errors}");
    assert!(errors.says("[kafka_unreachable] … 127.0.0.1:1") && errors.contains("bootstrap.servers"), "{errors}");
}

/// Runs a command with the given standard output. Returns its exit code and standard error.
fn run_with_stdout(output: impl Into<Stdio>, arguments: &[&str]) -> (Option<i32>, String) {
    let mut child = binary(arguments).stdout(output).stderr(Stdio::piped()).spawn().unwrap();
    let mut errors = String::new();
    child.stderr.take().unwrap().read_to_string(&mut errors).unwrap();
    (child.wait().unwrap().code(), errors)
}

/// Asserts that each command reports a full disk on standard output, and treats a closed pipe as success.
#[track_caller]
fn assert_write_errors_are_reported(commands: &[&[&str]]) {
    for arguments in commands {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let (code, errors) = run_with_stdout(full, arguments);
        assert_eq!(code, Some(8), "{arguments:?}: {errors}");
        assert!(errors.says("error: … [output_failed] … No space left"), "{arguments:?}: {errors}");
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let (code, errors) = run_with_stdout(writer, arguments);
        assert!(code == Some(0) && !errors.contains("error"), "{arguments:?}: {code:?}: {errors}");
    }
}

#[test]
fn offline_commands_report_stdout_write_errors() {
    let directory = TempDir::new();
    let path = directory.write("walpost.toml", MINIMAL_CONFIG);
    let connector = directory.write(
        "connector.json",
        r#"{"name": "a", "config": {"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "database.hostname": "h",
            "database.user": "u", "database.dbname": "d", "topic.prefix": "t", "table.include.list": "public.outbox",
            "transforms": "outbox", "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter"}}"#,
    );
    assert_write_errors_are_reported(&[
        &["--help"],
        &["-h"],
        &["--version"],
        &["dlq", "replay", "--help"],
        &["config", "check", "-c", &path],
        &["config", "reference"],
        &["config", "cli"],
        &["config", "metrics"],
        &["config", "debezium"],
        &["completions", "bash"],
        &["import", "debezium", &connector],
    ]);
}

#[test]
#[ignore = "slow: extends offline_commands_report_stdout_write_errors"]
fn database_commands_report_stdout_write_errors() {
    let rig = Rig::ready("full", &["public.outbox"]);
    let path = rig.walpost.folder().join("walpost.toml").display().to_string();
    let relay = rig.start_streaming();
    rig.insert("key", 0, 1);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
    let copy = format!("file:{}", rig.walpost.folder().join("copy").display());
    let commands: &[&[&str]] = &[
        &["init", "--dry-run"],
        &["init"],
        &["check"],
        &["checkpoint", "show"],
        &["checkpoint", "copy", "--to", &copy],
        &["repair"],
        &["repair", "--json"],
        &["repair", "--adopt-slot"],
        &["dlq", "list"],
        &["dlq", "replay", "--all"],
        &["dlq", "drop", "--all"],
    ];
    let commands: Vec<Vec<&str>> = commands.iter().map(|command| [command, &["-c", &path][..]].concat()).collect();
    assert_write_errors_are_reported(&commands.iter().map(Vec::as_slice).collect::<Vec<_>>());
    // A command that fails keeps its own exit code.
    let full = File::options().write(true).open("/dev/full").unwrap();
    let (code, errors) = run_with_stdout(full, &["status", "--json", "-c", &path]);
    assert!(code == Some(10) && errors.says("[output_failed]"), "{code:?}: {errors}");
}
