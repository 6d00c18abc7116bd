//! `cargo xtask services`: manages development servers that keep running after xtask exits.
//!
//! A state file in the cache records each server's process, address and data directory. The data is in the
//! temporary directory, because PostgreSQL's system user must be able to access it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use walpost_testkit::servers::{
    Identity, KAFKA_VARIABLE, Kafka, Need, POSTGRES_VARIABLE, Postgres, Signal, kafka_jars, services_folder,
    temporary_folder, wait_until,
};

use crate::interrupt;
use crate::packages::install;

/// A server that this command manages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Service {
    Postgres,
    Kafka,
}

/// All services in start order. They stop in reverse order.
const ALL: [Service; 2] = [Service::Postgres, Service::Kafka];

impl Service {
    fn name(self) -> &'static str {
        match self {
            Self::Postgres => "PostgreSQL",
            Self::Kafka => "Kafka",
        }
    }

    fn file(self) -> PathBuf {
        let name = match self {
            Self::Postgres => "postgres",
            Self::Kafka => "kafka",
        };
        services_folder().join("run").join(name)
    }

    /// Returns the signal that requests a fast, clean shutdown.
    fn stop_signal(self) -> Signal {
        match self {
            Self::Postgres => Signal::Interrupt,
            Self::Kafka => Signal::Terminate,
        }
    }
}

/// The state file of a started server. It has three lines: process, address and data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Running {
    identity: Identity,
    address: String,
    directory: PathBuf,
}

impl Running {
    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let identity = lines.next()?.parse().ok()?;
        let address = lines.next()?.to_owned();
        let directory = PathBuf::from(lines.next()?);
        // Reject relative paths, because this directory will be removed recursively.
        directory.is_absolute().then_some(Self { identity, address, directory })
    }

    fn to_text(&self) -> String {
        format!("{}\n{}\n{}\n", self.identity, self.address, self.directory.display())
    }
}

/// Starts the servers that are not running, and prints their addresses.
pub(crate) fn up(with_kafka: bool) -> Result<()> {
    install(if with_kafka { &[Need::Postgres, Need::Kafka] } else { &[Need::Postgres] })?;
    for service in ALL {
        if service == Service::Kafka && !with_kafka || find_running(service)?.is_some() {
            continue;
        }
        // Remove the data that a crashed server left.
        remove(service)?;
        let running = start(service)?;
        save_state(service, &running)?;
        if let Err(interrupted) = interrupt::check() {
            remove(service)?;
            return Err(interrupted.into());
        }
    }
    status()?;
    print_snippets()
}

/// Prints the state of each server.
pub(crate) fn status() -> Result<()> {
    for service in ALL {
        let name = service.name();
        match find_running(service)? {
            Some(Running { identity, address, directory }) => {
                say!(
                    "{name:<11} up    {address}  (process {}, data and log in {})",
                    identity.pid(),
                    directory.display()
                );
            }
            None => say!("{name:<11} down"),
        }
    }
    Ok(())
}

/// Stops all servers and removes their data.
pub(crate) fn down() -> Result<()> {
    for service in ALL.into_iter().rev() {
        let was_up = find_running(service)?.is_some();
        remove(service)?;
        say!("{:<11} {}", service.name(), if was_up { "stopped" } else { "was not running" });
    }
    Ok(())
}

fn start(service: Service) -> Result<Running> {
    let directory = temporary_folder().join(format!("walpost-services-{}", std::process::id())).join(service.name());
    let (identity, address) = match service {
        Service::Postgres => {
            let server = Postgres::builder().kept(&directory).start()?;
            (server.identity(), server.url("postgres"))
        }
        Service::Kafka => {
            let server = Kafka::builder().kept(&directory).start()?;
            (server.identity(), server.bootstrap().to_owned())
        }
    };
    let identity = identity.with_context(|| format!("{} exited immediately after starting", service.name()))?;
    Ok(Running { identity, address, directory })
}

