//! Runs the commands of the manual in a shell.

use std::fmt::Write as _;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Scratch, Tool, kafka_tool};

use crate::support::manual::blocks;
use crate::support::rig::{LIMIT, WALPOST};

/// Splits the `console` blocks into a shell script and the output that they show.
pub(crate) fn commands_and_output(page: &str) -> (String, String) {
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

/// Returns a section of a page, up to the next heading of the second level.
#[track_caller]
pub(crate) fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("\n## {heading}\n")).expect(heading);
    rest.split("\n## ").next().unwrap()
}

/// An empty directory, and a `PATH` with walpost.
pub(crate) struct Shell {
    directory: Scratch,
    prelude: String,
}

/// What a script has printed.
pub(crate) struct Printed {
    pub(crate) output: String,
    pub(crate) log: String,
}

impl Shell {
    pub(crate) fn new() -> Self {
        let directory = Scratch::new("shell").unwrap();
        let prelude = format!("PATH='{}':$PATH\n", directory.path().display());
        symlink(&*WALPOST, directory.path().join("walpost")).unwrap();
        Self { directory, prelude }
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Adds a line that runs before each script.
    pub(crate) fn before(&mut self, line: &str) {
        writeln!(self.prelude, "{line}").unwrap();
    }

    pub(crate) fn add_tool(&mut self, name: &str, tool: Tool) {
        let command = tool.command().unwrap();
        self.before(&format!("{name}() {{ '{}' \"$@\"; }}", command.get_program().display()));
    }

    pub(crate) fn add_kafka_scripts(&mut self) {
        for (name, class) in [
            ("kafka-topics.sh", "org.apache.kafka.tools.TopicCommand"),
            ("kafka-console-consumer.sh", "org.apache.kafka.tools.consumer.ConsoleConsumer"),
        ] {
            let tool = kafka_tool(class).unwrap();
            let arguments: Vec<_> = tool.get_args().map(|argument| format!("'{}'", argument.display())).collect();
            self.before(&format!("{name}() {{ java {} \"$@\"; }}", arguments.join(" ")));
        }
    }

    /// Runs a script, in which every command must succeed.
    #[track_caller]
    pub(crate) fn run(&self, script: &str) -> Printed {
        let script = format!("{}set -ex\ntrap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n{script}", self.prelude);
        let mut shell = Command::new("timeout");
        shell.arg(LIMIT.as_secs().to_string()).args(["bash", "-c", &script]);
        let result = shell.current_dir(self.directory()).output().unwrap();
        let [output, log] = [result.stdout, result.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        assert!(result.status.success(), "{output}\n{log}");
        Printed { output, log }
    }

    /// Runs the commands of a page, which must print the lines that it shows.
    #[track_caller]
    pub(crate) fn follow(&self, page: &str) -> Printed {
        let (commands, expected) = commands_and_output(page);
        let printed = self.run(&commands);
        assert!(!expected.is_empty(), "the page shows no output");
        for line in expected.lines() {
            let pattern = line.trim_matches([' ', '…']);
            assert!(printed.output.says(pattern), "{line} is not in:\n{}\n{}", printed.output, printed.log);
        }
        printed
    }
}
