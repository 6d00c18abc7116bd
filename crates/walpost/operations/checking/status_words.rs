//! The usual words for the state of a row. They only shape proposals and the severity of findings.

const SENT: &str = "sent published processed completed complete done delivered dispatched succeeded success successful \
                    relayed acked acknowledged finished sendsuccess";
const PENDING: &str = "0 new pending created ready queued waiting unsent unprocessed unpublished undelivered todo";
const SKIPPED: &str = "cancelled canceled skipped ignored discarded expired";

/// Returns whether a status says that its row is published.
pub(crate) fn means_sent(value: &str) -> bool {
    SENT.split(' ').any(|word| word == plain(value))
}

/// Returns whether a status says that its row is new.
pub(crate) fn means_pending(value: &str) -> bool {
    PENDING.split(' ').any(|word| word == plain(value))
}

/// Returns whether a status says that its row must not be published.
pub(crate) fn means_skipped(value: &str) -> bool {
    SKIPPED.split(' ').any(|word| word == plain(value))
}

/// Returns whether a column has a name such as `is_published` or `ProcessedOnUtc`.
pub(crate) fn is_mark_name(column: &str) -> bool {
    let name = plain(column);
    SENT.split(' ').any(|word| name.trim_start_matches("is").starts_with(word))
}

/// Returns whether a column's name suggests that a row may be meant for later, or not to be sent at all.
pub(crate) fn may_delay_or_cancel(column: &str) -> bool {
    const PARTS: &[&str] = &[
        "schedule",
        "notbefore",
        "delay",
        "defer",
        "cancel",
        "expir",
        "validuntil",
        "visible",
        "available",
        "dueat",
        "duedate",
        "deliverat",
        "deliverafter",
        "sendat",
        "sendafter",
        "publishat",
        "publishafter",
        "processafter",
        "runat",
        "skip",
        "draft",
        "onhold",
        "disabled",
        "deleted",
    ];
    let name = plain(column);
    // These are also parts of words such as "settled" and "threshold".
    let has_word = column.to_lowercase().split('_').any(|word| ["ttl", "hold"].contains(&word));
    has_word || PARTS.iter().any(|part| name.contains(part))
}

fn plain(text: &str) -> String {
    text.replace(['_', '-', ' '], "").to_lowercase()
}
