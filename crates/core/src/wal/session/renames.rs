//! Passes the lookups of current table names between the catalog and the driver.

use super::Session;
use super::options::Request;
use crate::table::name_lookup::NameLookup;

impl Session {
    /// Unstable. Returns the next output that is no [`Action`](super::Action), each only once. Call it until it returns
    /// `None`, after passing frames and before [`poll`](Self::poll).
    #[doc(hidden)]
    pub fn next_request(&mut self) -> Option<Request> {
        // The driver runs one catalog query at a time.
        let may_query = self.is_reading() && !self.dispatcher.dlq.is_awaiting_description();
        if may_query && let Some(request) = self.decoder.catalog.take_name_request() {
            return Some(Request::LookUpName(request));
        }
        self.decoder.catalog.next_rename().map(Request::ReportRename)
    }

    /// Unstable. Answers a [`Request::LookUpName`]. The catalog must have been read after the request.
    #[doc(hidden)]
    pub fn name_looked_up(&mut self, lookup: NameLookup) {
        self.decoder.catalog.name_looked_up(lookup);
        self.apply_deferred();
    }

    /// Unstable. Turns the lookups on for the released driver, which gets a session that already exists. Call this
    /// before the first frame.
    #[doc(hidden)]
    pub fn follow_renames(&mut self) {
        self.decoder.catalog.follow_renames();
    }
}
