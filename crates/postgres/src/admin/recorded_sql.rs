//! Builds SQL that changes a publication, and records in the same transaction that no row was skipped.
//!
//! Afterwards, the catalog cannot show that a change was atomic. So the SQL replaces a relay's stored entry with the new
//! one, but only if the stored entry was still true. Otherwise it would hide an earlier change. A migration runs without
//! walpost, which is why this is SQL and no part of the plan.

use walpost_core::table::TableName;

use crate::admin::publication_sql::table_list;
use crate::catalog_sql::members_of;
use crate::client::identifier::{SlotName, do_block, quote_literal, quote_table};

/// The member of `walpost.publisher.observed` that has the publication entries.
pub(crate) const ENTRIES: &str = "publications";

/// Returns an expression for a table's entry as JSON, which is NULL unless the publication has its inserts. The
/// arguments are expressions for a name and an OID. A pattern has the OID NULL.
fn entry(publication: &str, relation: &str) -> String {
    format!(
        "(SELECT jsonb_build_object(
            'publication', p.oid::int8, 'writer', p.xmin::text::int8, 'settings', to_jsonb(p)::text,
            'relation', {relation}::int8,
            'members', ARRAY(SELECT DISTINCT member::int8 FROM {members} ORDER BY 1),
            'restriction', nullif(concat_ws(' ', to_jsonb(t) ->> 'rowfilter', to_jsonb(r) ->> 'prattrs'), ''))
        FROM pg_publication AS p
        LEFT JOIN pg_publication_rel AS r ON r.prpubid = p.oid AND r.prrelid = {relation}
        LEFT JOIN pg_publication_tables AS t ON t.pubname = {publication} AND (t.schemaname, t.tablename) = (
            SELECT nspname, relname FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
            WHERE pg_class.oid = {relation})
        WHERE p.pubname = {publication} AND p.pubinsert
          AND (t.pubname IS NOT NULL OR {relation} IS NULL AND p.puballtables))",
        members = members_of("p.oid", relation)
    )
}

/// Returns the expression that matches `PublicationEntry::fingerprint`.
fn fingerprint(entry: &str) -> String {
    format!(
        "format(' %s/%s/%s/%s/', {entry} ->> 'publication', {entry} ->> 'writer', {entry} ->> 'relation',
                   translate({entry} ->> 'members', '[ ]', ''))"
    )
}

/// Returns a statement that runs `change`, and records the result for every relay that reads the publication. It fails if
/// a relay would lose a table. With `is_replacement`, it also fails if a relay has not seen an earlier change, which
/// would then look like a gap.
///
/// An instance needs the relays' records to take over, so the statement waits only briefly once it has locked those. It
/// first waits for `locked`, the tables that `change` locks. From PostgreSQL 16, `pg_publication_tables` locks others
/// too.
pub(crate) fn around(publication: &str, change: &str, is_replacement: bool, locked: &[&TableName]) -> String {
    let mut lock = String::new();
    if !locked.is_empty() {
        lock = format!("LOCK TABLE {} IN SHARE UPDATE EXCLUSIVE MODE;\n", table_list(locked));
    }
    let variables = format!(
        "    publication_name name := {};
    intact jsonb := '[]';
    stored record;
    actual jsonb;",
        quote_literal(publication)
    );
    let actual = entry("publication_name", "stored.relation");
    let statements = format!(
        "{lock}SET LOCAL lock_timeout = '500ms';
-- Finds the outboxes that are still published as their relay last saw them.
IF to_regclass('walpost.publisher') IS NOT NULL THEN
    FOR stored IN
        SELECT source, relay, outbox, place - 1 AS place, entry, (entry ->> 'relation')::oid AS relation
        FROM walpost.publisher,
             jsonb_each(nullif(observed -> '{ENTRIES}', 'null')) AS outboxes (outbox, entries),
             jsonb_array_elements(entries) WITH ORDINALITY AS listed (entry, place)
        WHERE source IN (SELECT 'slot ' || slot_name FROM pg_replication_slots)
          AND (entry ->> 'publication')::oid = (SELECT oid FROM pg_publication WHERE pubname = publication_name)
        FOR UPDATE OF publisher
    LOOP
        actual := {actual};
        IF actual = stored.entry THEN
            intact := intact || to_jsonb(stored);
        ELSIF actual IS NOT NULL AND {is_replacement} THEN
            RAISE SQLSTATE 'WP001' USING HINT = 'Let it run for ten seconds with a file that lists the outbox',
                MESSAGE = format('[publication_altered] the relay %s has not seen the last change of %s', stored.relay, stored.outbox);
        END IF;
    END LOOP;
END IF;
{change};
-- Records that they have stayed published.
FOR stored IN
    SELECT * FROM jsonb_to_recordset(intact) AS fields (source text, relay text, outbox text, place text, entry jsonb, relation oid)
LOOP
    actual := {actual};
    IF actual IS NULL THEN
        RAISE SQLSTATE 'WP001' USING HINT = 'Give each relay its own publication',
            MESSAGE = format('[publication_shared] the relay %s would lose the rows of %s', stored.relay, stored.outbox);
    END IF;
    UPDATE walpost.publisher SET observed = jsonb_set(observed, ARRAY['{ENTRIES}', stored.outbox, stored.place], actual)
    WHERE source = stored.source;
    CONTINUE WHEN to_regclass('walpost.coverage_range') IS NULL;
    UPDATE walpost.coverage SET setup = replace(setup,
            {old_fingerprint},
            {new_fingerprint})
    WHERE relay = stored.relay;
    -- A table that is no longer listed by name can be made unlogged from now on.
    UPDATE walpost.coverage_range SET storage = coalesce(nullif(reltoastrelid, 0), relfilenode) FROM pg_class
    WHERE relay = stored.relay AND leaf = stored.relation AND pg_class.oid = leaf AND storage = 0
      AND stored.entry -> 'members' <> '[]' AND actual -> 'members' = '[]';
    -- One that is listed by name from now on cannot, so a later rewrite hides nothing.
    UPDATE walpost.coverage_range SET storage = 0 FROM pg_class
    WHERE relay = stored.relay AND leaf = stored.relation AND pg_class.oid = leaf
      AND storage = coalesce(nullif(reltoastrelid, 0), relfilenode)
      AND period_xid IN (SELECT period.since_xid FROM walpost.coverage AS period WHERE period.relay = stored.relay)
      AND EXISTS (SELECT FROM pg_publication_rel WHERE prrelid = leaf);
END LOOP",
        old_fingerprint = fingerprint("stored.entry"),
        new_fingerprint = fingerprint("actual"),
    );
    do_block(&variables, &statements)
}

