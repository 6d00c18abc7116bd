//! Runs the commands of `docs/tutorial.md` against real servers.

use std::fmt::Write as _;
use std::fs;
use std::net::TcpListener;
use std::process::Command;

use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Postgres, Scratch, kafka_tool, shared_kafka};

use crate::documentation::{blocks, read};
use crate::rig::{LIMIT, WALPOST};

/// Splits the `console` blocks into a shell script and the output that they show.
fn commands_and_output(page: &str) -> (String, String) {
    let (mut script, mut output) = (String::new(), String::new());
    let (mut is_continued, mut is_in_heredoc) = (false, false);
    for line in blocks(page, "console").into_iter().flat_map(str::lines) {
        let command = if is_continued || is_in_heredoc { Some(line) } else { line.strip_prefix("$ ") };
        writeln!(if command.is_some() { &mut script } else { &mut output }, "{}", command.unwrap_or(line)).unwrap();
        is_continued = line.ends_with('\\');
        is_in_heredoc = line.ends_with("<<'SQL'") || is_in_heredoc && line != "SQL";
    }
    (script, output)
}

/// Defines one of Kafka's scripts as a shell function.
fn kafka_script(name: &str, class: &str) -> String {
    let tool = kafka_tool(class).unwrap();
    let arguments: Vec<_> = tool.get_args().map(|argument| format!("'{}'", argument.display())).collect();
    format!("{name}() {{ java {} \"$@\"; }}\n", arguments.join(" "))
}

#[test]
fn tutorial_delivers_its_event_without_warnings() {
    let (postgres, directory) = (Postgres::start().unwrap(), Scratch::new("tutorial").unwrap());
    let page = read("docs/tutorial.md")
        .replace("localhost:5432", &format!("127.0.0.1:{}", postgres.endpoint().port()))
        .replace("localhost:9092", shared_kafka().bootstrap())
        .replace("outbox.event.Order", &format!("tutorial-{}", std::process::id()));
    let http = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let config = format!("{}\n[http]\nlisten = \"{http}\"\n", blocks(&page, "toml")[0]);
    fs::write(directory.path().join("walpost.toml"), config).unwrap();
    std::os::unix::fs::symlink(&*WALPOST, directory.path().join("walpost")).unwrap();

    let (commands, expected) = commands_and_output(&page);
    let script = [
        "set -ex\ntrap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n",
        &kafka_script("kafka-topics.sh", "org.apache.kafka.tools.TopicCommand"),
        &kafka_script("kafka-console-consumer.sh", "org.apache.kafka.tools.consumer.ConsoleConsumer"),
        &commands,
        // The relay must exit with code 0 after the tutorial's `kill`.
        "wait $!\n",
    ];
    let path =
        format!("{}:{}:{}", directory.path().display(), postgres.programs().display(), std::env::var("PATH").unwrap());
    let mut shell = Command::new("timeout");
    shell.arg(LIMIT.as_secs().to_string()).args(["bash", "-c", &script.concat()]);
    let result = shell.current_dir(directory.path()).env("PATH", path).output().unwrap();

    let (output, log) = (String::from_utf8_lossy(&result.stdout), String::from_utf8_lossy(&result.stderr));
    assert!(result.status.success(), "{output}\n{log}");
    assert!(!expected.is_empty() && output.contains(&expected), "{expected} is not in:\n{output}");
    // The test servers are not durable, which is worth a warning.
    let durability = ["[fsync_off]", "[topic_single_replica]", "[topic_min_insync_one]"];
    let is_unexpected = |line: &str| line.contains(" WARN walpost") && !durability.iter().any(|code| line.says(code));
    assert!(!log.lines().any(is_unexpected), "{log}");
}
