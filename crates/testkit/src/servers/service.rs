//! A server process that can be killed and started again with the same command.

use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use super::process::Process;
use super::{Result, daemon, dependent};

const LIMIT: Duration = Duration::from_secs(180);

/// Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Service {
    name: &'static str,
    command: Command,
    log: PathBuf,
    /// The server counts as ready once it listens here.
    pub(crate) port: u16,
    process: Option<Process>,
}

impl Service {
    /// Starts the command in a directory, without waiting.
    pub(crate) fn spawn(name: &'static str, mut command: Command, dir: PathBuf, port: u16) -> Result<Self> {
        let log = dir.join(format!("{port}.log"));
        command.current_dir(dir);
        let mut service = Self { name, command, log, port, process: None };
        service.process = Some(service.new_process()?);
        Ok(service)
    }

    /// Waits until the server listens, and starts it first if it was killed.
    pub(crate) fn ensure_ready(&mut self) -> Result<()> {
        let process = self.process.take().map_or_else(|| self.new_process(), Ok)?;
        let is_ready = || TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).is_ok();
        daemon::wait_until_ready(self.name, self.process.insert(process), LIMIT, is_ready, || {
            daemon::log_text(&self.log)
        })
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub(crate) fn kill(&mut self) -> Result<()> {
        self.process.take().map_or(Ok(()), |mut process| process.kill(self.name))
    }

    fn new_process(&self) -> Result<Process> {
        let mut command = dependent(self.command.get_program());
        command.args(self.command.get_args());
        command.envs(self.command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        if let Some(dir) = self.command.get_current_dir() {
            command.current_dir(dir);
        }
        daemon::log_into(&mut command, &self.log, self.name)?;
        Process::spawn(command, self.name)
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // If this fails, the server dies with this process.
        let _ = self.kill();
    }
}
