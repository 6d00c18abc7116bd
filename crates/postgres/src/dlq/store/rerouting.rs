//! Moves the rows of topic queues when the configuration gives them other topics.
//!
//! Correcting a topic's name is the usual fix for a missing topic. If the rows stayed in their old queue, the new rows
//! of their keys would overtake them. They keep their IDs, so queues that merge stay in order.

use sha2::{Digest as _, Sha256};
use walpost_core::dlq::DeadLetterId;
use walpost_core::dlq::deferral::Deferred;
use walpost_core::dlq::topic_queue::PageRequest;
use walpost_core::port::Window;
use walpost_core::router::outbox::Outboxes;
use walpost_core::wal::catalog::StoredTopics;

use super::DlqTable;
use crate::dlq::{Error, text};

const PAGE: Window = Window { records: 5000, bytes: 16 << 20 };

const MOVE: &str = "
UPDATE walpost.dead_letter AS entry SET topic = moved.topic, reason = moved.reason
FROM unnest($1::bigint[], $2::text[], $3::text[]) AS moved (id, topic, reason)
WHERE entry.id = moved.id AND entry.id = ANY ($1)";

/// Makes the next start examine all queues again, in case this one is interrupted.
const FORGET_ROUTING: &str = "UPDATE walpost.deferred_topic SET routing = '' WHERE relay = $1";

impl DlqTable {
    /// Routes the rows of all queues again, unless they were stored with this routing. Returns whether it has.
    pub(super) async fn route_queues_again(&mut self, outboxes: Outboxes, has_counts: bool) -> Result<bool, Error> {
        let relay = self.relay.clone();
        let mut topics = StoredTopics::new(outboxes);
        let routing = Sha256::digest(topics.routing()).to_vec();
        let queues = self.routings(has_counts).await?;
        let is_current = queues.iter().all(|(_, stored)| stored.as_ref() == Some(&routing));
        self.routing = has_counts.then_some(routing);
        if is_current {
            return Ok(false);
        }
        if has_counts {
            self.execute(&[(FORGET_ROUTING, vec![&relay])]).await?;
        }
        for (topic, _) in queues {
            let mut after = Some(DeadLetterId(i64::MIN));
            while let Some(id) = after {
                after = self.move_page(&mut topics, &topic, id).await?;
            }
        }
        Ok(true)
    }

    /// Moves the rows of one page, and returns its last ID if there are more. A row without a topic stays, and fails
    /// when it has its turn.
    async fn move_page(
        &mut self,
        topics: &mut StoredTopics,
        topic: &str,
        after: DeadLetterId,
    ) -> Result<Option<DeadLetterId>, Error> {
        let charset = self.charset().await?;
        let page = self.read_page(topic, PageRequest { after, size: PAGE, with_records: false }).await?;
        let mut ids = Vec::new();
        let mut names = Vec::new();
        let mut reasons = Vec::new();
        for entry in &page.entries {
            let Some(new) = topics.topic_of(&entry.letter) else { continue };
            let name = text::write(new.as_bytes(), charset);
            if name != topic {
                ids.push(entry.id.0);
                names.push(name);
                reasons.push(text::write(Deferred::behind(&new, false).problem().to_stored().as_bytes(), charset));
            }
        }
        if !ids.is_empty() {
            self.execute(&[(MOVE, vec![&ids, &names, &reasons])]).await?;
        }
        Ok(page.entries.last().filter(|_| !page.is_last).map(|entry| entry.id))
    }
}
