//! Reads a stream by ranges of IDs, which start with the server's Unix time in milliseconds.

use std::sync::Arc;

use tokio::sync::mpsc;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::record::Record;
use walpost_sink::{Pending, Placeholder, Reader, Removals, SendError, Stored};

use super::fields::Source;
use super::link::Fields;
use super::{Streams, entry};

const PAGE_ENTRIES: usize = 200;

impl Reader for Streams {
    fn read(self: Arc<Self>, topic: String, since_ms: i64, into: mpsc::Sender<Stored>) -> Pending<()> {
        Box::pin(async move {
            for stream in self.options.stream.all_for_topic(&topic) {
                self.read_stream(&stream, &topic, since_ms, &into).await?;
            }
            Ok(())
        })
    }

    fn removals(self: Arc<Self>, topic: String) -> Pending<Option<Removals>> {
        Box::pin(async move {
            let mut most = None;
            for stream in self.options.stream.all_for_topic(&topic) {
                most = most.max(self.info(&stream).await?.as_ref().map(removals));
            }
            Ok(most)
        })
    }

    fn obstacle(&self) -> Option<Problem> {
        let named = self.options.fields.as_ref()?;
        let (source, purpose) = if !named.has_header("id") {
            ("id", "identifies the event")
        } else if !named.has(&Source::Topic) && !self.options.stream.has(Placeholder::Topic) {
            ("topic", "distinguishes the topics that share a stream")
        } else {
            return None;
        };
        let problem = Problem::new(codes::CONFIG_CONFLICT, format!("no field of the entries {purpose}"));
        Some(problem.hint(format!("add one such as event_{source} = \"{source}\" under [sink.redis.fields]")))
    }

    fn remove_unstored_parts(&self, record: &mut Record) {
        let Some(named) = &self.options.fields else { return };
        if !named.has(&Source::Key) {
            record.key = None;
        }
        record.headers.retain(|header| named.has_header(&header.name));
    }
}

fn removals(info: &Fields) -> Removals {
    if info.text("entries-added") == info.text("length") {
        return Removals::None;
    }
    let trimmed = if info.text("length") == "0" { "last-generated-id" } else { "recorded-first-entry-id" };
    let deleted_until = time_of(&info.text("max-deleted-entry-id"));
    Removals::Before(time_of(&info.text(trimmed)).max(deleted_until))
}

impl Streams {
    async fn read_stream(
        &self,
        stream: &str,
        topic: &str,
        since_ms: i64,
        into: &mpsc::Sender<Stored>,
    ) -> Result<(), SendError> {
        let Some(info) = self.info(stream).await? else { return Ok(()) };
        let mut start = since_ms.max(0).to_string();
        let mut offset = 0;
        loop {
            let mut range = redis::cmd("XRANGE");
            range.arg(stream).arg(&start).arg(info.text("last-generated-id")).arg("COUNT").arg(PAGE_ENTRIES);
            let page: Vec<(String, Vec<Vec<u8>>)> = self.query(stream, &range).await?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            start = format!("({last}");
            for (id, fields) in page {
                offset += 1;
                if let Some(stored) = entry::restore(topic, self.options.fields.as_ref(), &fields)
                    && into.send(Stored { offset, timestamp_ms: time_of(&id), ..stored }).await.is_err()
                {
                    return Ok(());
                }
            }
        }
    }

    async fn info(&self, stream: &str) -> Result<Option<Fields>, SendError> {
        if self.key_type(stream).await? != "stream" {
            return Ok(None);
        }
        Ok(Some(Fields(self.query(stream, redis::cmd("XINFO").arg("STREAM").arg(stream)).await?)))
    }
}

fn time_of(id: &str) -> i64 {
    id.split('-').next().and_then(|time| time.parse().ok()).unwrap_or(i64::MAX)
}
