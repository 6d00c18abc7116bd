//! Gives log lines their priority when standard error goes to systemd's journal (`sd-daemon(3)`).

use std::fs::File;
use std::io::{self, StderrLock, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// Standard error. The journal removes the prefix that holds the priority.
pub(super) struct Stderr {
    is_journal: bool,
}

impl Stderr {
    /// A child process inherits `JOURNAL_STREAM` even if its output is redirected, so the file must match too.
    pub(super) fn detect() -> Self {
        let is_stderr = |stream: String| device_and_inode().is_ok_and(|own| own == stream);
        Self { is_journal: std::env::var("JOURNAL_STREAM").is_ok_and(is_stderr) }
    }
}

fn device_and_inode() -> io::Result<String> {
    let metadata = File::from(io::stderr().as_fd().try_clone_to_owned()?).metadata()?;
    Ok(format!("{}:{}", metadata.dev(), metadata.ino()))
}

impl MakeWriter<'_> for Stderr {
    type Writer = StderrLock<'static>;

    fn make_writer(&self) -> Self::Writer {
        io::stderr().lock()
    }

    fn make_writer_for(&self, line: &Metadata<'_>) -> Self::Writer {
        let mut stderr = self.make_writer();
        if self.is_journal {
            let prefix = match *line.level() {
                Level::ERROR => b"<3>",
                Level::WARN => b"<4>",
                Level::INFO => b"<6>",
                Level::DEBUG | Level::TRACE => b"<7>",
            };
            // A failed write to the log cannot be reported anywhere.
            let _ = stderr.write_all(prefix);
        }
        stderr
    }
}