fn save_state(service: Service, running: &Running) -> Result<()> {
    let file = service.file();
    let directory = file.parent().unwrap_or(Path::new(""));
    fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    fs::write(&file, running.to_text()).with_context(|| format!("cannot write {}", file.display()))
}

/// Reads the service's state file. The process may have exited since.
fn load_state(service: Service) -> Result<Option<Running>> {
    let file = service.file();
    let Some(text) = fs::read_to_string(&file)
        .map(Some)
        .or_else(absent)
        .with_context(|| format!("cannot read {}", file.display()))?
    else {
        return Ok(None);
    };
    let running = Running::parse(&text);
    running
        .map(Some)
        .with_context(|| format!("{} is corrupt; stop the server manually, then delete the file", file.display()))
}

fn absent(error: std::io::Error) -> std::io::Result<Option<String>> {
    if error.kind() == std::io::ErrorKind::NotFound { Ok(None) } else { Err(error) }
}

fn find_running(service: Service) -> Result<Option<Running>> {
    Ok(load_state(service)?.filter(|running| running.identity.is_alive()))
}

/// Stops the service if it is running, and removes its data and state file.
fn remove(service: Service) -> Result<()> {
    let Some(running) = load_state(service)? else { return Ok(()) };
    let wait_for_exit =
        |limit| wait_until(&format!("{} to exit", service.name()), limit, || !running.identity.is_alive());
    running.identity.signal(service.stop_signal())?;
    if wait_for_exit(Duration::from_secs(20)).is_err() {
        running.identity.signal(Signal::Kill)?;
        wait_for_exit(Duration::from_secs(10))?;
    }
    if running.directory.exists() {
        fs::remove_dir_all(&running.directory)
            .with_context(|| format!("cannot remove {}", running.directory.display()))?;
    }
    if let Some(parent) = running.directory.parent() {
        // This fails, as intended, while the other service's data is still there.
        let _ = fs::remove_dir(parent);
    }
    fs::remove_file(service.file()).with_context(|| format!("cannot remove {}", service.file().display()))
}

/// Prints snippets to paste into a shell and into a configuration file.
fn print_snippets() -> Result<()> {
    let postgres = find_running(Service::Postgres)?.map(|running| running.address);
    let kafka = find_running(Service::Kafka)?.map(|running| running.address);
    say!("\nTo use these servers from a shell or in tests:");
    for (variable, address) in [(POSTGRES_VARIABLE, &postgres), (KAFKA_VARIABLE, &kafka)] {
        if let Some(address) = address {
            say!("  export {variable}='{address}'");
        }
    }
    say!("\nFor walpost.toml:");
    if let Some(url) = &postgres {
        say!("  [source]\n  url = \"{url}\"");
    }
    if let Some(bootstrap) = &kafka {
        say!("  [sink]\n  type = \"kafka\"\n  [sink.kafka]\n  \"bootstrap.servers\" = \"{bootstrap}\"");
        let java = format!("java -cp '{}/*'", kafka_jars().display());
        say!("\nTo create a topic and consume from it:");
        say!(
            "  {java} org.apache.kafka.tools.TopicCommand --bootstrap-server {bootstrap} --create --topic outbox.event.Order --partitions 3"
        );
        say!(
            "  {java} org.apache.kafka.tools.consumer.ConsoleConsumer --bootstrap-server {bootstrap} --topic outbox.event.Order --from-beginning --formatter-property print.key=true --formatter-property print.headers=true"
        );
    }
    say!("\n`cargo xtask services down` stops the servers and removes their data.");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_file_round_trips() {
        let identity = Identity::of(std::process::id()).unwrap();
        let running = Running { identity, address: "127.0.0.1:1".to_owned(), directory: PathBuf::from("/a folder/b") };
        assert_eq!(Running::parse(&running.to_text()), Some(running));
    }

    #[test]
    fn rejects_corrupt_state_file() {
        for text in ["", "1-2", "1-2\nx", "x\ny\n/z", "1-2\ny\nrelative", "1-2\ny\n"] {
            assert_eq!(Running::parse(text), None, "{text:?}");
        }
    }
}
