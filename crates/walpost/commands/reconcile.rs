//! `walpost reconcile`: prints a [comparison](crate::operations::recovering::reconcile), and publishes its missing events.

mod publish;

use std::collections::BTreeSet;

use serde::Serialize;
use walpost_core::codes;
use walpost_core::continuity::PlanNotice;
use walpost_core::problem::Problem;

use super::counted;
use crate::compare::Report;
use crate::config::Settings;
use crate::exit::{Exit, Outcome};
use crate::operations::error::SetupError;
use crate::operations::history::Audit;
use crate::operations::long_reads;
use crate::operations::recovering::continuity;
pub(crate) use crate::operations::recovering::reconcile::Reconcile;
use crate::operations::recovering::reconcile::{Comparison, Gaps, compare, matching};
use crate::output;

/// Prints the comparison, and publishes the missing events on request.
pub(crate) async fn reconcile(settings: Settings, options: Reconcile) -> Outcome {
    let work = async { Ok(run(&settings, &options).await?) };
    long_reads::command(&settings, work).await
}

async fn run(configured: &Settings, options: &Reconcile) -> Result<Exit, SetupError> {
    let mut comparison = compare(configured, options.clone(), BTreeSet::new()).await?;
    let exit = if options.is_json {
        print_json(&comparison, options);
        comparison.matched.report.exit()
    } else {
        print_and_publish(&mut comparison, options).await?
    };
    let Comparison { sql, matched, gaps, .. } = comparison;
    let notices = gaps.finish(&sql, configured, &matched.checklist.remaining()).await?;
    for notice in &notices {
        if let PlanNotice::Closed(table) = notice {
            let audit = Audit::new(configured, options.note.as_deref(), &[]);
            audit.begin("close gap", &table.to_string()).await.finish(0).await;
        }
    }
    continuity::report::print(&notices);
    Ok(exit)
}

/// The report, with the period that it covers.
#[derive(Serialize)]
struct JsonReport<'a> {
    #[serde(flatten)]
    report: &'a Report,
    since: Option<String>,
    until: Option<String>,
}

fn print_json(comparison: &Comparison, options: &Reconcile) {
    let report = JsonReport {
        report: &comparison.matched.report,
        since: (options.gaps != Gaps::Selected).then(|| options.since.to_rfc3339()),
        until: options.until.map(|until| until.to_rfc3339()),
    };
    say!("{}", serde_json::to_string_pretty(&report).unwrap_or_default());
}

async fn print_and_publish(comparison: &mut Comparison, options: &Reconcile) -> Result<Exit, SetupError> {
    let Comparison { sql, settings, tables, matched, gaps, .. } = comparison;
    let matching::Matched { report, missing, checklist } = matched;
    if options.gaps == Gaps::Selected && gaps.since().is_none() {
        report!("there is no open gap, so nothing was compared");
        return Ok(Exit::Success);
    }
    let topics = counted(report.topics.len() as u64, "topic");
    report!("compared the rows of {} {} with {topics}", counted(tables.len() as u64, "table"), options.selection());
    report.print();
    if options.include_unverifiable {
        output::report_warning(Problem::new(
            codes::RECONCILE_UNVERIFIABLE,
            "the broker may already have had and removed these events; on a compacted topic, an old event replaces the \
             latest value of its key",
        ));
    }
    let published = match options.publishes {
        Some(is_agreed) => publish::missing(sql, settings, tables, missing, checklist, options, is_agreed).await?,
        None => 0,
    };
    Ok(conclude(report, published, publish::requeuing(settings).is_some()))
}

/// Prints how many differences are left after publishing, and returns the exit code.
fn conclude(report: &Report, published: u64, is_requeued: bool) -> Exit {
    let left = report.total().saturating_sub(published);
    match left {
        0 if report.is_empty() => report!("the tables have no rows in that period, so nothing was compared"),
        0 if is_requeued && published > 0 => report!("to confirm that they arrive, run this comparison again"),
        0 => report!("the topics match the tables"),
        _ => report!("found {}", counted(left, "difference")),
    }
    if left == 0 { Exit::Success } else { Exit::Findings }
}
