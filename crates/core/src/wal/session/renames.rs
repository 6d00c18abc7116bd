//! Passes the lookups of current table names between the catalog and the driver.

use super::{Action, Session};
use crate::table::name_lookup::NameLookup;

impl Session {
    /// Returns the lookup that the stream waits for, or a rename that an earlier one has found.
    pub(super) fn next_rename_action(&mut self) -> Option<Action<'static>> {
        // The driver runs one catalog query at a time.
        let may_query = self.is_reading() && !self.dispatcher.dlq.is_awaiting_description();
        if may_query && let Some(request) = self.decoder.catalog.take_name_request() {
            return Some(Action::LookUpName(request));
        }
        self.decoder.catalog.next_rename().map(Action::ReportRename)
    }

    /// Answers an [`Action::LookUpName`]. The catalog must have been read after the request.
    pub fn name_looked_up(&mut self, lookup: NameLookup) {
        self.decoder.catalog.name_looked_up(lookup);
        self.apply_deferred();
    }
}
