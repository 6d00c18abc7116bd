//! Finds the relay that a command is about: in a file, or with `--url` in its database.

use std::path::Path;

use clap::Args;
use walpost_core::codes;
use walpost_core::problem::{Problem, hint};

use super::ConfigFile;
use super::execute::{finish, inspecting, reporting_waits};
use crate::commands::{self, Outcome};
use crate::config::{self, Process, Settings};
use crate::exit::{CommandError, Exit};
use crate::hint::quoted;
use crate::operations::relays;

#[derive(Debug, Args)]
pub(super) struct RelayChoice {
    #[command(flatten)]
    pub(super) config: ConfigFile,
    /// Use no file, and find the relay in this database
    ///
    /// The command then shows no payload and no header. See `walpost man --read incidents`.
    #[arg(long, value_name = "URL", hide_short_help = true)]
    pub(super) url: Option<String>,
    /// With --url, the name, slot or polled table of one of several relays
    #[arg(long, value_name = "NAME", requires = "url", hide_short_help = true)]
    pub(super) relay: Option<String>,
}

impl RelayChoice {
    /// The usual error would advise a new file, which describes another relay than the one that runs.
    fn lacks_default_file(&self) -> bool {
        let path = &self.config.path;
        path == Path::new("walpost.toml")
            && path.try_exists().is_ok_and(|exists| !exists)
            && !config::is_replaced_by_variables(path, &Process)
    }

    /// Runs a command that neither routes nor archives rows.
    pub(super) fn run<F: Future<Output = Outcome>>(&self, command: impl FnOnce(Settings) -> F) -> Exit {
        let Some(url) = &self.url else {
            if self.lacks_default_file() {
                let missing = Problem::new(codes::CONFIG_UNREADABLE, "this directory has no walpost.toml")
                    .hint("name the relay's file with -c, or its database with --url");
                return finish(async { Err(CommandError::new(Exit::Configuration, missing)) });
            }
            return inspecting(&self.config, command);
        };
        finish(run_with_url(url, self.relay.as_deref(), command))
    }
}

/// Runs a command for the relay with this name, or for the only one in the database.
pub(super) async fn run_with_url<F: Future<Output = Outcome>>(
    url: &str,
    relay: Option<&str>,
    command: impl FnOnce(Settings) -> F,
) -> Outcome {
    let settings = relays::settings(url, relay).await?;
    hint::set_database(&quoted(&shown_url(url)), &quoted(relay.unwrap_or(settings.name())));
    reporting_waits(settings, command).await
}

pub(super) fn shown_url(url: &str) -> String {
    commands::without_passwords(url).unwrap_or_else(|| "URL".to_owned())
}
