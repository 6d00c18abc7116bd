//! Reads a stream by ranges of IDs, which start with the server's Unix time in milliseconds.

use std::sync::Arc;

use tokio::sync::mpsc;
use walpost_sink::{Pending, Reader, Removals, SendError, Stored};

use super::link::Fields;
use super::{Streams, entry};

const PAGE_ENTRIES: usize = 200;

impl Reader for Streams {
    fn read(self: Arc<Self>, topic: String, since_ms: i64, into: mpsc::Sender<Stored>) -> Pending<()> {
        Box::pin(async move {
            let Some(info) = self.info(&topic).await? else { return Ok(()) };
            let stream = self.options.stream.for_topic(&topic);
            let mut start = since_ms.max(0).to_string();
            let mut offset = 0;
            loop {
                let mut range = redis::cmd("XRANGE");
                range.arg(&stream).arg(&start).arg(info.text("last-generated-id")).arg("COUNT").arg(PAGE_ENTRIES);
                let page: Vec<(String, Vec<Vec<u8>>)> = self.query(&topic, &range).await?;
                let Some((last, _)) = page.last() else { return Ok(()) };
                start = format!("({last}");
                for (id, fields) in page {
                    offset += 1;
                    if let Some(stored) = entry::restore(&topic, &fields)
                        && into.send(Stored { offset, timestamp_ms: time_of(&id), ..stored }).await.is_err()
                    {
                        return Ok(());
                    }
                }
            }
        })
    }

    fn removals(self: Arc<Self>, topic: String) -> Pending<Option<Removals>> {
        Box::pin(async move {
            let Some(info) = self.info(&topic).await? else { return Ok(None) };
            if info.text("entries-added") == info.text("length") {
                return Ok(Some(Removals::None));
            }
            let trimmed = if info.text("length") == "0" { "last-generated-id" } else { "recorded-first-entry-id" };
            let deleted_until = time_of(&info.text("max-deleted-entry-id"));
            Ok(Some(Removals::Before(time_of(&info.text(trimmed)).max(deleted_until))))
        })
    }
}

impl Streams {
    async fn info(&self, topic: &str) -> Result<Option<Fields>, SendError> {
        if self.key_type(topic).await? != "stream" {
            return Ok(None);
        }
        let stream = self.options.stream.for_topic(topic);
        Ok(Some(Fields(self.query(topic, redis::cmd("XINFO").arg("STREAM").arg(stream)).await?)))
    }
}

fn time_of(id: &str) -> i64 {
    id.split('-').next().and_then(|time| time.parse().ok()).unwrap_or(i64::MAX)
}
