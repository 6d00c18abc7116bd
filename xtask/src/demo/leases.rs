//! Shows how the relays of poll mode share the table's buckets.

use anyhow::Result;
use walpost_testkit::servers::{Postgres, wait_until};

use super::TIMEOUT;
use super::shop::DATABASE;
use crate::interrupt;

/// Each owner and its number of buckets. It returns no rows while a bucket has no valid lease.
const OWNERS: &str = "\
    SELECT owner, count(*) FROM walpost.lease
    WHERE NOT EXISTS (SELECT FROM walpost.lease WHERE owner IS NULL OR expires_at < now())
    GROUP BY owner ORDER BY owner";

/// Waits until exactly `count` relays hold all leases, and prints their shares.
pub(super) fn wait_for_owners(postgres: &Postgres, count: usize) -> Result<()> {
    let mut owners = Ok(Vec::new());
    wait_until("the relays to lease all buckets", TIMEOUT, || {
        owners = postgres.psql(DATABASE, OWNERS);
        !owners.as_ref().is_ok_and(|owners| owners.len() != count) || interrupt::check().is_err()
    })?;
    interrupt::check()?;
    for owner in owners? {
        say!("    leased       {} buckets to {}", owner[1], owner[0]);
    }
    Ok(())
}
