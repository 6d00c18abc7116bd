//! The lints of single scripts, and of the files that deploy and release walpost.

use std::process::Command;

use anyhow::{Result, ensure};
use walpost_testkit::servers::{Scratch, Tool};

use crate::cargo::{target_directory, workspace};
use crate::{files, interrupt};

const STATUS_PAGE: &str = "crates/walpost/telemetry/page/script.js";
const DENO_OPTIONS: &str =
    r#"{"compilerOptions": {"checkJs": true, "strict": true, "lib": ["dom", "dom.iterable", "es2022"]}}"#;

const WEBHOOK_RECEIVER: &str = "examples/webhook/receiver.py";
const PUBSUB_PUBLISHER: &str = "crates/bench/src/pubsub/publisher.py";

pub(super) fn python() -> Result<()> {
    let mut ruff = Tool::RUFF.command()?;
    ruff.args(["check", "--isolated", "--no-cache", "--target-version", "py315", "--select", "E4,E7,E9,F,B,ANN"]);
    ruff.args([WEBHOOK_RECEIVER, PUBSUB_PUBLISHER, "tests"]);
    // These programs have their own settings.
    run(ruff.args(["--exclude", "frameworks"]))?;
    run(mypy()?.arg(WEBHOOK_RECEIVER))?;
    // Google's client is in another environment. It has annotations, but no `py.typed` that declares them.
    let python = Tool::PUBSUB_PYTHON.command()?;
    run(mypy()?.args([PUBSUB_PUBLISHER, "--follow-untyped-imports", "--python-executable"]).arg(python.get_program()))
}

fn mypy() -> Result<Command> {
    let mut mypy = Tool::WEBHOOK_PYTHON.command()?;
    mypy.args(["-m", "mypy", "--strict", "--cache-dir"]).arg(target_directory()?.join("mypy"));
    Ok(mypy)
}

pub(super) fn javascript() -> Result<()> {
    let scratch = Scratch::new("deno")?;
    let options = scratch.path().join("deno.json");
    files::write(&options, DENO_OPTIONS)?;
    for arguments in
        [["check", "--no-remote", STATUS_PAGE], ["lint", STATUS_PAGE, "tests/fixtures/libraries/pg-outbox/writer.js"]]
    {
        let mut deno = Tool::DENO.command()?;
        deno.env("DENO_DIR", scratch.path().join("cache")).env("DENO_NO_UPDATE_CHECK", "1");
        run(deno.args(arguments).arg("--config").arg(&options))?;
    }
    Ok(())
}

pub(super) fn lua() -> Result<()> {
    run(Command::new("luacheck").args([
        "crates/redis/src",
        "--std",
        "lua51",
        "--read-globals",
        "redis",
        "KEYS",
        "ARGV",
    ]))
}

pub(super) fn workflows() -> Result<()> {
    run(&mut Tool::ACTIONLINT.command()?)
}

pub(super) fn deploy() -> Result<()> {
    run(Tool::HELM.command()?.args(["lint", "--strict", "deploy/helm/walpost"]))?;
    run(Tool::PROMTOOL.command()?.args(["check", "config", "--lint-fatal", "deploy/prometheus/prometheus.yml"]))
}

fn run(command: &mut Command) -> Result<()> {
    let status = interrupt::run(command.current_dir(workspace()))?;
    ensure!(status.success(), "{} failed ({status}); its findings are above", command.get_program().display());
    Ok(())
}
