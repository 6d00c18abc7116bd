//! The queries that scale give the same results as the plain ones of version 0.5.0, on random tables.

use std::collections::BTreeSet;

use walpost_core::continuity::Range;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::ConnectionSettings;
use walpost_postgres::admin::inspect::{self, Publication};
use walpost_postgres::client::sql::Session;
use walpost_postgres::retention::leaves::leaves_of_each;
use walpost_postgres::retention::range::Ranges;

use crate::support::rig::{LIMIT, Rig};

const SEEDS: u64 = 12;

/// A linear congruential generator, so that a seed repeats its tables.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % limit
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())]
    }
}

const EVENT_ID: &str = "o.id::text";

/// Returns a random range of a leaf, and stores its list unless another process seems to have deleted it.
fn random_range(rig: &Rig, random: &mut Random, id: i64, leaf: u32, xids: &[i64]) -> Range {
    let has_list = random.one_in(2);
    if has_list && !random.one_in(6) {
        rig.sql(&format!(
            "INSERT INTO walpost.coverage_range
             SELECT {id}, ARRAY(SELECT hashtextextended(id::text, 0) FROM events WHERE id % 5 = {})",
            random.below(5)
        ));
    }
    Range {
        id: Some(id),
        outbox: 0,
        scope: String::new(),
        leaf,
        created_by: 0,
        period_xid: 0,
        links: String::new(),
        storage: 0,
        from_xid: if random.one_in(2) { 0 } else { random.pick(xids) },
        until_xid: random.pick(xids),
        began_at: Timestamp::default(),
        list_bytes: if has_list { random.pick(&[8, 150_000, 1_600_000]) } else { 0 },
        is_complete: true,
        is_migrated: false,
    }
}

/// Returns the plain condition that a range has the row `o`.
fn branch(range: &Range, is_open: bool, since: Option<Timestamp>) -> String {
    let xid = "o.xmin::text::int8";
    let mut conditions = vec![format!("o.tableoid = {} AND {xid} >= {}", range.leaf, range.from_xid)];
    if !is_open {
        conditions.push(format!("{xid} < {}", range.until_xid));
    }
    if range.has_list() {
        let stored = format!("FROM walpost.coverage_range AS stored WHERE stored.id = {}", range.id.unwrap());
        conditions.push(format!("EXISTS (SELECT {stored})"));
        conditions.push(format!("hashtextextended({EVENT_ID}, 0) NOT IN (SELECT unnest(unproven_ids) {stored})"));
    }
    conditions.extend(since.map(|since| format!("o.\"written at\" >= '{}'", since.to_rfc3339())));
    conditions.join(" AND ")
}

#[test]
fn the_ranges_of_random_partitions_have_the_same_rows_as_with_a_branch_for_each() {
    let rig = Rig::empty("random_ranges");
    rig.sql("CREATE SCHEMA walpost; CREATE TABLE walpost.coverage_range (id int8 PRIMARY KEY, unproven_ids int8[])");
    let mut outcomes = BTreeSet::new();
    for seed in 0..SEEDS {
        let random = &mut Random(seed);
        let partitions = if seed < 2 { 1 } else { 2 + random.below(12) };
        rig.sql("TRUNCATE walpost.coverage_range; DROP TABLE IF EXISTS events");
        rig.sql(r#"CREATE TABLE events (id serial, "written at" timestamptz) PARTITION BY HASH (id)"#);
        for remainder in 0..partitions {
            rig.sql(&format!(
                "CREATE TABLE events_{remainder} PARTITION OF events FOR VALUES WITH (MODULUS {partitions}, REMAINDER {remainder})"
            ));
        }
        let mut xids = Vec::new();
        for _ in 0..5 {
            let insert = r#"WITH added AS (
                                INSERT INTO events ("written at")
                                SELECT timestamptz '2000-01-01Z' + nullif(n % 4, 0) * interval '1 microsecond'
                                FROM generate_series(1, 60) AS n)
                            SELECT pg_current_xact_id()"#;
            xids.push(rig.value(insert).parse().unwrap());
        }
        let mut ranges = Ranges::default();
        let mut expected = "false".to_owned();
        let mut id = 0;
        for leaf in rig.sql("SELECT inhrelid::oid FROM pg_inherits WHERE inhparent = 'events'::regclass").concat() {
            for _ in 0..random.below(4) {
                id += 1;
                let range = random_range(&rig, random, id, leaf.parse().unwrap(), &xids);
                let is_open = random.one_in(2);
                let since = random.one_in(4).then(|| Timestamp::from_postgres_micros(random.pick(&[1, 2, 3])));
                match since {
                    Some(since) => ranges.add_since(&range, is_open, "written at", since),
                    None => ranges.add(&range, is_open),
                }
                expected += &format!(" OR ({})", branch(&range, is_open, since));
            }
        }
        let actual = ranges.contain_row(EVENT_ID);
        let both = format!("SELECT DISTINCT ({expected}) IS TRUE, ({actual}) IS TRUE FROM events AS o");
        for row in rig.sql(&format!("SET jit = off; {both}")) {
            assert_eq!(row[0], row[1], "seed {seed}");
            outcomes.insert(row[0].clone());
        }
    }
    assert_eq!(outcomes.len(), 2);
}

