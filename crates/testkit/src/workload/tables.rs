//! The tables that a workload writes to, and the SQL for them.

use super::Misfit;

/// The table that holds each key's last sequence number. Its row locks order the commits of a key.
pub(super) const KEYS: &str = "workload_keys";
/// A table that is in no publication.
pub(super) const UNPUBLISHED: &str = "workload_foreign";

/// The two values of `aggregatetype`. A key always uses the same one.
const TYPES: [&str; 2] = ["order", "customer"];

/// The size of a payload that is too large for its topic, in 32-byte chunks of random hex digits. The pair is the
/// minimum, and the increment for each byte of padding that a normal row would have.
const OVERSIZED_CHUNKS: (u32, u32) = (14_500, 30);
/// The highest `max.message.bytes` at which a topic still rejects [`Misfit::TooLargeForTopic`] rows.
pub const NARROW_TOPIC: u32 = 400_000;
/// This many two-byte characters exceed the producer's size limit.
const OVERSIZED_CHARS: u32 = 560_000;

/// An outbox table with the reference schema, plus a `seq` column that is not published in records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outbox {
    table: String,
    prefix: String,
    has_misfits: bool,
}

impl Outbox {
    /// Describes the table with the SQL name `table`, whose rows go to topics that start with `prefix` and a dot.
    #[must_use]
    pub fn new(table: &str, prefix: &str) -> Self {
        Self { table: table.to_owned(), prefix: prefix.to_owned(), has_misfits: false }
    }

    /// Adds the columns that [`Misfit`] rows need. [`Outbox::router`] then includes their options.
    #[must_use]
    pub fn with_misfits(mut self) -> Self {
        self.has_misfits = true;
        self
    }

    /// Returns the table name, as written in SQL.
    #[must_use]
    pub fn table(&self) -> &str {
        &self.table
    }

    /// Returns the topics that the rows go to.
    #[must_use]
    pub fn topics(&self) -> [String; 2] {
        TYPES.map(|kind| format!("{}.{kind}", self.prefix))
    }

    /// Returns the `route.topic.replacement` value that routes to those topics.
    #[must_use]
    pub fn route(&self) -> String {
        format!("{}.${{routedByValue}}", self.prefix)
    }

    /// Returns the router options for this table.
    #[must_use]
    pub fn router(&self) -> Vec<(&'static str, String)> {
        let mut options = vec![("route.topic.replacement", self.route())];
        if self.has_misfits {
            let placement = "part:partition,amount:header".to_owned();
            options.extend([
                ("table.fields.additional.placement", placement),
                ("table.field.event.timestamp", "at".to_owned()),
            ]);
        }
        options
    }

