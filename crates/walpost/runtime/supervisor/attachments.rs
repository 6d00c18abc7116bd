//! Reconnects after a partition is attached on PostgreSQL 14, whose running stream may omit that partition.

use std::future::pending;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use walpost_core::diagnostics::failure::chain;

use walpost_core::protocol::lsn::Lsn;
use walpost_core::router::outbox::Outbox;
use walpost_postgres::Error;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::horizon::{self, Horizon};
use walpost_postgres::retention::attachments::{Attachment, Attachments};

use crate::config::Settings;
use crate::hint::command;
use crate::operations::rows::coverage;
use crate::telemetry::status::SharedStatus;

/// How often to look for attached partitions, and then whether the relay has passed them.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the check at the end of a session may take.
const LAST_CHECK_LIMIT: Duration = Duration::from_secs(1);

/// Transactions that attached partitions, and a WAL position after their commits.
#[derive(Debug)]
pub(super) struct Attached {
    xids: Vec<i64>,
    position: Lsn,
}

/// Returns the attached partitions that a stream includes if it starts at `start`.
pub(super) async fn at_start(
    sql: &sql::Session,
    settings: &Settings,
    stored: Option<Horizon>,
    start: Lsn,
    passed: &[Attached],
) -> Result<Attachments, Error> {
    let mut attachments = coverage::attachments_at_slot(sql, settings).await?;
    if attachments.is_complete() {
        return Ok(attachments);
    }
    if let Some(horizon) = stored {
        attachments.add_before(horizon.xid);
    }
    for attached in passed.iter().filter(|attached| attached.position <= start) {
        for xid in &attached.xids {
            attachments.add(*xid);
        }
    }
    Ok(attachments)
}

/// Waits until the relay has passed the attachment of a partition that the stream may omit. Cancel-safe.
pub(super) async fn watch(
    sql: &sql::Session,
    settings: &Settings,
    included: &Attachments,
    status: &SharedStatus,
) -> Attached {
    if included.is_complete() {
        return pending().await;
    }
    let attached = loop {
        match report_omitted(sql, settings, included).await {
            Ok(Some(attached)) => break attached,
            Ok(None) => {}
            Err(error) => tracing::debug!(reason = chain(&error), "cannot read the partitions"),
        }
        sleep(CHECK_INTERVAL).await;
    };
    while status.durable().is_none_or(|(durable, _)| durable < attached.position) {
        sleep(CHECK_INTERVAL).await;
    }
    attached
}

/// Checks once more after a session has ended, because the next one cannot see what this one has passed.
pub(super) async fn check_at_end(sql: &sql::Session, settings: &Settings, included: &Attachments) {
    if !included.is_complete() {
        // A stop must not fail or hang because of this check.
        let _ = timeout(LAST_CHECK_LIMIT, report_omitted(sql, settings, included)).await;
    }
}

/// Logs each partition of an outbox that the stream may omit.
async fn report_omitted(
    sql: &sql::Session,
    settings: &Settings,
    included: &Attachments,
) -> Result<Option<Attached>, Error> {
    let mut omitted = included.others(sql).await?;
    omitted.retain(|attachment| settings.all_outboxes().iter().any(|outbox| is_below(attachment, outbox)));
    if omitted.is_empty() {
        return Ok(None);
    }
    let position = horizon::sample(sql).await?.position;
    for Attachment { partition, ancestor, .. } in &omitted {
        tracing::warn!(
            code = "partition_needs_reconnect",
            table = %ancestor,
            partition,
            "a partition was attached. If the table was written to before that, PostgreSQL 14 omits its rows until the \
             relay has caught up and reconnected, which it does by itself. To publish the omitted rows, run: \
             {}", command("reconcile --since TIME --publish-missing")
        );
    }
    let xids = omitted.iter().map(|attachment| attachment.xid).collect();
    Ok(Some(Attached { xids, position }))
}

fn is_below(attachment: &Attachment, outbox: &Outbox) -> bool {
    let ancestor = &attachment.ancestor;
    outbox.table == *ancestor || outbox.matches(&ancestor.schema, &ancestor.table)
}