const SCHEMAS: [&str; 3] = ["s0", "s1", "s2"];

/// Creates trees of partitions across schemas, some of them attached, rewritten or unlogged. Returns all their tables.
fn random_tables(rig: &Rig, random: &mut Random) -> Vec<TableName> {
    rig.sql("DROP PUBLICATION IF EXISTS p; DROP SCHEMA IF EXISTS s0, s1, s2 CASCADE");
    rig.sql("CREATE SCHEMA s0; CREATE SCHEMA s1; CREATE SCHEMA s2");
    let mut tables = Vec::new();
    let mut parents: Vec<TableName> = Vec::new();
    for number in 0..14 {
        // Two schemas can have tables of the same name.
        let schema = SCHEMAS[(number / 2 + number % 2 * (1 + random.below(2))) % 3].to_owned();
        let table = TableName { schema, table: format!("t{}", number / 2) };
        let is_parent = random.one_in(3);
        let tail = if is_parent { "PARTITION BY LIST (id)" } else { "" };
        let create = format!("CREATE TABLE {table} (id int, note text) {tail}");
        let parent = (!parents.is_empty() && !random.one_in(3)).then(|| &parents[random.below(parents.len())]);
        let bounds = format!("FOR VALUES IN ({number})");
        match parent {
            None => rig.sql(&create),
            Some(parent) if random.one_in(2) => {
                rig.sql(&format!("CREATE TABLE {table} PARTITION OF {parent} {bounds} {tail}"))
            }
            Some(parent) => rig.sql(&format!("{create}; ALTER TABLE {parent} ATTACH PARTITION {table} {bounds}")),
        };
        match random.below(5) {
            _ if is_parent => parents.push(table.clone()),
            0 => drop(rig.sql(&format!("VACUUM FULL {table}"))),
            1 => drop(rig.sql(&format!("ALTER TABLE {table} SET UNLOGGED; ALTER TABLE {table} SET LOGGED"))),
            _ => {}
        }
        tables.push(table);
    }
    tables
}

fn random_publication(rig: &Rig, random: &mut Random, tables: &[TableName]) {
    let has_filters = rig.value("SELECT current_setting('server_version_num')::int >= 150000") == "t";
    let via_root = random.one_in(2);
    let mut members = Vec::new();
    for table in tables {
        if random.one_in(3) {
            let filter = if has_filters && via_root && random.one_in(2) { " WHERE (id > 1)" } else { "" };
            members.push(format!("TABLE {table}{filter}"));
        }
    }
    for schema in SCHEMAS {
        if has_filters && random.one_in(4) {
            members.push(format!("TABLES IN SCHEMA {schema}"));
        }
    }
    let mut members = members.join(", ");
    if !has_filters {
        members = members.replace(", TABLE ", ", ");
    }
    if members.is_empty() || random.one_in(6) {
        "ALL TABLES".clone_into(&mut members);
    }
    rig.sql(&format!(
        "CREATE PUBLICATION p FOR {members} WITH (publish = 'insert', publish_via_partition_root = {via_root})"
    ));
}

