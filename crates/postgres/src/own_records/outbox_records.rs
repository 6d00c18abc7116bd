//! Records the tables that setup has added for a relay, so that an instance whose file lacks one cannot skip its rows
//! unnoticed.
//!
//! Each record is the member `outbox SCHEMA.TABLE` of `observed` in `walpost.publisher`. Until the relay's first
//! start, that row has the format version 0, so that nobody takes it for an instance. Whatever reads the slot until then
//! is another program, such as a connector, which does not defer the rows of a table that it does not know.

use std::time::Duration;

use tokio::time::sleep;
use tokio_postgres::Row;
use walpost_core::continuity::{Gap, OutboxRecord, StoredGap};
use walpost_core::dlq::deferral::UnlistedTable;
use walpost_core::router::Input;
use walpost_core::router::json_field::Source;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::{SlotName, do_block, quote_literal};
use crate::client::server_time::ServerTime;
use crate::client::sql::{Session, field, table_name};
use crate::objects::RelayTable;
use crate::xid::NEXT;

const FORMAT_VERSION: i32 = 1;

/// The format version of a gap's details. A gap with other details, or with none, is an error.
const GAP_VERSION: i32 = 1;

const COMMIT_INTERVAL: Duration = Duration::from_millis(20);

/// Whether `profile` lacks the outbox with this `name`, `schema_name` and `table_name`, also as a pattern.
const PROFILE_LACKS_TABLE: &str = r#"NOT jsonb_exists(profile -> 'filters', name) AND NOT EXISTS (
        SELECT FROM jsonb_object_keys(profile -> 'filters') AS pattern
        WHERE schema_name || '.' || table_name LIKE translate(pattern, '*"', '%') ESCAPE '')"#;

/// Whether a table that matches `schema_name` and `table_name` may ever have had a row. This needs no privilege on it.
///
/// Reading a table's size waits for a migration, so the statistics come first.
const WAS_WRITTEN: &str = r"(
        WITH RECURSIVE part (id) AS (
            SELECT pg_class.oid FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
            WHERE nspname LIKE replace(regexp_replace(schema_name, '([_%!])', E'!\\1', 'g'), '*', '%') ESCAPE '!'
              AND relname LIKE replace(regexp_replace(table_name, '([_%!])', E'!\\1', 'g'), '*', '%') ESCAPE '!'
              AND relkind IN ('r', 'p')
            UNION
            SELECT inhrelid FROM part JOIN pg_inherits ON inhparent = id
            JOIN pg_class ON pg_class.oid = inhrelid WHERE relispartition)
        SELECT CASE WHEN EXISTS (SELECT FROM part WHERE pg_stat_get_tuples_inserted(id) > 0) THEN true
                    ELSE EXISTS (SELECT FROM part WHERE pg_relation_size(id) > 0) END)";

/// The records of one relay. There are none if the role cannot use `walpost.publisher`.
#[derive(Debug, Clone, Copy)]
pub struct OutboxRecords<'a> {
    /// The session for the queries.
    pub session: &'a Session,
    /// The relay's slot.
    pub slot: &'a SlotName,
}

