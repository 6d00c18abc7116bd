//! Warns before `dlq drop` discards deferred events, which share their stored state with failed ones.

use walpost_core::codes;
use walpost_core::dlq::admin::{Filter, Listed};
use walpost_core::problem::Problem;
use walpost_core::rows::Reason;

use super::PAGE;
use crate::backends::dlq::Error;
use crate::backends::dlq_admin::AnyDlqAdmin;

/// Returns a warning if the filter selects a deferred event.
pub(super) async fn drop_warning(admin: &AnyDlqAdmin, filter: &Filter) -> Result<Option<Problem>, Error> {
    let mut search = filter.clone();
    // A search by reason reads few entries. It must not replace the user's own, or shift what `--limit` counts.
    if search.reason.is_none() && search.limit.is_none() {
        search.reason = Some(codes::ROW_DEFERRED.to_string());
        search.limit = Some(PAGE);
    }
    let is_deferred = |entry: &Listed| entry.row_reason() == Reason::Deferred;
    if !admin.list(&search, -1).await?.iter().any(is_deferred) {
        return Ok(None);
    }
    // The warning offers no way to cancel the drop, because a running relay carries it out within about a second.
    let what = "the selection includes deferred events, which have not failed and would go out by themselves";
    Ok(Some(Problem::new(codes::DLQ_DROPS_DEFERRED, what).hint("to select only the failed ones, use --state failed")))
}
