//! The advisory lock that lets one process at a time repair a slot.

use std::rc::Rc;

use tokio::task::JoinSet;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_postgres::admin::repair;
use walpost_postgres::client::sql;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::runtime::table_session;

/// Makes the server free the lock of a process that is frozen or cut off, and so has stopped its pings.
const IDLE_TIMEOUT: &str = "SET idle_session_timeout = '30s'";

/// Holds the lock until it is dropped. Take it before the diagnosis, which another repair would outdate.
pub(crate) struct RepairLock {
    sql: Rc<sql::Session>,
    _pings: JoinSet<()>,
}

impl RepairLock {
    /// Fails with [`Exit::SlotBusy`] if another session has the lock.
    pub(crate) async fn take(settings: &Settings) -> Result<Self, CommandError> {
        let slot = settings.slot();
        let sql = Rc::new(settings.connect(STATEMENT_TIMEOUT).await?);
        if let Err(pid) = repair::lock(&sql, slot).await? {
            let process = pid.map(|pid| format!(" (server process {pid})")).unwrap_or_default();
            let message = Problem::new(
                codes::REPAIR_IN_PROGRESS,
                format!("another session{process} is repairing the slot \"{slot}\""),
            );
            return Err(CommandError::new(Exit::SlotBusy, message));
        }
        sql.execute_batch(IDLE_TIMEOUT).await?;
        let pinged = Rc::clone(&sql);
        let settings = settings.clone();
        let mut pings = JoinSet::new();
        pings.spawn_local(async move { drop(table_session::server_gone(&pinged, &settings).await) });
        Ok(Self { sql, _pings: pings })
    }

    /// Returns the lock's session, which is also good for short queries.
    pub(crate) fn session(&self) -> &sql::Session {
        &self.sql
    }

    /// Completes when the session has ended, and with it the lock.
    pub(crate) async fn lost(&self) -> CommandError {
        CommandError::from(&*self.sql.watcher().ended().await)
    }
}
