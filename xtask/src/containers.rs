//! `cargo xtask containers`: builds the image with Docker, and relays an event with the Compose file and the chart.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use walpost_testkit::servers::{Scratch, Tool, wait_until};

use crate::cargo::workspace;
use crate::dist::VERSION;
use crate::files::{output_of, text_of};
use crate::interrupt;
use crate::summary::Summary;

/// The Compose project and the kind cluster, whose name keeps them apart from a developer's own.
const NAME: &str = "walpost-containers-test";

const MARKER: &str = "the-test-event";
const DATABASE_LIMIT: Duration = Duration::from_mins(5);

pub(crate) fn run() -> Result<()> {
    let image = format!("walpost:{VERSION}");
    show(docker().args(["build", "--tag", &image, "."]))?;
    let mut summary = Summary::default();
    summary.step("the Compose file", "cargo xtask containers", || {
        let outcome = relay_with_compose();
        if outcome.is_err() {
            show(compose().arg("logs"))?;
        }
        outcome.and(show(compose().args(["down", "--volumes"])))
    })?;
    summary.step("the chart", "cargo xtask containers", || {
        let cluster = Cluster { home: Scratch::new("kind")? };
        show(cluster.command(Tool::KIND)?.args(["create", "cluster", "--name", NAME, "--wait", "5m"]))?;
        let outcome = cluster.relay_with_chart(&image);
        outcome.and(show(cluster.command(Tool::KIND)?.args(["delete", "cluster", "--name", NAME])))
    })?;
    summary.print();
    summary.ensure_passed()
}

fn insert() -> String {
    format!(
        "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('Order', '1', 'Made', '\"{MARKER}\"')"
    )
}

fn relay_with_compose() -> Result<()> {
    show(compose().args(["up", "--build", "--detach", "walpost"]))?;
    show(compose().args(["exec", "-T", "postgres", "psql", "-U", "postgres", "app", "-c", &insert()]))?;
    let mut consumer = compose();
    consumer.args(["exec", "-T", "kafka", "/opt/kafka/bin/kafka-console-consumer.sh"]);
    consumer.args(["--bootstrap-server", "kafka:9092", "--topic", "outbox.event.Order"]);
    consumer.args(["--from-beginning", "--max-messages", "1", "--timeout-ms", "120000"]);
    ensure_arrived(&text_of(&mut consumer)?)
}

/// A kind cluster with its own kubeconfig, so that no command can reach another cluster.
struct Cluster {
    home: Scratch,
}

impl Cluster {
    fn command(&self, tool: Tool) -> Result<Command> {
        let mut command = tool.command()?;
        command.env("KUBECONFIG", self.home.path().join("config")).current_dir(workspace());
        Ok(command)
    }

    fn relay_with_chart(&self, image: &str) -> Result<()> {
        output_of(self.command(Tool::KIND)?.args(["load", "docker-image", image, "--name", NAME]))?;
        start_postgres()?;
        let mut helm = self.command(Tool::HELM)?;
        helm.args(["install", "test", "deploy/helm/walpost", "--wait", "--timeout", "5m"]);
        for value in [
            "fullnameOverride=relay",
            "config.source.url=postgres://postgres@postgres:5432/postgres",
            "config.sink.type=stdout",
            "init.enabled=true",
            "init.args={--with-outbox}",
        ] {
            helm.args(["--set", value]);
        }
        show(&mut helm)?;
        kubectl(&["exec", "postgres", "--", "psql", "-U", "postgres", "-c", &insert()])?;
        kubectl(&["exec", "deployment/relay", "--", "walpost", "wait"])?;
        ensure_arrived(&kubectl(&["logs", "--selector", "app.kubernetes.io/name=walpost", "--tail", "1000"])?)
    }
}

fn start_postgres() -> Result<()> {
    let pod = ["run", "postgres", "--image", "postgres:17", "--env", "POSTGRES_HOST_AUTH_METHOD=trust"];
    kubectl(&[&pod[..], &["--port", "5432", "--expose", "--", "-c", "wal_level=logical"]].concat())?;
    // The image's temporary setup server listens only on the Unix socket.
    let is_ready = || kubectl(&["exec", "postgres", "--", "pg_isready", "-h", "127.0.0.1"]).is_ok();
    wait_until("PostgreSQL to start in the cluster", DATABASE_LIMIT, is_ready)?;
    Ok(())
}

/// Uses the node's own kubectl, because conda-forge has none for arm64.
fn kubectl(arguments: &[&str]) -> Result<String> {
    let mut kubectl = docker();
    kubectl.args(["exec", &format!("{NAME}-control-plane"), "kubectl", "--kubeconfig", "/etc/kubernetes/admin.conf"]);
    text_of(kubectl.args(arguments))
}

fn ensure_arrived(received: &str) -> Result<()> {
    ensure!(received.contains(MARKER), "the event did not arrive:\n{received}");
    Ok(())
}

fn docker() -> Command {
    let mut docker = Command::new("docker");
    docker.current_dir(workspace());
    docker
}

fn compose() -> Command {
    let mut compose = docker();
    // `up --build` would overwrite the image that this variable names.
    compose.args(["compose", "--project-name", NAME]).env_remove("WALPOST_IMAGE");
    compose
}

/// Runs a command with its output visible.
fn show(command: &mut Command) -> Result<()> {
    let status = interrupt::run(command)?;
    ensure!(status.success(), "{command:?} failed: {status}");
    Ok(())
}
