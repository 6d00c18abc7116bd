//! The changes that `walpost init --alter-publication` makes to a publication that is in use.

use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;

use super::inspect::Publication;
use super::publication_sql;
use crate::admin::recorded_sql::{self, ENTRIES};
use crate::client::error::Error;
use crate::client::identifier::{SlotName, quote_identifier};
use crate::client::sql::{Session, field};
use crate::objects::RelayTable;

/// A change that keeps every outbox published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublicationChange {
    /// Replaces FOR ALL TABLES with a list of the outboxes.
    OnlyOutboxes,
    /// Makes it FOR ALL TABLES, without exceptions.
    AllTables,
    /// Stops publishing updates, deletes and truncates.
    OnlyInserts,
    /// Publishes the rows of partitions under the name of their root table.
    ViaRoot,
}

/// A slot of another program that may read a publication.
#[derive(Debug, Clone)]
pub struct OtherReader {
    /// The slot's name.
    pub slot: String,
    /// Whether its running stream names the publication. The server stores nothing about a stopped one.
    pub is_reading: bool,
    /// The `application_name` of its running stream.
    pub application: Option<String>,
    /// Whether the stream was started as PostgreSQL's subscribers do it. `None` unless it [is reading](Self::is_reading).
    pub uses_subscribers_command: Option<bool>,
}

impl PublicationChange {
    /// Returns its value of `--alter-publication`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::OnlyOutboxes => "only-outboxes",
            Self::AllTables => "all-tables",
            Self::OnlyInserts => "only-inserts",
            Self::ViaRoot => "via-root",
        }
    }

    /// Returns the command that makes this change.
    #[must_use]
    pub fn hint(self) -> Hint {
        let hint = Hint::new("as the publication's owner, run: ");
        match self {
            Self::OnlyOutboxes => hint.walpost("init --alter-publication only-outboxes"),
            Self::AllTables => Hint::new("run as a superuser: ").walpost("init --alter-publication all-tables"),
            Self::OnlyInserts => hint.walpost("init --alter-publication only-inserts"),
            Self::ViaRoot => hint.walpost("init --alter-publication via-root"),
        }
    }

    /// Returns whether it drops the publication, and creates another one with the same name.
    #[must_use]
    pub fn is_replacement(self) -> bool {
        matches!(self, Self::OnlyOutboxes | Self::AllTables)
    }

    /// Returns whether it would change this publication.
    #[must_use]
    pub fn applies_to(self, publication: &Publication) -> bool {
        match self {
            Self::OnlyOutboxes => publication.all_tables,
            // The members of a publication for all tables are those of its EXCEPT clause.
            Self::AllTables => !publication.all_tables || !publication.inserts || !publication.members.is_empty(),
            Self::OnlyInserts => publication.updates || publication.deletes || publication.truncates,
            Self::ViaRoot => !publication.via_root,
        }
    }

    /// Returns the statement that makes and records the change. It is one transaction, because a slot cannot decode WAL
    /// that was written while its publication did not exist. A narrowed publication gets `outboxes` and `owner`.
    #[must_use]
    pub fn sql(self, publication: &Publication, outboxes: &[&TableName], owner: &str) -> String {
        let name = quote_identifier(&publication.name);
        let mut locked: &[&TableName] = &[];
        let change = match self {
            Self::OnlyOutboxes => {
                locked = outboxes;
                let create = publication_sql::create(&publication.name, outboxes);
                let owner = quote_identifier(owner);
                format!("DROP PUBLICATION {name};\n{create};\nALTER PUBLICATION {name} OWNER TO {owner}")
            }
            Self::AllTables => {
                format!("DROP PUBLICATION {name};\n{}", publication_sql::create_for_all_tables(&publication.name))
            }
            Self::OnlyInserts => format!("ALTER PUBLICATION {name} SET (publish = 'insert')"),
            Self::ViaRoot => publication.publish_via_root_sql(),
        };
        recorded_sql::around(&publication.name, &change, self.is_replacement(), locked)
    }
}

/// Returns the `pgoutput` slots of this database that may read the publication.
///
/// It leaves out the relays that have stored their publication entries, because the change itself fails if one of those
/// would lose a table.
pub async fn other_readers(session: &Session, own: &SlotName, publication: &str) -> Result<Vec<OtherReader>, Error> {
    let mut relays = "SELECT $1::text".to_owned();
    if RelayTable::Publisher.is_usable(session).await? {
        relays += &format!(
            " UNION SELECT substr(source, 6) FROM walpost.publisher
              WHERE jsonb_typeof(observed -> '{ENTRIES}') = 'object'"
        );
    }
    let query = format!(
        r#"SELECT slot_name::text AS slot, ($2::text = ANY (names)) IS TRUE AS is_reading,
                  application_name AS application,
                  CASE WHEN names IS NOT NULL THEN query ~ $$\(proto_version '.* publication_names '"$$ END AS as_subscriber
           FROM pg_replication_slots LEFT JOIN pg_stat_activity ON pid = active_pid,
                regexp_split_to_array(replace(substring(query FROM $$publication_names"? '([^']*)'$$), '"', ''), ' *, *') AS names
           WHERE database = current_database() AND plugin = 'pgoutput'
             AND NOT (temporary AND starts_with(slot_name::text, 'walpost_temporary_'))
             AND ($2::text = ANY (names)) IS NOT FALSE AND slot_name::text NOT IN ({relays})
           ORDER BY 1"#
    );
    let mut readers = Vec::new();
    for row in session.query(&query, &[&own.as_str(), &publication]).await? {
        readers.push(OtherReader {
            slot: field(&row, "slot")?,
            is_reading: field(&row, "is_reading")?,
            application: field(&row, "application")?,
            uses_subscribers_command: field(&row, "as_subscriber")?,
        });
    }
    Ok(readers)
}
