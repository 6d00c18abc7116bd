//! Lists the objects that a relay uses in its database.

use crate::client::error::Error;
use crate::client::sql::{Session, field};

/// walpost's names for an index or a trigger on an outbox contain its own.
const OBJECTS: &str = "
SELECT kind, array_agg(DISTINCT name ORDER BY name) AS names FROM (
    SELECT 1, 'slot', slot_name::text FROM pg_replication_slots WHERE slot_name = $1::text::name
    UNION ALL SELECT 2, 'publication', pubname::text FROM pg_publication WHERE pubname = ANY ($2::text[]::name[])
    UNION ALL SELECT 3, 'tables', 'walpost.' || relname
              FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
              WHERE nspname = 'walpost' AND relkind IN ('r', 'p') AND NOT relispartition
    UNION ALL SELECT 4, 'functions', 'walpost.' || proname
              FROM pg_proc JOIN pg_namespace ON pg_namespace.oid = pronamespace
              WHERE nspname = 'walpost'
    UNION ALL SELECT 5, 'indexes', nspname || '.' || relname
              FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
              WHERE nspname <> 'walpost' AND relkind IN ('i', 'I') AND NOT relispartition AND relname ~ '_walpost_'
    UNION ALL SELECT 6, 'triggers', tgname || ' on ' || tgrelid::regclass
              FROM pg_trigger JOIN pg_class ON pg_class.oid = tgrelid JOIN pg_proc ON pg_proc.oid = tgfoid
              JOIN pg_namespace ON pg_namespace.oid = pronamespace
              WHERE nspname = 'walpost' AND NOT relispartition
) AS objects (place, kind, name)
GROUP BY place, kind ORDER BY place";

/// The objects of one kind.
#[derive(Debug)]
pub struct Objects {
    /// A word such as `tables`.
    pub kind: String,
    /// Their names, in alphabetical order.
    pub names: Vec<String>,
}

/// Returns those that exist of this slot and these publications, and the objects that all relays share.
pub async fn list(session: &Session, slot: &str, publications: &[String]) -> Result<Vec<Objects>, Error> {
    let mut all = Vec::new();
    for row in session.query(OBJECTS, &[&slot, &publications]).await? {
        all.push(Objects { kind: field(&row, "kind")?, names: field(&row, "names")? });
    }
    Ok(all)
}
