//! Opens SQL sessions to the relay's database.

use std::time::Duration;

use walpost_postgres::Error;
use walpost_postgres::client::sql;
use walpost_postgres::{ConnectionSettings, SlotName};

use crate::config::Settings;

/// The usual limit, for statements that read no whole table.
pub(crate) const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);

impl Settings {
    pub(crate) fn connection(&self) -> &ConnectionSettings {
        self.source().connection()
    }

    pub(crate) fn slot(&self) -> &SlotName {
        self.source().slot()
    }

    pub(crate) async fn connect(&self, statement_timeout: Duration) -> Result<sql::Session, Error> {
        sql::Session::connect(self.connection(), statement_timeout).await
    }
}
