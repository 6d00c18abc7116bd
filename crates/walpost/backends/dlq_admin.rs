//! Administrative access to the DLQ, independent of its store.

use walpost_core::dlq::DeadLetter;
use walpost_core::dlq::admin::{Affected, Filter, Listed, Mark, Selection, Unreadable};
use walpost_core::position::Identity;
use walpost_core::problem::Problem;

#[cfg(feature = "kafka")]
use walpost_kafka::DlqAdmin as Topic;
use walpost_postgres::dlq::admin::DlqAdmin as Table;

use crate::backends::dlq::Error;
use crate::config::settings::{DlqStoreKind, Settings};

/// The admin client for the configured DLQ store.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a process creates only one")]
pub(crate) enum AnyDlqAdmin {
    /// The PostgreSQL table.
    Table(Table),
    /// The Kafka topic.
    #[cfg(feature = "kafka")]
    Topic(Topic),
}

impl AnyDlqAdmin {
    /// Connects to the configured store.
    pub(crate) async fn open(settings: &Settings) -> Result<Self, Error> {
        match settings.dead_letter().store() {
            DlqStoreKind::Postgres => {
                let admin = Table::connect(settings.connection(), settings.name()).await;
                Ok(Self::Table(admin?))
            }
            #[cfg(feature = "kafka")]
            DlqStoreKind::Kafka(kafka) => {
                let admin = Topic::open(kafka, settings.name(), settings.dead_letter().topic()).await?;
                Ok(Self::Topic(admin))
            }
            #[cfg(not(feature = "kafka"))]
            DlqStoreKind::Kafka(never) => match *never {},
        }
    }

    /// Returns warnings about records that a listing omits, because they cannot be parsed or are not visible yet.
    pub(crate) fn warnings(&self) -> Vec<Problem> {
        match self {
            Self::Table(_) => Vec::new(),
            #[cfg(feature = "kafka")]
            Self::Topic(admin) => admin.left_out(),
        }
    }

    /// Returns the dead letters that cannot be decoded.
    pub(crate) fn unreadable(&self) -> Vec<Unreadable> {
        match self {
            Self::Table(_) => Vec::new(),
            #[cfg(feature = "kafka")]
            Self::Topic(admin) => admin.unreadable(),
        }
    }

    /// Deletes the unreadable dead letters with these IDs, and returns how many it deleted.
    #[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only a topic can hold unreadable entries"))]
    pub(crate) async fn delete_unreadable(&mut self, ids: &[i64]) -> Result<usize, Error> {
        match self {
            Self::Table(_) => Ok(0),
            #[cfg(feature = "kafka")]
            Self::Topic(admin) => Ok(admin.give_up(ids).await?),
        }
    }

    /// Returns whether some dead letters are unreadable or not visible yet, so that no filter can match them.
    pub(crate) fn is_incomplete(&self) -> bool {
        match self {
            Self::Table(_) => false,
            #[cfg(feature = "kafka")]
            Self::Topic(admin) => admin.is_incomplete() || !admin.unreadable().is_empty(),
        }
    }

    /// Makes later queries see the changes since the last read.
    pub(crate) async fn catch_up(&mut self) -> Result<(), Error> {
        match self {
            Self::Table(_) => Ok(()),
            #[cfg(feature = "kafka")]
            Self::Topic(admin) => Ok(admin.catch_up().await?),
        }
    }

    /// Deletes the matching dead letters that were sent or dropped, and returns their number.
    pub(crate) async fn erase_ended(&mut self, filter: &Filter) -> Result<i64, Error> {
        match self {
            Self::Table(admin) => Ok(admin.erase_ended(filter).await?),
            #[cfg(feature = "kafka")]
            Self::Topic(admin) => Ok(admin.erase_ended(filter).await?),
        }
    }

    /// Returns the matching dead letters with IDs greater than `after_id`, in ID order.
    pub(crate) async fn list(&self, filter: &Filter, after_id: i64) -> Result<Vec<Listed>, Error> {
        match self {
            Self::Table(admin) => Ok(admin.list(filter, after_id).await?),
            #[cfg(feature = "kafka")]
            Self::Topic(admin) => Ok(admin.list(filter, after_id)),
        }
    }

    /// Passes each matching dead letter to `visit`, in ID order. The filter's limit is ignored.
    pub(crate) async fn visit(&self, filter: &Filter, mut visit: impl FnMut(Listed)) -> Result<(), Error> {
        let page = Filter { limit: Some(10_000), ..filter.clone() };
        let mut after_id = -1;
        loop {
            let listed = self.list(&page, after_id).await?;
            let Some(last) = listed.last() else { return Ok(()) };
            after_id = last.id;
            listed.into_iter().for_each(&mut visit);
        }
    }

    /// Returns all matching dead letters, in ID order.
    pub(crate) async fn all(&self, filter: &Filter) -> Result<Vec<Listed>, Error> {
        let mut entries = Vec::new();
        self.visit(filter, |entry| entries.push(entry)).await?;
        Ok(entries)
    }

    /// Returns the identities of the entries that a fill or a backfill has written, in any state.
    pub(crate) async fn filled_identities(&self) -> Result<Vec<Identity>, Error> {
        match self {
            Self::Table(admin) => Ok(admin.filled_identities().await?),
            #[cfg(feature = "kafka")]
            Self::Topic(_) => {
                use walpost_core::position::NO_TIMELINE;

                let mut identities = Vec::new();
                let keep = |entry: Listed| {
                    if entry.stored.timeline == i64::from(NO_TIMELINE.0) {
                        let ordinal = entry.stored.ordinal.cast_unsigned();
                        identities.push(Identity {
                            timeline: NO_TIMELINE,
                            commit_lsn: entry.stored.commit_lsn,
                            ordinal,
                        });
                    }
                };
                self.visit(&Filter::default(), keep).await?;
                Ok(identities)
            }
        }
    }

    /// Counts the matching dead letters, ignoring the filter's limit.
    pub(crate) async fn count(&self, filter: &Filter) -> Result<i64, Error> {
        match self {
            Self::Table(admin) => Ok(admin.count(filter).await?),
            #[cfg(feature = "kafka")]
            Self::Topic(admin) => Ok(admin.count(filter)),
        }
    }

    pub(crate) async fn show(&mut self, id: i64) -> Result<Option<(Listed, DeadLetter)>, Error> {
        match self {
            Self::Table(admin) => Ok(admin.show(id).await?),
            #[cfg(feature = "kafka")]
            Self::Topic(admin) => Ok(admin.show(id).await?),
        }
    }

    pub(crate) async fn preview(&self, selection: &Selection) -> Result<Vec<Affected>, Error> {
        match self {
            Self::Table(admin) => Ok(admin.preview(selection).await?),
            #[cfg(feature = "kafka")]
            Self::Topic(admin) => Ok(admin.preview(selection)),
        }
    }

    pub(crate) async fn mark(&mut self, selection: &Selection, mark: Mark, by: &str) -> Result<i64, Error> {
        match self {
            Self::Table(admin) => Ok(admin.mark(selection, mark, by).await?),
            #[cfg(feature = "kafka")]
            Self::Topic(admin) => Ok(admin.mark(selection, mark, by).await?),
        }
    }
}
