//! Runs a [fill](crate::runtime::fill) when the slot is lost and `source.on_slot_lost` asks for it.
//!
//! Every instance that cannot start tries to take the repair lock. The one that gets it reads the state again and
//! fills. The others stand by.

use crate::operations::pausing;
use crate::report::pauses::resume_hint;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime};
use walpost_core::problem::logged;
use walpost_core::severity::Severity;
use walpost_core::wal::recovery::{MAX_UNFINISHED_FILLS, Recovery};
use walpost_core::wal::startup::StartState;

use super::Supervisor;
use super::decide::AttemptEnd;
use super::progress::Unfinished;
use crate::config::Settings;

use crate::operations::history::Audit;
use crate::operations::recovering::lost_slot::analysis::LossAnalysis;
use crate::operations::recovering::lost_slot::{Diagnosis, Fill, OnDamage, unfinished};
use crate::operations::setting_up::patterns;
use crate::output::counted;
use crate::runtime::fill::{self, Plan, RepairLock};
use crate::runtime::table_session;
use crate::telemetry::recorder::Recorder;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::{events, health};
use crate::wall_clock::wall_clock;

const STATUS_INTERVAL: Duration = Duration::from_millis(250);

impl Supervisor {
    /// Fills the gap if the refused state allows it, and returns how the attempt has ended.
    pub(super) async fn recover(&mut self, refused: StartState) -> AttemptEnd {
        let mut stop = self.stop.clone();
        let prepared = tokio::select! {
            prepared = self.prepare_fill(&refused) => prepared,
            () = stop.asked() => Err(AttemptEnd::StoppedBefore(Unfinished::default())),
        };
        let (plan, lock) = match prepared {
            Ok(prepared) => prepared,
            Err(ending) => return ending,
        };
        let note = format!("automatic, in the state {}", plan.diagnosis.state.name());
        let audit = Audit::new(&self.settings, Some(&note), &[]);
        let session = SharedStatus::new(self.clock);
        let rows = plan.analysis.rows();
        let filled = tokio::select! {
            filled = fill::run(plan, &lock, &audit, stop, &session) => filled,
            never = report(&mut self.recorder, &self.settings, &session, rows) => match never {},
        };
        self.recorder.table_session_ended(&session.read().totals);
        match filled {
            Ok(filled) => {
                tracing::info!(code = "fill_finished", rows = filled.published, "the fill has finished");
                for warning in filled.warnings {
                    lasting::show(Finding::of(Severity::Warning, "source.on_slot_lost", warning), Lifetime::HOUR);
                }
                self.waits.reset_retries();
                AttemptEnd::Filled
            }
            Err(error) => AttemptEnd::FillFailed(error),
        }
    }

    /// Takes the lock, decides, and analyzes the gap.
    async fn prepare_fill(&mut self, refused: &StartState) -> Result<(Plan, RepairLock), AttemptEnd> {
        let lock = RepairLock::take(&self.settings).await.map_err(AttemptEnd::FillFailed)?;
        let settings = patterns::expand(self.settings.clone()).await?;
        let diagnosis =
            Diagnosis::read(&self.settings, &settings, Some(lock.session().endpoint()), OnDamage::Fail).await;
        let mut diagnosis = diagnosis.map_err(AttemptEnd::FillFailed)?;
        diagnosis.is_automatic = true;
        let Diagnosis { sql, server, state, stored, .. } = &diagnosis;
        if let Some(slot) = diagnosis.slot.as_ref().filter(|slot| slot.active_pid.is_some()) {
            let busy = StartState::SlotBusy {
                slot: slot.name.clone(),
                pid: slot.active_pid,
                in_creation: slot.is_in_creation(),
            };
            return Err(AttemptEnd::Start(busy));
        }
        if state.start().is_some() || server.in_recovery {
            // Usually another instance has just filled. But a promotion may also have abandoned only the WAL that this
            // process remembers, and the stored checkpoint is then valid.
            if matches!(refused, StartState::Promoted { .. })
                && self.carryover.last_session.take().is_some()
                && let Some(problem) = refused.problem()
            {
                events::warning(&problem.without_hint());
            }
            return Err(AttemptEnd::CheckpointMoved);
        }
        match unfinished::recovery(sql, &settings, server, state, stored.as_ref()).await? {
            Recovery::Fill => {}
            Recovery::None => return Err(AttemptEnd::Start(state.clone())),
            Recovery::GiveUp => {
                let reason =
                    Problem::new(codes::FILL_GAVE_UP, format!("{MAX_UNFINISHED_FILLS} fills in a row did not finish"));
                return Err(AttemptEnd::Unfillable(state.clone(), vec![reason]));
            }
        }
        self.require_schema(sql).await?;
        let pauses = pausing::load(sql, &self.settings).await?;
        self.recorder.status().show_pauses(&pauses);
        if let Some((topic, pause)) = pauses.all().next() {
            let waiting = Problem::new(codes::PAUSED, "the slot was lost, and the fill waits for the end of a pause");
            return Err(AttemptEnd::FillPaused(
                waiting.cause(format!("{} has paused it", pause.by.escape_debug())).hint(resume_hint(topic)),
            ));
        }
        self.renew_unused_sink();
        self.recorder.filling("reading the outbox tables");
        let request = Fill::default();
        let analysis = LossAnalysis::run(&settings, &diagnosis, &request, None).await?;
        let mut reasons = analysis.reasons(&request);
        reasons.extend(diagnosis.slot_blocker());
        reasons.extend(unfinished::missing_history(sql).await?.map(Problem::from));
        if !reasons.is_empty() {
            return Err(AttemptEnd::Unfillable(state.clone(), reasons));
        }
        self.announce_fill(refused, &analysis);
        self.carryover.last_session = None;
        Ok((Plan { settings, diagnosis, analysis, request }, lock))
    }

    fn announce_fill(&self, refused: &StartState, analysis: &LossAnalysis) {
        tracing::warn!(
            code = "fill_automatic",
            state = refused.name(),
            reason = refused.problem().map(|problem| logged::reason(problem.without_hint())),
            rows = analysis.rows(),
            "recreating the slot and publishing the gap from the outbox tables; consumers may see duplicates"
        );
        self.recorder.status().lock().filled_at = Some(wall_clock());
    }
}

/// Shows the progress of a fill's session as the relay's.
async fn report(recorder: &mut Recorder, settings: &Settings, session: &SharedStatus, rows: Option<i64>) -> Infallible {
    let total = rows.map(|rows| format!(", of about {rows}")).unwrap_or_default();
    loop {
        let snapshot = session.read();
        recorder.table_session_progress(&snapshot.totals);
        let mut parts = vec![format!("{} published{total}", counted(snapshot.totals.delivered, "row"))];
        let stalls = health::stalls(&snapshot, session.clock().now(), table_session::limits(settings));
        parts.extend(stalls.iter().map(ToString::to_string));
        recorder.filling(&parts.join("; "));
        sleep(STATUS_INTERVAL).await;
    }
}
