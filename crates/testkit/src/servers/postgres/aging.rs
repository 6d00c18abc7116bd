//! Gives a stopped cluster the counters of one that has run for years.

use std::fs;
use std::path::Path;

use super::Layout;
use crate::servers::account::Account;
use crate::servers::process::{Lifetime, command, run};
use crate::servers::{Error, Result};

/// If this variable is set, every new server is [old](super::PostgresBuilder::old).
pub const OLD_CLUSTER_VARIABLE: &str = "WALPOST_OLD_CLUSTER";

/// The transactions in one file of `pg_xact`, and that file's size.
const XIDS_PER_SEGMENT: u32 = 1 << 20;
const SEGMENT_BYTES: usize = 1 << 18;

/// Two steps lead past 2^31, because a frozen database must stay less than that behind.
const STEPS: [u32; 2] = [1_500 * XIDS_PER_SEGMENT, 3_000 * XIDS_PER_SEGMENT];
const EPOCH: u32 = 2;
const NEXT_OID: &str = "3000000000";

/// The first WAL file, on the third timeline and after more than a terabyte.
const WAL_FILE: &str = "0000000300000123000000F0";
const HISTORY_FILE: &str = "00000003.history";
const HISTORY: &str = "1\t10/3000000\tno recovery target specified\n2\t100/5000000\tno recovery target specified\n";

/// Freezes a new cluster's rows, and advances its transaction IDs, OIDs, WAL and timeline.
pub(super) fn age(layout: &Layout, account: Option<&Account>) -> Result<()> {
    freeze(layout, account)?;
    for xid in STEPS {
        let segment = layout.data.join(format!("pg_xact/{:04X}", xid / XIDS_PER_SEGMENT));
        write(&segment, &vec![0; SEGMENT_BYTES], account)?;
        reset(layout, account, &["-e", &EPOCH.to_string(), "-x", &xid.to_string(), "-u", &xid.to_string()])?;
        freeze(layout, account)?;
    }
    reset(layout, account, &["-o", NEXT_OID, "-l", WAL_FILE])?;
    write(&layout.data.join("pg_wal").join(HISTORY_FILE), HISTORY.as_bytes(), account)
}

/// Runs `pg_resetwal`.
pub(super) fn reset(layout: &Layout, account: Option<&Account>, options: &[&str]) -> Result<()> {
    let mut reset = command(layout.programs.join("pg_resetwal"), Lifetime::Dependent, account);
    reset.args(options).arg(&layout.data).current_dir("/");
    run(reset, "pg_resetwal").map(drop)
}

/// Freezes all databases in single-user mode, which can also open `template0`.
fn freeze(layout: &Layout, account: Option<&Account>) -> Result<()> {
    for database in ["postgres", "template1", "template0"] {
        let mut backend = command("sh", Lifetime::Dependent, account);
        backend.args(["-c", r#"echo 'VACUUM FREEZE' | "$0" --single -F -c exit_on_error=on -D "$1" "$2""#]);
        backend.arg(layout.programs.join("postgres")).arg(&layout.data).arg(database).current_dir("/");
        run(backend, "VACUUM FREEZE")?;
    }
    Ok(())
}

fn write(path: &Path, content: &[u8], account: Option<&Account>) -> Result<()> {
    fs::write(path, content).map_err(Error::io(format!("write {}", path.display())))?;
    account.map_or(Ok(()), |account| account.make_owner_of(path))
}
