//! Says what a failover would do now, and checks the requirements of the automatic fill.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::fill::{self, CommitTimes, Effect, Facts, TableFacts};
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::admin::standby::{self, AbsentStandby, Server, SlotCopy};
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;

use super::{Checked, Context};
use crate::hint::command;
use crate::operations::recovering::lost_slot::facts::{self, OutboxAnalysis};
use crate::operations::recovering::lost_slot::unfinished;
use crate::operations::rows::{coverage, origin};

/// The most causes that a note lists, because each tenant can add the same one.
const MAX_CAUSES: usize = 3;

/// The time that a standby may need to restart. A shorter disconnection is not reported.
const MAX_STANDBY_RESTART: Duration = Duration::from_secs(30);

const SEE_MANUAL: &str = "see `walpost man --read failover`";

/// Reports what would keep the relay from filling a gap by itself.
pub(super) async fn automatic_fill(context: &Context) -> Checked {
    if !context.configured.source().fills_lost_slot() {
        return Ok(Vec::new());
    }
    let primary = standby::read(context.sql().await?, context.configured.slot()).await?;
    let Outlook { facts, tables, mut errors } = Outlook::read(context, primary.tracks_commits).await?;
    for (concern, problem) in fill::plan(&facts, &tables).concerns {
        if concern.prevents_fill(false) {
            errors.push(Finding::of(Severity::Error, "source.on_slot_lost", problem));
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

/// Reports a standby's slot that the stream would wait for without end, as after a promotion or the loss of a standby.
pub(super) async fn standby_slots(context: &Context) -> Checked {
    if !context.configured.source().is_for_standbys() {
        return Ok(Vec::new());
    }
    let mut findings = Vec::new();
    for AbsentStandby { slot, has_slot } in standby::absent_standbys(context.sql().await?, MAX_STANDBY_RESTART).await? {
        let (state, remedy) = match has_slot {
            true => (
                "has no database replica connected",
                "restore that database replica, or remove the slot from the setting",
            ),
            false => ("does not exist", "create that physical slot, or remove it from the setting"),
        };
        let message = format!("the slot \"{slot}\" {state}, so PostgreSQL sends the relay nothing");
        findings.push(Finding::error(codes::STANDBY_LAGGING, "synchronized_standby_slots", message, remedy));
    }
    Ok(findings)
}

/// Returns one note for each different outcome, unless nothing suggests that a failover can happen.
pub(super) async fn forecast(context: &Context) -> Checked {
    if context.inspection().await?.slot.is_none() {
        return Ok(Vec::new());
    }
    let source = context.configured.source();
    let is_prepared = source.is_for_standbys() || source.fills_lost_slot() || source.connection().endpoints().len() > 1;
    if !is_prepared && !context.is_verbose && context.failover().await?.standbys == 0 {
        return Ok(Vec::new());
    }
    let notes = try_forecast(context).await;
    Ok(notes.unwrap_or_else(|error| vec![Finding::of(Severity::Note, "source.url", unknown().because(error))]))
}

async fn try_forecast(context: &Context) -> Checked {
    let source = context.configured.source();
    let primary = standby::read(context.sql().await?, source.slot()).await?;
    let mut outcomes: Vec<(Problem, Vec<String>)> = Vec::new();
    for (host, found) in standbys(context).await? {
        let outcome = match found {
            Ok(standby) => outcome_on(context, standby, primary).await?,
            Err(reason) => unknown().cause(reason),
        };
        match outcomes.iter_mut().find(|(known, _)| *known == outcome) {
            Some((_, hosts)) => hosts.push(host),
            None => outcomes.push((outcome, vec![host])),
        }
    }
    if outcomes.is_empty() {
        let outcome = match source.is_for_standbys() {
            true => unknown()
                .cause("source.url lists no database replica")
                .hint("list them all, so that walpost can look for the slot there"),
            false => without_slot(context, primary.tracks_commits).await?,
        };
        return Ok(vec![Finding::of(Severity::Note, "failover", outcome)]);
    }
    let note = |(outcome, hosts): (Problem, Vec<String>)| {
        Finding::of(Severity::Note, Subject::other(hosts.join(",")), outcome)
    };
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
            Ok(server) if !server.is_standby => Err("it is not a database replica".to_owned()),
            Ok(server) => Ok(server),
            // Its hint could be to start a former primary.
            Err(error) => Err(error.problem().without_hint().without_code()),
        };
        standbys.push((endpoint.to_string(), found));
    }
    Ok(standbys)
}

async fn outcome_on(context: &Context, standby: Server, primary: Server) -> Result<Problem, PostgresError> {
    if !standby.is_logical {
        let outcome = "the relay could not run after a failover: wal_level is not logical there";
        return Ok(Problem::new(codes::FAILOVER_UNSAFE, outcome).hint("set it, and restart"));
    }
    let hint = match standby.slot {
        SlotCopy::Synchronized => {
            let outcome = "the slot is synchronized, so the relay would resume after a failover";
            return Ok(Problem::new(codes::FAILOVER_KEEPS_SLOT, outcome));
        }
        SlotCopy::Unmanaged => {
            let hint = "unless Patroni or an extension maintains that slot, it is left from an earlier failover and \
                        retains WAL, so drop it there";
            return Ok(unknown().cause("it has a slot of this name that PostgreSQL does not synchronize").hint(hint));
        }
        SlotCopy::Pending => "its copy of the slot becomes ready once the relay has published some events",
        SlotCopy::None if context.configured.source().is_for_standbys() => {
            "check sync_replication_slots and the log of that database replica, as in `walpost man --read failover`"
        }
        SlotCopy::None => SEE_MANUAL,
    };
    Ok(without_slot(context, standby.tracks_commits && primary.tracks_commits).await?.hint(hint))
}

async fn without_slot(context: &Context, tracks_commits: bool) -> Result<Problem, PostgresError> {
    let Outlook { mut facts, tables, errors } = Outlook::read(context, tracks_commits).await?;
    let sql = context.sql().await?;
    if let Some(horizon) = origin::horizon(sql, &context.configured, &context.position().await?.server, None).await? {
        facts.removed = origin::removed_tables(sql, &context.configured, context.expanded().await?, &horizon).await?;
    }
    let mut forecast = fill::forecast(&facts, &tables);
    for error in errors {
        forecast.entry(Effect::Refusal).or_default().insert(error.message_with_cause());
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
        Problem::new(codes::FAILOVER_UNSAFE, format!("a failover would lose the slot, and the fill could {risks}"))
            .cause(causes.join(". Also, "))
    } else if facts.is_automatic {
        Problem::new(codes::FAILOVER_NEEDS_FILL, "the relay would recover the events with a fill")
    } else {
        let what = format!("you would recover the events with: {}", command("repair --fill"));
        Problem::new(codes::FAILOVER_NEEDS_FILL, what)
    })
}

fn unknown() -> Problem {
    Problem::new(codes::FAILOVER_UNKNOWN, "cannot tell what a failover would do")
}
