//! Says what a failover would do now, and checks the requirements of the automatic fill.

use std::collections::BTreeMap;

use walpost_core::diagnostics::code;
use walpost_core::diagnostics::failure::chain;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::internal::codes;
use walpost_core::internal::fill::{self, CommitTimes, Effect, Facts, TableFacts};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::internal::objects::RelayTable;
use walpost_postgres::internal::standby::{self, Server, SlotCopy};

use super::{Checked, Context};
use crate::operations::gap::facts::{self, OutboxAnalysis};
use crate::operations::gap::unfinished;
use crate::operations::rows::{coverage, origin};

/// The most causes that a note lists, because each tenant can add the same one.
const MAX_CAUSES: usize = 3;

const SEE_MANUAL: &str = "see docs/failover.md";

/// Reports what would keep the relay from filling a gap by itself.
pub(super) async fn automatic_fill(context: &Context) -> Checked {
    if !context.configured.source().fills_lost_slot() {
        return Ok(Vec::new());
    }
    let primary = standby::read(context.sql().await?, context.configured.slot()).await?;
    let Outlook { facts, tables, mut errors } = Outlook::read(context, primary.tracks_commits).await?;
    for (concern, diagnostic) in fill::plan(&facts, &tables).concerns {
        if concern.prevents_fill(false) {
            errors.push(Finding::error("source.on_slot_lost", diagnostic.to_string(), ""));
        }
    }
    Ok(errors)
}

/// The facts of a fill whose gap is still empty.
struct Outlook {
    facts: Facts,
    tables: Vec<TableFacts>,
    /// The missing privileges and tables.
    errors: Vec<Finding>,
}

impl Outlook {
    /// `tracks_commits` is whether the server that would fill has commit times.
    async fn read(context: &Context, tracks_commits: bool) -> Result<Self, PostgresError> {
        let sql = context.sql().await?;
        let settings = context.expanded().await?;
        let facts = Facts {
            is_automatic: settings.source().fills_lost_slot(),
            has_horizon: RelayTable::Horizon.is_usable(sql).await?,
            commit_times: if tracks_commits { CommitTimes::Complete } else { CommitTimes::Off },
            ..facts::configured(settings)
        };
        let mut tables = Vec::new();
        let mut errors = Vec::new();
        let publications = coverage::publications(sql, settings).await?;
        // Other checks report what the setup has yet to create.
        for outbox in settings.outboxes().iter() {
            if let Some(mut analysis) = OutboxAnalysis::read(sql, settings, outbox, &publications, None).await? {
                analysis.update_facts(sql).await?;
                tables.push(analysis.facts);
                errors.extend(analysis.access_error);
            }
        }
        if facts.is_automatic && context.inspection().await?.slot.is_some() {
            errors.extend(unfinished::missing_history(sql).await?);
        }
        Ok(Self { facts, tables, errors })
    }
}

/// Reports a standby's slot that the stream would wait for without end, as a copied setting causes after a promotion.
pub(super) async fn standby_slots(context: &Context) -> Checked {
    if !context.configured.source().is_for_standbys() {
        return Ok(Vec::new());
    }
    let finding = |name: &String| {
        let message =
            format!("[standby_lagging] the slot \"{name}\" does not exist, so PostgreSQL sends the relay nothing");
        Finding::error(
            "synchronized_standby_slots",
            message,
            "create that physical slot, or remove it from the setting",
        )
    };
    Ok(standby::missing_standby_slots(context.sql().await?).await?.iter().map(finding).collect())
}

/// Returns one note for each different outcome.
pub(super) async fn forecast(context: &Context) -> Checked {
    if context.inspection().await?.slot.is_none() {
        return Ok(Vec::new());
    }
    let notes = try_forecast(context).await;
    Ok(notes.unwrap_or_else(|error| vec![Finding::note("source.url", unknown(&chain(&error)), "")]))
}

async fn try_forecast(context: &Context) -> Checked {
    let source = context.configured.source();
    let primary = standby::read(context.sql().await?, source.slot()).await?;
    let mut outcomes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (host, found) in standbys(context).await? {
        let outcome = match found {
            Ok(standby) => outcome_on(context, standby, primary).await?,
            Err(reason) => unknown(&reason),
        };
        outcomes.entry(outcome).or_default().push(host);
    }
    if outcomes.is_empty() {
        let outcome = match source.is_for_standbys() {
            true => unknown("source.url lists no standby; list them all, so that walpost can look for the slot there"),
            false => without_slot(context, primary.tracks_commits).await?,
        };
        return Ok(vec![Finding::note("failover", outcome, "")]);
    }
    let note = |(outcome, hosts): (String, Vec<String>)| Finding::note(hosts.join(","), outcome, "");
    Ok(outcomes.into_iter().map(note).collect())
}

