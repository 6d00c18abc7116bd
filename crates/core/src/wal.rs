//! Follows the WAL: startup checks, the replication session, and feedback to the server.
//!
//! # Design decisions
//!
//! - **Reassemble streamed transactions into pgoutput protocol 1.** The session sees only committed changes. Falling
//!   back to protocol 1 needs no spool directory.
//! - **Publish rows as they arrive, and stop reading at `[limits]`.** Memory does not depend on the size of a
//!   transaction.
//! - **Publish only inserts.** An insert carries every value, including those in TOAST, so streaming never reads a row
//!   back.
//! - **Pause at a row whose schema name may be stale.** PostgreSQL 14 and 15 do not announce a renamed schema, and a
//!   checkpoint must not pass a skipped row.
//! - **Identify an event by timeline, commit LSN and ordinal.** Rows of one `COPY` or `INSERT` can share an LSN.
//! - **Resume by commit position, and confirm the commit's exact end LSN.** A BEGIN, its first row and the previous
//!   COMMIT can share an LSN.
//! - **Advance an idle slot by keepalives, only while nothing is pending.** `pg_current_wal_lsn()` could skip an unread
//!   commit. A heartbeat table would add WAL and need publishing.
//! - **Request a reply from a silent server, and reconnect if none arrives.** A frozen peer looks like an idle one.
//! - **Log and skip unknown pgoutput messages.** A new message type must not stop the stream.

pub mod catalog;
pub mod ending;
pub mod feedback;
pub mod inserts;
pub mod preview;
pub mod reassembly;
pub mod recovery;
pub(crate) mod resume;
pub mod session;
pub mod startup;
pub mod traffic;