/// The catalog rows that add the table `$table` to the publication, found by joining its dependencies.
const MEMBERS: &str = "
SELECT DISTINCT m.objid FROM pg_depend m JOIN pg_depend o ON o.classid = m.classid AND o.objid = m.objid
JOIN (SELECT $table::oid AS oid UNION SELECT relid FROM pg_partition_ancestors($table)) a
  ON o.refclassid = 'pg_class'::regclass AND o.refobjid = a.oid
  OR o.refclassid = 'pg_namespace'::regclass AND o.refobjid = (SELECT relnamespace FROM pg_class WHERE oid = a.oid)
WHERE m.refclassid = 'pg_publication'::regclass AND m.refobjid = (SELECT oid FROM pg_publication WHERE pubname = 'p')
ORDER BY 1";

async fn connect(rig: &Rig) -> Session {
    let settings = ConnectionSettings::from_url(&rig.database.url(), |_| None).unwrap();
    Session::connect(&settings, LIMIT).await.unwrap()
}

fn limited_to(mut publication: Publication, names: &[&str]) -> Publication {
    publication.tables.retain(|table| names.contains(&table.name.table.as_str()));
    publication.members.retain(|table| names.contains(&table.table.as_str()));
    publication
}

#[tokio::test]
async fn a_part_of_a_random_publication_is_the_same_as_in_the_whole() {
    let rig = Rig::empty("random_publications");
    let session = connect(&rig).await;
    let publication = ["p".to_owned()];
    let mut compared = 0;
    for seed in 0..SEEDS {
        let random = &mut Random(seed);
        let tables = random_tables(&rig, random);
        for _ in 0..4 {
            random_publication(&rig, random, &tables);
            let whole = inspect::publications(&session, &publication).await.unwrap().remove(0);
            for table in &whole.tables {
                let expected = rig.sql(&MEMBERS.replace("$table", &format!("'{}'::regclass", table.name))).concat();
                let members: Vec<String> = table.entry.members.iter().map(u32::to_string).collect();
                assert_eq!(members, expected, "seed {seed}: {}", table.name);
            }
            let names: BTreeSet<&str> = (0..4).map(|_| tables[random.below(tables.len())].table.as_str()).collect();
            let names = Vec::from_iter(names);
            let expected = limited_to(whole, &names);
            let part = inspect::publications_limited_to(&session, &publication, &names).await.unwrap().remove(0);
            assert_eq!(part, expected, "seed {seed}");
            let around = inspect::publications_around(&session, &publication, &names).await.unwrap().remove(0);
            assert_eq!(limited_to(around, &names), expected, "seed {seed}");
            compared += expected.tables.len();
            rig.sql("DROP PUBLICATION p");
        }
    }
    assert!(compared > 50, "{compared}");
}

#[tokio::test]
async fn the_leaves_of_random_tables_are_the_same_as_by_joins() {
    const BY_JOINS: &str = include_str!("../../fixtures/leaves_by_joins.sql");
    let rig = Rig::empty("random_leaves");
    let session = connect(&rig).await;
    let text = |xid: Option<i64>| xid.map(|xid| xid.to_string()).unwrap_or_default();
    for seed in 0..SEEDS {
        let random = &mut Random(seed);
        let mut tables = random_tables(&rig, random);
        random_publication(&rig, random, &tables);
        tables.insert(3, TableName { schema: "s0".to_owned(), table: "missing".to_owned() });
        for (table, leaves) in tables.iter().zip(leaves_of_each(&session, &Vec::from_iter(&tables)).await.unwrap()) {
            let mut actual = Vec::new();
            for leaf in leaves {
                actual.push(vec![
                    leaf.id.to_string(),
                    leaf.name.schema,
                    leaf.name.table,
                    leaf.file.to_string(),
                    leaf.created_by.to_string(),
                    leaf.created_xid.to_string(),
                    text(leaf.refiled_xid),
                    leaf.links,
                    text(leaf.attached_xid),
                    if leaf.is_listed { "t" } else { "f" }.to_owned(),
                    leaf.storage.to_string(),
                    text(leaf.rewritten_xid),
                ]);
            }
            let query = BY_JOINS.replace("$schema", &format!("'{}'", table.schema));
            assert_eq!(
                actual,
                rig.sql(&query.replace("$table", &format!("'{}'", table.table))),
                "seed {seed}: {table}"
            );
        }
    }
}
