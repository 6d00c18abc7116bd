//! Makes the server end a statement whose client has gone.
//!
//! PostgreSQL otherwise notices a closed connection only when it sends a result. After Ctrl-C or a kill, a scan would go
//! on, and a statement would keep waiting for its lock.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::client::error::Error;

/// The setting, and its value in milliseconds.
pub(super) const SETTING: &str = "client_connection_check_interval";
pub(super) const INTERVAL: &str = "500";

/// Lets the current transaction run to its end even if the client goes away. A transaction that deletes outbox rows
/// needs that, because the server's statistics also count a delete that was rolled back.
pub(crate) const FINISH_WITHOUT_CLIENT: &str = "SET LOCAL client_connection_check_interval = 0";

const INVALID_PARAMETER_VALUE: &str = "22023";

/// Whether a server has rejected the setting, as one on Windows does. Trying only once keeps its log clean.
static WAS_REJECTED: AtomicBool = AtomicBool::new(false);

pub(super) fn may_be_supported() -> bool {
    !WAS_REJECTED.load(Ordering::Relaxed)
}

/// Returns whether a statement with the setting has failed because of it, and remembers that.
pub(super) fn note_rejection(error: &Error) -> bool {
    let is_rejection = error.sqlstate() == Some(INVALID_PARAMETER_VALUE);
    WAS_REJECTED.fetch_or(is_rejection, Ordering::Relaxed);
    is_rejection
}
