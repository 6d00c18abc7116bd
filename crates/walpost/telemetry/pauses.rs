//! Shows and logs what an operator has paused.

use walpost_postgres::own_records::pause::Pauses;

use super::status::SharedStatus;

impl SharedStatus {
    /// Shows the pauses that the relay has applied, and logs what has changed.
    pub(crate) fn show_pauses(&self, pauses: &Pauses) {
        let mut snapshot = self.lock();
        snapshot.is_changing_pause = false;
        let before = std::mem::replace(&mut snapshot.pauses, pauses.clone());
        drop(snapshot);
        for (topic, pause) in pauses.all().filter(|pause| before.all().all(|known| known != *pause)) {
            let subject = if topic.is_some() { "a topic" } else { "the relay" };
            let by = pause.by.escape_debug().to_string();
            let since = pause.start().to_rfc3339();
            tracing::info!(code = "paused", topic, by, since, note = pause.note, "{by} has paused {subject}");
        }
        for (topic, _) in before.all().filter(|(ended, _)| pauses.all().all(|(topic, _)| topic != *ended)) {
            let subject = if topic.is_some() { "a topic" } else { "the relay" };
            tracing::info!(code = "resumed", topic, "the pause of {subject} has ended");
        }
    }
}
