//! Lints the code that clippy cannot see, and checks the types of the status page's script.

use std::fs;
use std::process::Command;

use walpost_testkit::servers::{Need, Scratch, Tool, install};

const SCRIPT: &str = include_str!("../../crates/walpost/telemetry/page/script.js");
const DENO_OPTIONS: &str =
    r#"{"compilerOptions": {"checkJs": true, "strict": true, "lib": ["dom", "dom.iterable", "es2022"]}}"#;

#[test]
fn scripts_pass_their_linters_and_type_checks() {
    let scratch = Scratch::new("scripts").unwrap();
    let files = [
        ("script.js", SCRIPT),
        ("deno.json", DENO_OPTIONS),
        ("receiver.py", include_str!("../fixtures/traces/receiver.py")),
        ("webhook_receiver.py", include_str!("../../examples/webhook/receiver.py")),
        ("shop.py", include_str!("../fixtures/libraries/django/shop.py")),
        ("writer.js", include_str!("../fixtures/libraries/pg-outbox/writer.js")),
        ("tls_receiver.py", include_str!("../fixtures/destinations/tls_receiver.py")),
        ("registry_reader.py", include_str!("../fixtures/registry/reader.py")),
        ("cloudevents_reader.py", include_str!("../fixtures/cloudevents/reader.py")),
    ];
    files.iter().for_each(|(name, text)| fs::write(scratch.path().join(name), text).unwrap());
    for (tool, arguments) in [
        (Tool::DENO, &["check", "--no-remote", "script.js"][..]),
        (Tool::DENO, &["lint", "script.js", "writer.js"]),
        (Tool::WEBHOOK_PYTHON, &["-m", "mypy", "--strict", "webhook_receiver.py"]),
        (Tool::RUFF, &["check", "--select", "E4,E7,E9,F,B,ANN", "."]),
    ] {
        let mut command = tool.command().unwrap();
        command.args(arguments).current_dir(scratch.path()).env("DENO_DIR", scratch.path().join("cache"));
        let output = command.env("DENO_NO_UPDATE_CHECK", "1").env("NO_COLOR", "1").output().unwrap();
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        assert!(output.status.success(), "{arguments:?}:\n{stdout}{stderr}");
    }
}

#[test]
fn redis_script_passes_luacheck() {
    install(&[Need::Luacheck]).unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/crates/redis/src/transport/append.lua");
    let arguments = [script, "--std", "lua51", "--read-globals", "redis", "KEYS", "ARGV"];
    let output = Command::new("luacheck").args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}
