//! Runs a Kubernetes API server with its etcd and controllers. Without a node, it creates pods but runs none.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::daemon::{self, Daemon};
use super::process::{Process, dependent, run};
use super::scratch::write_file;
use super::{Certificates, Result, Scratch, Tool, ports};

const START_LIMIT: Duration = Duration::from_secs(180);
const BIND_ERROR: &str = "address already in use";

/// An API server. Dropping it kills its processes and deletes their files.
#[derive(Debug)]
pub struct ApiServer {
    daemons: [Daemon; 3],
    dir: Scratch,
}

impl ApiServer {
    /// Starts the server.
    ///
    /// # Errors
    ///
    /// Fails if a program cannot be installed, or does not start.
    pub fn start() -> Result<Self> {
        let dir = Scratch::new("kubernetes")?;
        let (etcd, etcd_url) = start_etcd(dir.path())?;
        let server = start_server(dir.path(), &etcd_url)?;
        Ok(Self { daemons: [start_controllers(dir.path())?, server, etcd], dir })
    }

    /// Returns a command for kubectl or Helm that uses this server.
    ///
    /// # Errors
    ///
    /// Fails if the tool cannot be installed.
    pub fn command(&self, tool: Tool) -> Result<Command> {
        client(tool, self.dir.path())
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        for daemon in &mut self.daemons {
            // If this fails, the server dies with this process.
            let _ = daemon.kill9();
        }
    }
}

fn client(tool: Tool, dir: &Path) -> Result<Command> {
    let mut command = tool.command()?;
    // Inherited variables could select the developer's own cluster.
    command.env_clear().env("HOME", dir).env("KUBECONFIG", dir.join("kubeconfig"));
    Ok(command)
}

/// Starts etcd, and returns it with its client URL.
pub(super) fn start_etcd(dir: &Path) -> Result<(Daemon, String)> {
    const SERVER: &str = "etcd";
    let program = Tool::ETCD.path()?;
    let log = dir.join("etcd.log");
    daemon::first_start(SERVER, BIND_ERROR, &log, |_| {
        let url = format!("http://127.0.0.1:{}", ports::free()?);
        let peer = format!("http://127.0.0.1:{}", ports::free()?);
        let mut etcd = dependent(&program);
        etcd.current_dir(dir).args(["--data-dir=etcd", "--unsafe-no-fsync"]);
        etcd.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        etcd.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        etcd.arg(format!("--initial-cluster=default={peer}"));
        daemon::log_into(&mut etcd, &log, SERVER)?;
        let mut process = Process::spawn(etcd, SERVER)?;
        let ready = daemon::wait_until_logged(SERVER, &mut process, START_LIMIT, "ready to serve client", &log, 0);
        Ok((process, url, ready))
    })
}

fn start_server(dir: &Path, etcd_url: &str) -> Result<Daemon> {
    const SERVER: &str = "kube-apiserver";
    let program = Tool::API_SERVER.path()?;
    Tool::KUBECTL.path()?;
    let log = dir.join("server.log");
    let certificates = Certificates::make(dir)?;
    write_file(&dir.join("tokens.csv"), "test-token,admin,admin,system:masters\n")?;
    let (server, ()) = daemon::first_start(SERVER, BIND_ERROR, &log, |_| {
        let port = ports::free()?;
        write_file(&dir.join("kubeconfig"), &kubeconfig(port, &certificates.authority))?;
        let mut server = dependent(&program);
        server.current_dir(dir).args([
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--token-auth-file=tokens.csv",
            "--authorization-mode=RBAC",
            "--service-cluster-ip-range=10.96.0.0/24",
            &format!("--etcd-servers={etcd_url}"),
            &format!("--secure-port={port}"),
            &format!("--service-account-issuer=https://127.0.0.1:{port}"),
        ]);
        for option in ["--tls-cert-file", "--service-account-key-file"] {
            server.arg(option).arg(&certificates.certificate);
        }
        for option in ["--tls-private-key-file", "--service-account-signing-key-file"] {
            server.arg(option).arg(&certificates.key);
        }
        daemon::log_into(&mut server, &log, SERVER)?;
        let mut process = Process::spawn(server, SERVER)?;
        let is_ready = || query_readiness(dir).is_ok();
        let ready = daemon::wait_until_ready(SERVER, &mut process, START_LIMIT, is_ready, || daemon::log_text(&log));
        Ok((process, (), ready))
    })?;
    Ok(server)
}

fn start_controllers(dir: &Path) -> Result<Daemon> {
    const SERVER: &str = "kube-controller-manager";
    let log = dir.join("controllers.log");
    let (manager, ()) = daemon::first_start(SERVER, BIND_ERROR, &log, |_| {
        let mut manager = dependent(Tool::CONTROLLER_MANAGER.path()?);
        manager.current_dir(dir).args(["--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"]);
        manager.arg("--controllers=deployment,replicaset,job,disruption,serviceaccount,garbagecollector");
        daemon::log_into(&mut manager, &log, SERVER)?;
        let mut process = Process::spawn(manager, SERVER)?;
        let ready = daemon::wait_until_logged(SERVER, &mut process, START_LIMIT, "Caches are synced", &log, 0);
        Ok((process, (), ready))
    })?;
    Ok(manager)
}

fn query_readiness(dir: &Path) -> Result<()> {
    let mut kubectl = client(Tool::KUBECTL, dir)?;
    kubectl.args(["get", "--raw=/readyz", "--request-timeout=10s"]);
    run(kubectl, "kubectl").map(drop)
}

fn kubeconfig(port: u16, authority: &Path) -> String {
    format!(
        "apiVersion: v1
kind: Config
current-context: test
clusters: [{{ name: test, cluster: {{ server: 'https://127.0.0.1:{port}', certificate-authority: {authority:?} }} }}]
users: [{{ name: test, user: {{ token: test-token }} }}]
contexts: [{{ name: test, context: {{ cluster: test, user: test, namespace: test }} }}]
"
    )
}
