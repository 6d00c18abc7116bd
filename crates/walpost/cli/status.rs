//! The arguments of `walpost status`, which can select one relay or several.

use clap::Args;
use walpost_core::codes;
use walpost_core::problem::Problem;

use super::detail;
use super::execute::{finish, without_database};
use super::target::{self, RelayChoice};
use crate::commands::several_relays::{self, Member, URL_VARIABLE};
use crate::commands::{self, Outcome, StatusFormat};
use crate::config::{Environment as _, Process, Purpose};
use crate::exit::{CommandError, Exit};
use crate::operations::relays;

#[derive(Debug, Args)]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(super) struct Status {
    #[command(flatten)]
    target: RelayChoice,
    /// Print one JSON object for each relay
    #[arg(long)]
    json: bool,
    /// Also print each note, each repeated finding, the relay's version and objects, the slot and the checkpoint
    #[arg(long, conflicts_with_all = ["json", "watch"])]
    verbose: bool,
    /// Show the running relay's status page until Ctrl-C
    ///
    /// Queries the relay at http.listen every two seconds, and does not connect to the database. Shows the relay's
    /// state, open dead letters, throughput, lag and topics. See `walpost man --read monitoring#status-page`.
    #[arg(long, conflicts_with_all = ["json", "url"])]
    watch: bool,
    /// For a report on several relays: print what this relay's line needs
    #[arg(long, hide = true)]
    summary: bool,
    /// For a report on several relays: like --relay, with the URL in the environment
    #[arg(long, hide = true)]
    stored_relay: Option<String>,
}

impl Status {
    pub(super) fn perform(self) -> Exit {
        let format = match (self.json, self.summary) {
            (true, _) => StatusFormat::Json,
            (false, true) => StatusFormat::Summary,
            (false, false) => StatusFormat::Table,
        };
        let status = |settings| commands::status(settings, format, detail(self.verbose));
        if let Some(relay) = &self.stored_relay {
            let url = Process.variable(URL_VARIABLE).unwrap_or_default();
            return finish(target::run_with_url(&url, Some(relay), status));
        }
        let path = &self.target.config.path;
        match &self.target.url {
            Some(url) if self.target.relay.is_none() => finish(async {
                match members_of_database(url).await? {
                    members if members.len() > 1 => self.report_on_several(members, format).await,
                    members => target::run_with_url(url, members.first().and_then(Member::choice), status).await,
                }
            }),
            // A relay's own process must not start further ones, even if a directory has a name like a file's.
            None if path.is_dir() && path.extension().is_none_or(|extension| extension != "toml") => {
                finish(async { self.report_on_several(Member::in_directory(path)?, format).await })
            }
            _ if self.watch => without_database(Purpose::Watching, &self.target.config, commands::watch),
            _ => self.target.run(status),
        }
    }

    async fn report_on_several(&self, members: Vec<Member>, format: StatusFormat) -> Outcome {
        if self.verbose || self.watch {
            let problem = Problem::new(codes::RELAY_NOT_CHOSEN, "--verbose and --watch show only one relay");
            return Err(CommandError::usage(problem.hint("name its file with -c, or add --relay to --url")));
        }
        several_relays::status(members, format).await
    }
}

async fn members_of_database(url: &str) -> Result<Vec<Member>, CommandError> {
    let shown_url = target::shown_url(url);
    let member = |relays::Choice { name, argument }| Member::Stored {
        name,
        choice: argument,
        url: url.to_owned(),
        shown_url: shown_url.clone(),
    };
    Ok(relays::choices(url).await?.into_iter().map(member).collect())
}
