//! Reads a subject with a temporary consumer.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_nats::jetstream::consumer::{DeliverPolicy, pull};
use async_nats::jetstream::stream::{LastRawMessageErrorKind, RetentionPolicy, Stream};
use futures_util::StreamExt as _;
use tokio::sync::mpsc;
use tokio::time::timeout;
use walpost_sink::{ErrorKind, Pending, Reader, Removals, SendError, Stored};

use super::subjects::is_subject;
use super::{JetStream, message};

impl Reader for JetStream {
    fn read(self: Arc<Self>, topic: String, since_ms: i64, into: mpsc::Sender<Stored>) -> Pending<()> {
        Box::pin(async move {
            for stream in self.readable_streams(&topic).await? {
                self.read_stream(&stream, &topic, since_ms, &into).await?;
            }
            Ok(())
        })
    }

    fn removals(self: Arc<Self>, topic: String) -> Pending<Option<Removals>> {
        Box::pin(async move { Ok(self.readable_streams(&topic).await?.iter().map(removals).max()) })
    }
}

fn removals(stream: &Stream) -> Removals {
    let state = &stream.cached_info().state;
    match state.messages {
        _ if state.messages == state.last_sequence => Removals::None,
        0 => Removals::Before(unix_millis(SystemTime::now())),
        count if state.first_sequence + count <= state.last_sequence => {
            Removals::Any("single messages were removed from its stream")
        }
        _ => Removals::Before(unix_millis(state.first_timestamp.into())),
    }
}

impl JetStream {
    async fn read_stream(
        &self,
        stream: &Stream,
        topic: &str,
        since_ms: i64,
        into: &mpsc::Sender<Stored>,
    ) -> Result<(), SendError> {
        let filter_subject = self.options.subjects.filter(topic);
        // The leader names the end, because the consumer may run on a replica that lags.
        let last = match stream.get_last_raw_message_by_subject(&filter_subject).await {
            Ok(last) if unix_millis(last.time.into()) >= since_ms => last.sequence,
            Err(error) if error.kind() != LastRawMessageErrorKind::NoMessageFound => return Err(failed(error)),
            _ => return Ok(()),
        };
        let since = SystemTime::UNIX_EPOCH + Duration::from_millis(since_ms.max(0).unsigned_abs());
        let deliver_policy = DeliverPolicy::ByStartTime { start_time: since.into() };
        let config = pull::OrderedConfig { filter_subject, deliver_policy, ..Default::default() };
        let mut messages = stream.create_consumer(config).await.map_err(failed)?.messages().await.map_err(failed)?;
        loop {
            let next = timeout(self.options.timeout, messages.next()).await.ok().flatten();
            let message = next.ok_or_else(|| failed("its last message did not arrive"))?.map_err(failed)?;
            let info = message.info().map_err(failed)?;
            // The types of a key may be in several streams, whose sequences say nothing about their order.
            let offset = match self.options.subjects.has_type() {
                true => i64::try_from(info.published.unix_timestamp_nanos()).unwrap_or(i64::MAX),
                false => info.stream_sequence.cast_signed(),
            };
            let timestamp_ms = unix_millis(info.published.into());
            let is_wanted = match message::restore(topic, &message) {
                Some(stored) => into.send(Stored { offset, timestamp_ms, ..stored }).await.is_ok(),
                None => true,
            };
            if !is_wanted || info.stream_sequence >= last {
                return Ok(());
            }
        }
    }

    async fn readable_streams(&self, topic: &str) -> Result<Vec<Stream>, SendError> {
        let mut streams = Vec::new();
        if !is_subject(topic) {
            return Ok(streams);
        }
        let mut context = async_nats::jetstream::new(self.session.client.clone());
        context.set_timeout(self.options.timeout);
        for name in self.session.streams_of(&self.options.subjects.filter(topic)).await? {
            let stream = context.get_stream(&name).await.map_err(failed)?;
            let config = &stream.cached_info().config;
            if config.retention != RetentionPolicy::Limits || config.subject_transform.is_some() {
                let what =
                    format!("cannot read the stream {name}: it removes consumed messages, or changes their subjects");
                let hint = "a comparison needs the retention limits, and no subject transform";
                return Err(SendError::new(ErrorKind::RouteClosed, what).hint(hint));
            }
            streams.push(stream);
        }
        Ok(streams)
    }
}

fn unix_millis(time: SystemTime) -> i64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis().try_into().unwrap_or(i64::MAX)
}

fn failed(cause: impl fmt::Display) -> SendError {
    SendError::new(ErrorKind::Temporary, "cannot read a stream")
        .cause(cause)
        .hint("check its leader, and that the user may publish to $JS.API.STREAM.MSG.GET.* and $JS.API.CONSUMER.>")
}
