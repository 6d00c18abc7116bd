//! Creates each poller's outbox table, and loads the same events into it.

use std::thread;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use walpost_testkit::failure::succeed;
use walpost_testkit::relay::Walpost;
use walpost_testkit::servers::wait_until;

use super::{namastack, textbook};
use crate::contestant::Contestant;
use crate::outbox::{Outbox, TABLE, payload};
use crate::testbed::Testbed;
use crate::workload::{Rows, Shape};
use crate::{TIMEOUT, joined};

/// The rows of one turn.
pub(super) struct Backlog<'a> {
    outbox: &'a Outbox,
    /// The query for the time of the last mark, in microseconds. It returns no row until all rows are marked.
    progress: String,
}

/// Creates a database with the contestant's table and indexes.
pub(crate) fn create(testbed: &Testbed, contestant: Contestant) -> Result<Outbox> {
    // PostgreSQL's CPU time is measured over the sessions that have exited.
    let database = testbed.postgres.endpoint().fresh_database("bench")?.without_idle_session();
    match contestant {
        Contestant::Textbook | Contestant::TextbookParallel => drop(database.psql(&textbook::schema()?)?),
        Contestant::Namastack => drop(database.psql(&namastack::schema()?)?),
        _ => succeed(
            &Walpost::new(testbed.program(contestant), &super::config(&database, &[]).stdout())?,
            "init --with-outbox",
        )?,
    }
    Ok(Outbox { database })
}

/// Creates walpost's table with `count` sent rows. For speed, their payloads are empty and the indexes are built last.
pub(crate) fn create_with_sent_rows(testbed: &Testbed, count: u32) -> Result<Outbox> {
    let outbox = create(testbed, Contestant::Poll)?;
    let indexes = outbox.database.psql(&format!(
        "SELECT pg_get_indexdef(indexrelid),
                CASE WHEN conname IS NULL THEN 'DROP INDEX ' || indexrelid::regclass
                     ELSE 'ALTER TABLE {TABLE} DROP CONSTRAINT ' || conname END,
                CASE WHEN conname IS NULL THEN ''
                     ELSE format('ALTER TABLE {TABLE} ADD %s USING INDEX %I',
                                 CASE contype WHEN 'p' THEN 'PRIMARY KEY' ELSE 'UNIQUE' END, conname) END
         FROM pg_index LEFT JOIN pg_constraint ON conindid = indexrelid WHERE indrelid = '{TABLE}'::regclass"
    ))?;
    let script = |column: usize| indexes.iter().map(|index| format!("{};", index[column])).collect::<String>();
    let (create, remove, constrain) = (script(0), script(1), script(2));
    outbox.database.psql(&remove)?;
    let load = |(first, last): (u32, u32)| {
        outbox.database.psql(&format!(
            "INSERT INTO {TABLE} (id, message_id, aggregate_type, aggregate_id, event_type, payload, status, sent_at)
             SELECT n, md5(int4send(n))::uuid, 'order0', 'order-' || n % {keys}, 'OrderPlaced', '{{}}', 'sent', now()
             FROM (SELECT generate_series({first}, {last}) AS n) AS numbers",
            keys = Rows::MANY_KEYS
        ))
    };
    thread::scope(|scope| {
        let halves = [(1, count / 2), (count / 2 + 1, count)].map(|half| scope.spawn(move || load(half)));
        halves.into_iter().try_for_each(|half| joined(half).map(drop))
    })?;
    outbox.database.psql(&format!(
        "SET maintenance_work_mem = '1GB'; {create} {constrain}
         SELECT setval(pg_get_serial_sequence('{TABLE}', 'id'), {count})"
    ))?;
    Ok(outbox)
}

/// Returns the INSERT for the events whose numbers `n` come from the `FROM` item `numbers`.
pub(crate) fn insert(contestant: Contestant, keys: u32, numbers: &str) -> String {
    let events = format!(
        "(SELECT 'order-' || n % {keys} AS key, {} AS payload,
                 jsonb_build_object('sequence', (n / {keys} + 1)::text) AS headers FROM {numbers}) AS events",
        payload(Shape::PAYLOAD_BYTES)
    );
    match contestant {
        Contestant::Namastack => namastack::insert(&events),
        _ => format!(
            "INSERT INTO {TABLE} (aggregate_type, aggregate_id, event_type, payload, headers, occurred_at)
             SELECT 'order0', key, 'OrderPlaced', payload, headers, clock_timestamp() FROM {events}"
        ),
    }
}

impl<'a> Backlog<'a> {
    /// Loads the events in the order of their numbers. Rows of earlier turns stay in the table as sent rows.
    pub(super) fn load(outbox: &'a Outbox, contestant: Contestant, rows: Rows) -> Result<Self> {
        let (sent_at, from) = match contestant {
            Contestant::Namastack => ("completed_at", namastack::TABLE.to_owned()),
            _ => {
                let last = outbox.database.value(&format!("SELECT coalesce(max(id), 0) FROM {TABLE}"))?;
                ("sent_at", format!("{TABLE} WHERE id > {last}"))
            }
        };
        let insert = insert(contestant, rows.keys, &format!("generate_series(0, {} - 1) AS n", rows.events));
        // VACUUM ANALYZE does the work of autovacuum, which is off. The checkpoint keeps the writes out of the turn.
        outbox.database.psql(&format!("{insert}; VACUUM (ANALYZE, INDEX_CLEANUP ON); CHECKPOINT"))?;
        let progress = format!(
            "SELECT (extract(epoch FROM max({sent_at})) * 1e6)::bigint FROM {from} HAVING count({sent_at}) = {}",
            rows.events
        );
        Ok(Self { outbox, progress })
    }

    /// Waits until every row is marked as sent, and returns the time that the last mark recorded.
    pub(super) fn wait_until_marked(&self) -> Result<SystemTime> {
        let mut last = String::new();
        wait_until("every row to be marked as sent", TIMEOUT, || {
            self.outbox.database.value(&self.progress).map(|time| last = time).is_ok()
        })?;
        Ok(SystemTime::UNIX_EPOCH + Duration::from_micros(last.parse()?))
    }
}
