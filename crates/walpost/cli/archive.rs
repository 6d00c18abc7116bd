//! The arguments of `walpost archive`.

use std::path::PathBuf;

use clap::Subcommand;

use crate::commands::{self, Outcome};

#[derive(Debug, Subcommand)]
pub(super) enum Archive {
    /// Print the rows of plain or encrypted archives as JSON Lines
    ///
    /// Needs no configuration. Stops at the first file that it cannot read completely.
    #[command(after_long_help = "Example:\n  walpost archive read /srv/archive/*.enc --key-file archive.key")]
    Read {
        /// Archive files, as `walpost prune` writes them
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
        /// A key for encrypted archives; repeat it for several keys
        #[arg(long, value_name = "KEY")]
        key_file: Vec<PathBuf>,
    },
}

impl Archive {
    pub(super) fn run(self) -> Outcome {
        let Self::Read { files, key_file } = self;
        commands::archive::read(&files, &key_file)
    }
}
