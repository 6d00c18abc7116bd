//! The checks that run beside a session, and can end it.

use super::pause::PauseWatch;
use std::sync::Arc;

use walpost_core::problem::finding::Finding;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::ending::{Interruption, Reconnect};
use walpost_postgres::admin::inspect::Publication;
use walpost_postgres::admin::synchronous::Conflict;
use walpost_postgres::client::error::Error;
use walpost_postgres::client::sql;

use super::attachments::{self, Attached};
use super::bypasses::BypassWatch;
use super::continuity::{Checker, LastCheck};
use super::horizon::HorizonKeeper;
use super::maintenance::Maintenance;
use super::protocol::Switch;
use super::publications;
use super::unlisted::Unlisted;
use crate::config::Settings;
use crate::runtime::signals::Stop;
use crate::telemetry::status::SharedStatus;

/// What the checks remember from one connection to the next.
#[derive(Debug, Default)]
pub(super) struct Watches {
    last_check: Arc<tokio::sync::Mutex<LastCheck>>,
    bypasses: BypassWatch,
    /// The attachments of partitions for which the relay has reconnected.
    attached: Vec<Attached>,
    maintenance: Maintenance,
}

/// The parts of one connection that the checks read.
#[derive(Clone, Copy)]
pub(super) struct Subjects<'a> {
    pub(super) checker: Checker<'a>,
    pub(super) switch: &'a Switch,
    pub(super) unlisted: &'a Unlisted<'a>,
    /// Set while the relay uses protocol 1 for a transaction.
    pub(super) fallback_position: Option<Lsn>,
    pub(super) pauses: &'a PauseWatch<'a>,
}

impl Watches {
    pub(super) fn last_check(&self) -> Arc<tokio::sync::Mutex<LastCheck>> {
        Arc::clone(&self.last_check)
    }

    pub(super) fn passed_attachments(&self) -> &[Attached] {
        &self.attached
    }

    /// Returns the publications, or the first reason why the stream would skip rows.
    pub(super) async fn read_publications(
        &mut self,
        sql: &sql::Session,
        settings: &Settings,
        status: &SharedStatus,
    ) -> Result<Result<Vec<Publication>, Finding>, Error> {
        publications::read(sql, settings, &mut self.bypasses, status).await
    }

    /// Runs the checks and the periodic work until the session must stop. Returns `None` for a stop request.
    pub(super) async fn run(
        &mut self,
        subjects: Subjects<'_>,
        horizon: &mut HorizonKeeper<'_>,
        mut stop: Stop,
    ) -> Option<Interruption<Conflict>> {
        let Subjects { checker, switch, unlisted, fallback_position, pauses } = subjects;
        let Checker { sql, settings, attachments, status, .. } = checker;
        let why = tokio::select! {
            () = stop.asked() => return None,
            finding = publications::watch_for_unpublished(checker, &mut self.bypasses) => {
                return Some(Interruption::Refuse(finding));
            }
            attached = attachments::watch(sql, settings, attachments, status) => {
                self.attached.push(attached);
                Reconnect::PartitionAttached
            }
            () = switch.await_resumption(sql, settings.slot(), fallback_position) => Reconnect::StreamChanged,
            () = unlisted.changed() => Reconnect::StreamChanged,
            () = pauses.changed() => Reconnect::StreamChanged,
            never = self.maintenance.run(sql, settings, status) => match never {},
            never = horizon.run(status) => match never {},
        };
        Some(Interruption::Reconnect(why))
    }
}
