//! Creates a class data sharing archive of the broker's classes, which halves the startup time of every later broker.

use std::fs;
use std::path::Path;
use std::time::Duration;

use super::Kafka;
use crate::servers::{Error, Result};

/// The shutdown timeout, which includes the time to write the archive.
const LIMIT: Duration = Duration::from_secs(120);

/// Starts and stops a broker whose JVM writes the archive on exit, then renames the archive into place.
pub(in crate::servers) fn make(archive: &Path) -> Result<()> {
    let partial = archive.with_extension("partial");
    let mut kafka = Kafka::builder().start_installed(&[format!("-XX:ArchiveClassesAtExit={}", partial.display())])?;
    kafka.stop(LIMIT)?;
    fs::rename(&partial, archive).map_err(Error::io(format_args!("rename {}", partial.display())))
}