    /// Returns the query that [`Truth::read`](crate::checker::Truth::read) needs for this table.
    #[must_use]
    pub fn truth(&self) -> String {
        let amount = if self.has_misfits { r#", amount::text AS "header.amount""# } else { "" };
        format!(
            "SELECT id::text AS id, concat('{}.', aggregatetype) AS topic, aggregateid::text AS key, \
             convert_to(payload::text, 'UTF8') AS value{amount}, seq FROM {}",
            self.prefix, self.table
        )
    }

    /// Returns the query that [`for_each_row`](crate::checker::for_each_row) needs for this table. It adds each row's
    /// commit time and whether it is a [`Misfit`], and sorts by topic, key and commit order. The server needs
    /// `track_commit_timestamp`.
    #[must_use]
    pub fn history(&self) -> String {
        let is_misfit = if self.has_misfits { "misfit IS NOT NULL" } else { "false" };
        let more = format!(
            ", seq, floor(extract(epoch FROM pg_xact_commit_timestamp(xmin)) * 1000)::bigint AS timestamp_ms, {is_misfit} AS is_misfit FROM"
        );
        self.truth().replace(", seq FROM", &more)
            + " ORDER BY aggregatetype COLLATE \"C\", aggregateid COLLATE \"C\", seq"
    }

    /// Returns a query that counts the committed rows of each [`Misfit`] kind, by name.
    #[must_use]
    pub fn misfits(&self) -> String {
        format!("SELECT misfit, count(*) FROM {} WHERE misfit IS NOT NULL GROUP BY misfit", self.table)
    }

    /// Returns the statement that creates the table if it does not exist.
    #[must_use]
    pub fn definition(&self) -> String {
        let (required, more) = match self.has_misfits {
            true => ("", ", misfit text, part int, at bigint, amount numeric(10, 2) NOT NULL"),
            false => (" NOT NULL", ""),
        };
        format!(
            "CREATE TABLE IF NOT EXISTS {} (id uuid PRIMARY KEY, aggregatetype varchar(255){required}, \
             aggregateid varchar(255){required}, type varchar(255) NOT NULL, payload jsonb, seq bigint{more})",
            self.table
        )
    }

    /// Returns a statement that locks a key, takes its next sequence numbers, and inserts one row for each.
    ///
    /// The parameters are the key, `type`, writer, transaction, fate, padding bytes, row count, and a [`Misfit`] name
    /// or NULL. The statement returns one row's id, for use with [`Outbox::exists_query`].
    pub(super) fn insert_statement(&self) -> String {
        let [even, odd] = TYPES;
        let kind = format!("CASE key % 2 WHEN 0 THEN '{even}' ELSE '{odd}' END");
        let filling = "repeat('é', $6::int / 2)";
        let columns = match self.has_misfits {
            true => misfit_columns(&kind, filling),
            // `$8` must still appear, so that PostgreSQL can infer its type.
            false => Columns {
                kind,
                filling: format!("concat({filling}, left($8::text, 0))"),
                key: "'key-' || key".to_owned(),
                names: "",
                values: String::new(),
            },
        };
        let Columns { kind, key, filling, names, values } = columns;
        format!(
            "WITH taken AS (UPDATE {KEYS} SET seq = seq + $7::int WHERE key = $1::int RETURNING key, seq AS last), \
             written AS (INSERT INTO {} (id, aggregatetype, aggregateid, type, payload, seq{names}) \
             SELECT gen_random_uuid(), {kind}, {key}, $2::text, \
             jsonb_build_object('key', key, 'seq', seq, 'writer', $3::int, 'transaction', $4::bigint, \
             'fate', $5::text, 'filling', {filling}), seq{values} \
             FROM taken, generate_series(last - $7::int + 1, last) AS seq ORDER BY seq RETURNING id) \
             SELECT max(id::text) FROM written",
            self.table
        )
    }

    /// Returns a query that checks whether the row with a given id exists.
    pub(super) fn exists_query(&self) -> String {
        format!("SELECT EXISTS (SELECT FROM {} WHERE id = $1::text::uuid)", self.table)
    }
}

/// SQL expressions for the columns that a [`Misfit`] can make invalid.
struct Columns {
    kind: String,
    key: String,
    filling: String,
    /// The extra columns that only [`Outbox::with_misfits`] tables have.
    names: &'static str,
    values: String,
}

/// Returns expressions that yield the invalid value for the [`Misfit`] named by `$8`, and the normal value otherwise.
fn misfit_columns(kind: &str, filling: &str) -> Columns {
    let (least, more) = OVERSIZED_CHUNKS;
    let random = format!(
        "(SELECT string_agg(md5(random()::text), '') FROM generate_series(1, {least} + {more} * least($6::int, 400)))"
    );
    let when = |misfit: Misfit, value: &str| format!(" WHEN '{misfit}' THEN {value}");
    let case = |whens: &[String], otherwise: &str| format!("CASE $8::text{} ELSE {otherwise} END", whens.concat());
    let values = [
        "$8::text".to_owned(),
        case(&[when(Misfit::NoSuchPartition, "99"), when(Misfit::NegativePartition, "-1")], "NULL::int"),
        case(&[when(Misfit::BeforeTime, "-5"), when(Misfit::Keyless, "-5")], "NULL::bigint"),
        case(&[when(Misfit::NotANumber, "'NaN'::numeric")], "seq % 1000"),
    ];
    Columns {
        kind: case(&[when(Misfit::IllegalTopic, "'no topic'"), when(Misfit::NoTopic, "NULL")], kind),
        key: case(&[when(Misfit::Keyless, "NULL")], "'key-' || key"),
        filling: case(
            &[
                when(Misfit::TooLargeForTopic, &random),
                when(Misfit::TooLargeForProducer, &format!("repeat('é', {OVERSIZED_CHARS})")),
            ],
            filling,
        ),
        names: ", misfit, part, at, amount",
        values: values.iter().map(|value| format!(", {value}")).collect(),
    }
}

/// Returns a script that creates all tables and `keys` keys.
pub(super) fn script(outboxes: &[Outbox], keys: u32) -> String {
    let outboxes: String = outboxes.iter().map(|outbox| outbox.definition() + ";\n").collect();
    format!(
        "{outboxes}\
         CREATE TABLE IF NOT EXISTS {KEYS} (key int PRIMARY KEY, seq bigint NOT NULL);\n\
         INSERT INTO {KEYS} SELECT key, 0 FROM generate_series(0, {keys}) AS key ON CONFLICT DO NOTHING;\n\
         CREATE TABLE IF NOT EXISTS {UNPUBLISHED} (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, filling text);\n"
    )
}
