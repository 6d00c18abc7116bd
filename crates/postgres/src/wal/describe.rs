//! Implements core's [`Describe`] port: reads the details of a relation that pgoutput omits from the system catalogs.
//!
//! The first query reads the relation's columns, and the second reads their types and all component types. The second
//! query takes type OIDs instead of the relation, so that an ALTER TABLE between the two cannot make them inconsistent.
//!
//! The queries need no privilege beyond connecting, and lock no table. `pg_get_expr` would lock the one that it is given,
//! but it needs none for a default, which cannot refer to a column.
//!
//! # The text of a DEFAULT
//!
//! `pg_get_expr` omits the schema of any object on the session's `search_path`. Debezium's JDBC session uses the role's
//! `search_path`, so its text changes with ALTER ROLE, ALTER DATABASE and the role's name. walpost's sessions use only
//! `pg_catalog`, so every object that is not built in is schema-qualified on every server and for every role. The
//! difference does not affect the parsed default: the quoted literal is the same, a schema-qualified function call is
//! still a call, and an enum cast is compared by name, and by schema only if both sides have one.
//!
//! # Sources
//!
//! "System Catalogs" in PostgreSQL's manual: `pg_attribute`, `pg_attrdef`, `pg_type`, `pg_enum` and `pg_range`.
//! `pg_attrdef` also contains the expressions of generated columns. A type counts as an array if its output function is
//! `array_out`. `typelem` alone is not enough, because `point`, `name` and `oidvector` have it too but use other text
//! formats. A domain over an array has its base type's `typoutput`, but counts as a domain.

mod names;

use std::error::Error as StdError;
use std::time::Duration;

use tokio_postgres::Row;
use tokio_postgres::types::{FromSql, Type};
use walpost_core::port::Describe;
use walpost_core::table::description::{ColumnDescription, Description, TypeDescription, TypeKind};
use walpost_core::table::name_lookup::{NameLookup, NameRequest};

use crate::client::connection::{ConnectionSettings, Endpoint};
use crate::client::error::Error;
use crate::client::server_time::ServerTime;
use crate::client::sql::{Session, Watcher, field};

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);

const COLUMNS: &str = "
SELECT a.attname AS name, a.atttypid AS type_id, a.atttypmod AS type_modifier, a.attnotnull AS not_null,
       CASE WHEN a.attgenerated = '' THEN pg_get_expr(d.adbin, 0) END AS default
FROM pg_attribute a LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum";

// `rngmultitypid` links a multirange to its range. UNION stops the recursion once it finds no new type. Each type is
// looked up on its own, because the planner would read all of `pg_type`, which has two rows for each table.
const TYPES: &str = "
WITH RECURSIVE reached(id) AS (
    SELECT unnest((SELECT $1::oid[]))
    UNION
    SELECT part.id FROM reached CROSS JOIN LATERAL (SELECT * FROM pg_type WHERE oid = reached.id LIMIT 1) AS t
    LEFT JOIN pg_range r ON t.oid IN (r.rngtypid, r.rngmultitypid)
    CROSS JOIN LATERAL (VALUES (t.typbasetype), (r.rngtypid), (r.rngsubtype),
        (CASE WHEN t.typtype = 'b' AND t.typoutput = 'array_out'::regproc THEN t.typelem END)) AS part(id)
    WHERE part.id <> 0
)
SELECT t.oid AS id, (SELECT nspname FROM pg_namespace WHERE oid = t.typnamespace) AS schema,
       t.typname AS name, t.typtype AS kind, t.typbasetype AS base,
       t.typtypmod AS type_modifier, t.typnotnull AS not_null, pg_get_expr(t.typdefaultbin, 0) AS default,
       CASE WHEN t.typtype = 'b' AND t.typoutput = 'array_out'::regproc THEN t.typelem END AS element,
       ARRAY(SELECT enumlabel FROM pg_enum e WHERE e.enumtypid = t.oid ORDER BY enumsortorder) AS labels
FROM reached CROSS JOIN LATERAL (SELECT * FROM pg_type WHERE oid = reached.id LIMIT 1) AS t
ORDER BY t.oid";

/// Returns the current description of a relation. A relation that does not exist has no columns.
pub async fn describe(session: &Session, relation: u32) -> Result<Description, Error> {
    let rows = session.query_fact(COLUMNS, &[&relation]).await?;
    let columns = rows.iter().map(column).collect::<Result<Vec<_>, _>>()?;
    let reached: Vec<u32> = columns.iter().map(|column| column.type_id).collect();
    let rows = session.query_fact(TYPES, &[&reached]).await?;
    let types = rows.iter().map(type_from).collect::<Result<_, _>>()?;
    Ok(Description { columns, types, read_at: None })
}

