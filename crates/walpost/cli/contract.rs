//! The arguments of `walpost contract`.

use std::path::PathBuf;

use clap::Subcommand;

use crate::commands::{self, Outcome};

#[derive(Debug, Subcommand)]
pub(super) enum Contract {
    /// Compile the schemas, validate the samples, and report breaking changes; exits with 5 on a problem
    ///
    /// It needs no configuration and no network, so it can run in CI.
    #[command(after_long_help = "Example:\n  walpost contract check contracts --against /tmp/main/contracts")]
    Check {
        /// The contract directory
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Also compare each schema with its copy in this directory, such as a checkout of the released branch
        #[arg(long, value_name = "DIR")]
        against: Option<PathBuf>,
        /// Print one JSON object per problem, with the fields file, code and message
        #[arg(long)]
        json: bool,
    },
}

impl Contract {
    pub(super) fn perform(self) -> Outcome {
        let Self::Check { directory, against, json } = self;
        commands::check_contracts(&directory, against.as_deref(), json)
    }
}
