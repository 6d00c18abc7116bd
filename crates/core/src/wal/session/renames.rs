//! Passes the lookups of current table names between the catalog and the driver.

use super::Session;
use crate::wal::internal::{FollowRenames, NameLookup, NameRequest, Rename};

impl FollowRenames for Session {
    fn follow_renames(&mut self) {
        self.decoder.catalog.follow_renames();
    }

    fn take_name_request(&mut self) -> Option<NameRequest> {
        // The driver runs one catalog query at a time.
        if !self.is_reading() || self.dispatcher.dlq.is_awaiting_description() {
            return None;
        }
        self.decoder.catalog.take_name_request()
    }

    fn name_looked_up(&mut self, lookup: NameLookup) {
        self.decoder.catalog.name_looked_up(lookup);
        self.apply_deferred();
    }

    fn take_renames(&mut self) -> Vec<Rename> {
        self.decoder.catalog.take_renames()
    }
}