/// Like [`describe`], with the database's time.
async fn describe_now(session: &Session, relation: u32) -> Result<Description, Error> {
    let now = session.query_value::<ServerTime>("SELECT now()", &[]);
    let (description, ServerTime(now)) = tokio::try_join!(describe(session, relation), now)?;
    Ok(Description { read_at: Some(now), ..description })
}

/// Reads one server's system catalogs over a dedicated session, which it opens on first use and then reuses.
#[derive(Debug)]
pub struct CatalogReader {
    connection: ConnectionSettings,
    endpoint: Endpoint,
    session: Option<Session>,
}

impl CatalogReader {
    /// Creates a reader. `endpoint` must be the server that is streaming, because OIDs can differ on another server.
    #[must_use]
    pub fn new(connection: ConnectionSettings, endpoint: Endpoint) -> Self {
        Self { connection, endpoint, session: None }
    }

    /// Opens the session before its first use, unless it is open. The watcher reports when it ends.
    ///
    /// # Errors
    /// The server is unreachable, or rejected the connection.
    pub async fn connect(&mut self) -> Result<Watcher, Error> {
        Ok(self.session().await?.watcher())
    }

    /// Returns the open session, or connects if there is none.
    async fn session(&mut self) -> Result<&Session, Error> {
        // The connection runs in its own task, so `is_closed` already reflects a session that the server ended.
        if self.session.as_ref().is_none_or(Session::is_closed) {
            let opened = Session::connect_to(&self.connection, &self.endpoint, STATEMENT_TIMEOUT).await?;
            return Ok(self.session.insert(opened));
        }
        self.session.as_ref().ok_or(Error::Ended)
    }
}

impl Describe for CatalogReader {
    type Error = Error;

    async fn describe(&mut self, relation: u32) -> Result<Description, Error> {
        let described = describe_now(self.session().await?, relation).await;
        // The session may be broken, so use a new one next time.
        if described.is_err() {
            self.session = None;
        }
        described
    }

    async fn look_up_name(&mut self, request: &NameRequest) -> Result<NameLookup, Error> {
        let lookup = names::look_up(self.session().await?, request).await;
        if lookup.is_err() {
            self.session = None;
        }
        lookup
    }
}

fn column(row: &Row) -> Result<ColumnDescription, Error> {
    Ok(ColumnDescription {
        name: field::<LossyText>(row, "name")?.0,
        type_id: field(row, "type_id")?,
        type_modifier: field(row, "type_modifier")?,
        not_null: field(row, "not_null")?,
        default: field::<Option<LossyText>>(row, "default")?.map(|text| text.0),
    })
}

fn type_from(row: &Row) -> Result<TypeDescription, Error> {
    Ok(TypeDescription {
        id: field(row, "id")?,
        schema: field::<LossyText>(row, "schema")?.0,
        name: field::<LossyText>(row, "name")?.0,
        kind: kind(row)?,
    })
}

/// Maps `typtype` to a kind. An unknown value from a later version counts as a base type.
fn kind(row: &Row) -> Result<TypeKind, Error> {
    let element: Option<u32> = field(row, "element")?;
    Ok(match (field::<i8>(row, "kind")?.cast_unsigned(), element) {
        (b'c', _) => TypeKind::Composite,
        (b'd', _) => TypeKind::Domain {
            base: field(row, "base")?,
            type_modifier: field(row, "type_modifier")?,
            not_null: field(row, "not_null")?,
            default: field::<Option<LossyText>>(row, "default")?.map(|text| text.0),
        },
        (b'e', _) => {
            TypeKind::Enum { labels: field::<Vec<LossyText>>(row, "labels")?.into_iter().map(|text| text.0).collect() }
        }
        (b'm', _) => TypeKind::Multirange,
        (b'p', _) => TypeKind::Pseudo,
        (b'r', _) => TypeKind::Range,
        (_, Some(element)) => TypeKind::Array { element },
        (_, None) => TypeKind::Base,
    })
}

/// A `text` or `name` value, decoded lossily. A `SQL_ASCII` database can contain any bytes, and an enum label that is
/// not UTF-8 must not stop the stream. Such a label never equals a row's value.
struct LossyText(String);

impl<'a> FromSql<'a> for LossyText {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn StdError + Sync + Send>> {
        Ok(Self(String::from_utf8_lossy(raw).into_owned()))
    }

    fn accepts(sql_type: &Type) -> bool {
        matches!(*sql_type, Type::TEXT | Type::NAME)
    }
}
