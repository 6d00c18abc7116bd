//! Finds out whether a slot is stuck at WAL from a time when its publication did not exist.
//!
//! Before PostgreSQL 18, pgoutput fails at the first change of any table in that time. The catalog does not show whether
//! there was one, so this decodes a copy of the slot.

use std::time::Duration;

use super::{NAME, TemporarySlot};
use crate::client::connection::ConnectionSettings;
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::Session;

/// A relay that has failed stands right before that change, so a short read finds it.
const TIME_LIMIT: Duration = Duration::from_secs(2);

pub(super) const UNDEFINED_OBJECT: &str = "42704";

const HAS_NEWER_PUBLICATION: &str = "
SELECT EXISTS (
    SELECT FROM pg_replication_slots AS slot, pg_publication AS publication
    WHERE slot_name = $1::text AND NOT active AND database = current_database() AND pubname::text = ANY ($2)
      AND age(publication.xmin) BETWEEN 0 AND age(slot.catalog_xmin)
      AND current_setting('server_version_num')::int < 180000)";

/// Returns whether reading an idle slot is known to fail, although its publications exist now.
pub async fn precedes_publication(
    session: &Session,
    connection: &ConnectionSettings,
    slot: &SlotName,
    publications: &[String],
) -> Result<bool, Error> {
    if !session.query_value::<bool>(HAS_NEWER_PUBLICATION, &[&slot.as_str(), &publications]).await? {
        return Ok(false);
    }
    let copy = match TemporarySlot::create(connection, session.endpoint(), publications, Some(slot)).await {
        Ok(copy) => copy.with_messages(false),
        // Other checks report a missing privilege, an invalidated slot and a pooler.
        Err(Error::Server { .. } | Error::SharedBackend { .. }) => return Ok(false),
        Err(error) => return Err(error),
    };
    let options = copy.plugin_options();
    let read = format!("SELECT count(*) FROM pg_logical_slot_peek_binary_changes({NAME}, NULL, NULL, {options})");
    match copy.session.query_one_within(TIME_LIMIT, &read, &[&copy.publications]).await {
        Ok(_) => copy.close().await.map(|()| false),
        Err(error @ Error::Server { .. }) => Ok(error.sqlstate() == Some(UNDEFINED_OBJECT)),
        Err(error) => Err(error),
    }
}