/// Describes each host of `source.url` apart from the primary, or says why it is no usable standby.
pub(crate) async fn standbys(context: &Context) -> Result<Vec<(String, Result<Server, String>)>, PostgresError> {
    let source = context.configured.source();
    let connection = source.connection();
    let sql = context.sql().await?;
    let primary = standby::read(sql, source.slot()).await?;
    let mut standbys = Vec::new();
    for endpoint in connection.endpoints() {
        if endpoint.to_string() == sql.endpoint().to_string() {
            continue;
        }
        let read = async {
            let session = sql::Session::connect_to(connection, endpoint, connection.connect_timeout()).await?;
            standby::read(&session, source.slot()).await
        };
        let found = match read.await {
            Ok(server) if server.system != primary.system => Err("it belongs to another cluster".to_owned()),
            Ok(server) if !server.is_standby => Err("it is not a standby".to_owned()),
            Ok(server) => Ok(server),
            // Its hint could be to start a former primary.
            Err(error) => Err(without_code_and_hint(&chain(&error))),
        };
        standbys.push((endpoint.to_string(), found));
    }
    Ok(standbys)
}

async fn outcome_on(context: &Context, standby: Server, primary: Server) -> Result<String, PostgresError> {
    if !standby.is_logical {
        let outcome = "the relay could not run after a failover: wal_level is not logical there; set it, and restart";
        return Ok(format!("{} {outcome}", codes::FAILOVER_UNSAFE));
    }
    let hint = match standby.slot {
        SlotCopy::Synchronized => {
            let outcome = "the slot is synchronized, so the relay would resume after a failover";
            return Ok(format!("{} {outcome}", codes::FAILOVER_KEEPS_SLOT));
        }
        SlotCopy::Unmanaged => {
            return Ok(unknown(
                "it has a slot of this name that PostgreSQL does not synchronize; unless Patroni or an extension \
                 maintains that slot, it is left from an earlier failover and retains WAL, so drop it there",
            ));
        }
        SlotCopy::Pending => "its copy of the slot becomes ready once the relay has published some events",
        SlotCopy::None if context.configured.source().is_for_standbys() => {
            "check sync_replication_slots and the log of that standby, as in docs/failover.md"
        }
        SlotCopy::None => SEE_MANUAL,
    };
    Ok(format!("{}; {hint}", without_slot(context, standby.tracks_commits && primary.tracks_commits).await?))
}

async fn without_slot(context: &Context, tracks_commits: bool) -> Result<String, PostgresError> {
    let Outlook { mut facts, tables, errors } = Outlook::read(context, tracks_commits).await?;
    let sql = context.sql().await?;
    if let Some(horizon) = origin::horizon(sql, &context.configured, &context.position().await?.server, None).await? {
        facts.removed = origin::removed_tables(sql, &context.configured, context.expanded().await?, &horizon).await?;
    }
    let mut forecast = fill::forecast(&facts, &tables);
    for error in errors {
        forecast.entry(Effect::Refusal).or_default().insert(without_code_and_hint(&error.sentence));
    }
    let mut risks = Vec::new();
    let mut causes = Vec::new();
    for (effect, found) in forecast {
        risks.push(match effect {
            Effect::Loss => "lose events",
            Effect::Reordering => "reorder events",
            _ => "need an operator",
        });
        causes.extend(found.into_iter().take(MAX_CAUSES));
    }
    Ok(if !risks.is_empty() {
        let risks = risks.join(" and ");
        format!("[failover_unsafe] the slot would be lost, and the fill could {risks}: {}", causes.join(". Also, "))
    } else if facts.is_automatic {
        "[failover_needs_fill] the relay would recover the events with a fill".to_owned()
    } else {
        "[failover_needs_fill] you would recover the events with walpost repair --fill".to_owned()
    })
}

fn without_code_and_hint(message: &str) -> String {
    let message = code::split(message).1;
    message.split_once("; ").map_or(message, |(problem, _)| problem).to_owned()
}

fn unknown(reason: &str) -> String {
    format!("[failover_unknown] cannot tell what a failover would do: {reason}")
}