/// Returns a statement that stores the entry of each outbox that its transaction has added to a publication.
///
/// If a table replaces another, the transaction must also have created it and renamed the old one, which must still be
/// published as it was. The old table may be dropped right afterwards.
pub(crate) fn of_added_tables(slot: &SlotName, publication: &str, tables: &[TableName]) -> String {
    let mut rows = Vec::new();
    for table in tables {
        rows.push(format!(
            "({}, to_regclass({})::oid)",
            quote_literal(&table.to_string()),
            quote_literal(&quote_table(table))
        ));
    }
    let variables = format!(
        "    publication_name name := {};
    outbox record;
    relation oid;
    entries jsonb[];",
        quote_literal(publication)
    );
    let statements = format!(
        "FOR outbox IN
    SELECT name, id, observed #> ARRAY['{ENTRIES}', name] AS stored,
           (observed #>> ARRAY['{ENTRIES}', name, '0', 'relation'])::oid AS former_id
    FROM walpost.publisher, (VALUES {rows}) AS outboxes (name, id)
    WHERE source = 'slot {slot}' AND jsonb_typeof(observed -> '{ENTRIES}') = 'object'
      AND EXISTS (SELECT FROM pg_publication_rel WHERE prrelid = id AND age(xmin) <= 0)
    FOR UPDATE OF publisher
LOOP
    entries := '{{}}';
    FOREACH relation IN ARRAY ARRAY[outbox.id, outbox.former_id] LOOP
        entries := entries || {entry};
    END LOOP;
    IF entries[1] IS NOT NULL AND (outbox.stored IS NULL OR outbox.stored = jsonb_build_array(entries[2])
        AND entries[1] -> 'restriction' = entries[2] -> 'restriction'
        AND EXISTS (SELECT FROM pg_type WHERE typrelid = outbox.former_id AND age(xmin) <= 0)
        AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = outbox.id AND attnum = -1 AND age(xmin) <= 0))
    THEN
        UPDATE walpost.publisher
        SET observed = jsonb_set(observed, ARRAY['{ENTRIES}', outbox.name], jsonb_build_array(entries[1]))
        WHERE source = 'slot {slot}';
    END IF;
END LOOP;
EXCEPTION WHEN insufficient_privilege THEN
    -- The relay then judges the change by the catalog.
    NULL",
        rows = rows.join(", "),
        entry = entry("publication_name", "relation"),
    );
    do_block(&variables, &statements)
}
