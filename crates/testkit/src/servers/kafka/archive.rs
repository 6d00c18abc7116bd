//! Creates a class data sharing archive of the broker's classes, which halves the startup time of every later broker.

use std::fs;
use std::time::Duration;

use super::Kafka;
use crate::servers::install::kafka_archive;
use crate::servers::jars::KAFKA;
use crate::servers::scratch::create_dir;
use crate::servers::{Error, Result};

/// The shutdown timeout, which includes the time to write the archive.
const LIMIT: Duration = Duration::from_secs(120);

/// Creates the archive unless it exists. A broker's JVM writes it on exit, and it is then renamed into place.
pub(in crate::servers) fn create_if_missing() -> Result<()> {
    let _lock = KAFKA.lock()?;
    let archive = kafka_archive();
    if archive.is_file() {
        return Ok(());
    }
    eprintln!("starting Kafka once to create its class data sharing archive");
    create_dir(&KAFKA.dir())?;
    let partial = archive.with_extension("partial");
    let mut kafka = Kafka::builder().start_installed(&[format!("-XX:ArchiveClassesAtExit={}", partial.display())])?;
    kafka.stop(LIMIT)?;
    fs::rename(&partial, archive).map_err(Error::io(format_args!("rename {}", partial.display())))
}