impl OutboxRecords<'_> {
    /// Returns the records, in the order of their names.
    pub async fn load(self) -> Result<Vec<OutboxRecord>, Error> {
        if !RelayTable::Publisher.is_usable(self.session).await? {
            return Ok(Vec::new());
        }
        // Another program is assumed to lack the tables that were added to its publication. A stored gap can have the
        // details of an earlier one, so they count only if they repeat its time.
        let query = format!(
            "SELECT outbox.*, is_unlisted, EXISTS (SELECT FROM pg_publication_rel WHERE oid = membership) AS was_added,
                    CASE WHEN format_version = 0 AND confirmed_flush_lsn > lsn THEN recorded_at END AS ignored_since,
                    (empty_at = recorded_at) IS TRUE AS was_empty,
                    CASE WHEN marker.since = member.value ->> 'skipped_since' AND marker.stored_at >= recorded_at
                         THEN marker.details END AS details,
                    (is_unlisted AND active AND format_version = 0) IS TRUE AS is_being_skipped
             FROM walpost.publisher
             LEFT JOIN pg_replication_slots ON slot_name = $1::text
             CROSS JOIN LATERAL (SELECT substr(key, 8) AS name, value FROM jsonb_each(observed)
                                 WHERE starts_with(key, 'outbox ') AND value -> 'version' = '{FORMAT_VERSION}') AS member
             CROSS JOIN jsonb_to_record(member.value) AS outbox (
                 schema_name text, table_name text, id_column text, route_column text, key_column text,
                 membership oid, lsn pg_lsn, recorded_at timestamptz, empty_at timestamptz, skipped_since timestamptz)
             CROSS JOIN jsonb_to_record(CASE WHEN member.value #> '{{gap,version}}' = '{GAP_VERSION}'
                                             THEN member.value -> 'gap' ELSE '{{}}' END)
                 AS marker (since text, stored_at timestamptz, details text)
             CROSS JOIN LATERAL (
                 SELECT coalesce({PROFILE_LACKS_TABLE}, membership IS NOT NULL) AS is_unlisted
             ) AS instance
             WHERE source = 'slot ' || $1::text ORDER BY member.name"
        );
        self.session.query(&query, &[&self.slot.as_str()]).await?.iter().map(read).collect()
    }

    /// Waits until a record is visible if one of these transactions has written it. The stream can carry a commit
    /// before other sessions see it, and a migration may insert rows into the table that it adds.
    pub async fn await_commits(self, xids: &[u32]) -> Result<(), Error> {
        let query = format!(
            "SELECT FROM walpost.publisher, unnest($2::oid[]) AS id
             WHERE source = 'slot ' || $1::text AND NOT xmax = '0'
               AND NOT pg_visible_in_snapshot(({NEXT} + (id::int8 - {NEXT})::bit(32)::int4)::text::xid8, pg_current_snapshot())"
        );
        while RelayTable::Publisher.is_usable(self.session).await?
            && !self.session.query(&query, &[&self.slot.as_str(), &xids]).await?.is_empty()
        {
            sleep(COMMIT_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns those of these outboxes that the file of the relay's last instance lacked. There are none before the first
    /// start.
    pub async fn lacked_by_last_instance(self, outboxes: &[&TableName]) -> Result<Vec<TableName>, Error> {
        if outboxes.is_empty() || !RelayTable::Publisher.is_usable(self.session).await? {
            return Ok(Vec::new());
        }
        let names: Vec<String> = outboxes.iter().map(ToString::to_string).collect();
        let schemas: Vec<&str> = outboxes.iter().map(|outbox| outbox.schema.as_str()).collect();
        let tables: Vec<&str> = outboxes.iter().map(|outbox| outbox.table.as_str()).collect();
        let query = format!(
            "SELECT schema_name, table_name
             FROM walpost.publisher, unnest($2::text[], $3::text[], $4::text[]) AS outbox (name, schema_name, table_name)
             WHERE source = 'slot ' || $1::text AND {PROFILE_LACKS_TABLE}"
        );
        let rows = self.session.query(&query, &[&self.slot.as_str(), &names, &schemas, &tables]).await?;
        rows.iter().map(|row| table_name(row, "schema_name", "table_name")).collect()
    }

    /// Returns whether a table, or one of a pattern, may ever have had a row.
    pub async fn was_written(self, table: &TableName) -> Result<bool, Error> {
        let query =
            format!("SELECT {WAS_WRITTEN} FROM (VALUES ($1::text, $2::text)) AS outbox (schema_name, table_name)");
        self.session.query_value(&query, &[&table.schema, &table.table]).await
    }

    /// Deletes a table's record.
    pub async fn remove(self, table: &TableName) -> Result<(), Error> {
        let update = "UPDATE walpost.publisher SET observed = observed - $2::text WHERE source = 'slot ' || $1::text";
        self.session.query(update, &[&self.slot.as_str(), &member_name(table)]).await.map(drop)
    }

    /// Returns the statement that adds an outbox's record if it has none.
    pub(crate) fn add_sql(self, outbox: &Outbox) -> String {
        format!(
            "UPDATE walpost.publisher
             SET observed = observed || jsonb_build_object(
                 member, fields || jsonb_build_object('lsn', pg_current_wal_flush_lsn(), 'recorded_at', now()))
             FROM (VALUES ({}, {})) AS outbox (member, fields)
             WHERE source = 'slot {}' AND NOT jsonb_exists(observed, member)",
            quote_literal(&member_name(&outbox.table)),
            fields_of(outbox),
            self.slot
        )
    }

    /// Returns the statement that stores a gap.
    ///
    /// The details repeat the text of `skipped_since`, which ties them to that gap.
    pub(crate) fn store_gap_sql(self, table: &TableName, gap: &Gap) -> String {
        let since = gap.since.to_rfc3339();
        let marker = serde_json::json!({ "version": GAP_VERSION, "since": since, "details": gap.details });
        let marker = quote_literal(&marker.to_string());
        self.set_sql(
            table,
            &format!("'skipped_since', '{since}', 'gap', {marker}::jsonb || jsonb_build_object('stored_at', now())"),
        )
    }

    /// Returns the statement that removes a gap.
    pub(crate) fn close_gap_sql(self, table: &TableName) -> String {
        self.set_sql(
            table,
            "'skipped_since', NULL, 'gap', NULL, 'lsn', pg_current_wal_flush_lsn(), 'recorded_at', now()",
        )
    }

    fn set_sql(self, table: &TableName, fields: &str) -> String {
        let member = quote_literal(&member_name(table));
        format!(
            "UPDATE walpost.publisher
             SET observed = jsonb_set(observed, ARRAY[{member}], (observed -> {member}) || jsonb_build_object({fields}))
             WHERE source = 'slot {}' AND jsonb_exists(observed, {member})",
            self.slot
        )
    }
}

/// Returns the statement that records these outboxes, unless they have a record. It must follow their addition to the
/// publication, in the same transaction. If the relay has streamed without a table, the rows in it count as skipped.
/// A migration runs without walpost, so this SQL repeats that rule of the plan.
///
/// The statement fails if a table in `must_be_empty` joins a relay that has started, and has rows.
#[must_use]
pub(crate) fn record_sql(relay: &str, slot: &SlotName, outboxes: &[Outbox], must_be_empty: &[TableName]) -> String {
    let rows: Vec<String> = outboxes.iter().filter(|outbox| outbox.input() != Input::Messages).map(values_of).collect();
    let variables = format!(
        "    own_source text := {};
    has_slot boolean := EXISTS (SELECT FROM pg_replication_slots WHERE 'slot ' || slot_name = own_source);
    known jsonb;
    added jsonb := '{{}}';
    outbox record;
    membership oid;
    other_outboxes oid[];
    privilege record;
    has_rows boolean;",
        quote_literal(&format!("slot {slot}"))
    );
    let statements = format!(
        "known := (SELECT observed FROM walpost.publisher WHERE source = own_source);
FOR outbox IN SELECT * FROM (VALUES
    {}
) AS outboxes (member, relation, fields) WHERE known -> member IS NULL LOOP
    membership := (SELECT max(oid) FROM pg_publication_rel WHERE has_slot AND prrelid = outbox.relation AND age(xmin) <= 0);
    IF membership IS NOT NULL THEN
        EXECUTE format('SELECT EXISTS (TABLE %s)', outbox.relation) INTO has_rows;{}
        other_outboxes := ARRAY(SELECT prrelid FROM pg_publication_rel
                                WHERE prpubid = (SELECT prpubid FROM pg_publication_rel WHERE oid = membership));
    ELSE
        -- The relay knows a renamed table by its OID.
        SELECT has_slot AND {PROFILE_LACKS_TABLE} AND {WAS_WRITTEN} INTO has_rows
        FROM walpost.publisher, substr(outbox.member, 8) AS name,
             jsonb_to_record(outbox.fields) AS names (schema_name text, table_name text)
        WHERE source = own_source
          AND NOT jsonb_path_query_array(known, '$.publications.*.relation') @> to_jsonb(coalesce(outbox.relation::int8, 0));
        other_outboxes := ARRAY(
            SELECT id::oid FROM jsonb_array_elements_text(jsonb_path_query_array(known, '$.publications.*.relation')) AS id
            WHERE has_slot AND pg_has_role((SELECT relowner FROM pg_class WHERE oid = outbox.relation), 'USAGE'));
    END IF;
    -- A relay's role gets what it has on its other outboxes.
    FOR privilege IN
        SELECT DISTINCT privilege_type, grantee::regrole FROM pg_class, aclexplode(relacl)
        WHERE pg_class.oid = ANY (other_outboxes) AND privilege_type IN ('SELECT', 'DELETE')
          AND grantee NOT IN (0, relowner) AND has_table_privilege(grantee, 'walpost.publisher', 'INSERT')
    LOOP
        EXECUTE format('GRANT %s ON %s TO %s', privilege.privilege_type, outbox.relation, privilege.grantee);
    END LOOP;
    added := added || jsonb_build_object(outbox.member, outbox.fields || jsonb_build_object(
        'membership', membership, 'lsn', pg_current_wal_flush_lsn(), 'recorded_at', now(),
        'empty_at', CASE WHEN membership IS NOT NULL AND NOT has_rows THEN now() END,
        'skipped_since', CASE WHEN has_rows THEN '2000-01-02T00:00:00Z' END));
END LOOP;
IF added <> '{{}}' THEN
    INSERT INTO walpost.publisher AS stored VALUES (own_source, 0, {}, now(), NULL, '{{}}', NULL, 0, added)
    ON CONFLICT (source) DO UPDATE SET observed = added || stored.observed;
END IF;
EXCEPTION WHEN insufficient_privilege THEN
    RAISE WARNING '[support_table_missing] cannot record the outboxes (%), so a relay whose file lacks one skips \
         its rows', SQLERRM",
        rows.join(",\n    "),
        refuse_rows(must_be_empty),
        quote_literal(relay)
    );
    do_block(&variables, &statements)
}

/// The relay would publish the later events of those rows' keys without them.
fn refuse_rows(tables: &[TableName]) -> String {
    if tables.is_empty() {
        return String::new();
    }
    let members = Vec::from_iter(tables.iter().map(|table| quote_literal(&member_name(table)))).join(", ");
    format!(
        "
        IF has_rows AND outbox.member IN ({members})
            AND EXISTS (SELECT FROM walpost.publisher WHERE source = own_source AND format_version > 0) THEN
            RAISE USING MESSAGE = concat('[rows_before_slot] ', outbox.relation, ' has rows that the stream will lack'),
                HINT = 'First run walpost init, which asks whether to send them. Or give the table an [outbox.backfill], '
                    'and generate the migration again.';
        END IF;"
    )
}

fn values_of(outbox: &Outbox) -> String {
    let member = quote_literal(&member_name(&outbox.table));
    // Unlike `to_regclass`, this needs no privilege on the schema.
    format!("({member}, {}::regclass, {})", oid_of(&outbox.table), fields_of(outbox))
}

fn fields_of(outbox: &Outbox) -> String {
    let Outbox { table, router } = outbox;
    let mapping = router.mapping();
    let fields = serde_json::json!({
        "version": FORMAT_VERSION,
        "schema_name": table.schema,
        "table_name": table.table,
        "id_column": whole_column(outbox, &mapping.id_column),
        "route_column": whole_column(outbox, &mapping.route_column),
        "key_column": whole_column(outbox, &mapping.key_column),
    });
    format!("{}::jsonb", quote_literal(&fields.to_string()))
}

fn whole_column<'a>(outbox: &Outbox, name: &'a str) -> Option<&'a str> {
    matches!(outbox.router.source(name), Source::Column(_)).then_some(name)
}

fn member_name(table: &TableName) -> String {
    format!("outbox {table}")
}

fn read(row: &Row) -> Result<OutboxRecord, Error> {
    Ok(OutboxRecord {
        columns: UnlistedTable {
            table: table_name(row, "schema_name", "table_name")?,
            id_column: field(row, "id_column")?,
            route_column: field(row, "route_column")?,
            key_column: field(row, "key_column")?,
        },
        gap: read_gap(row)?,
        ignored_since: optional_time(row, "ignored_since")?,
        was_empty: field(row, "was_empty")?,
        is_unlisted: field(row, "is_unlisted")?,
        is_being_skipped: field(row, "is_being_skipped")?,
        was_added: field(row, "was_added")?,
        recorded_at: field::<ServerTime>(row, "recorded_at")?.0,
    })
}

fn read_gap(row: &Row) -> Result<Option<StoredGap>, Error> {
    let Some(since) = optional_time(row, "skipped_since")? else { return Ok(None) };
    let details: Option<&str> = field(row, "details")?;
    Ok(Some(StoredGap { since, details: details.and_then(|json| serde_json::from_str(json).ok()) }))
}

fn optional_time(row: &Row, column: &str) -> Result<Option<Timestamp>, Error> {
    Ok(field::<Option<ServerTime>>(row, column)?.map(|time| time.0))
}
