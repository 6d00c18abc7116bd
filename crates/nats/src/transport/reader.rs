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

use super::{JetStream, message};

impl Reader for JetStream {
    fn read(self: Arc<Self>, topic: String, since_ms: i64, into: mpsc::Sender<Stored>) -> Pending<()> {
        Box::pin(async move {
            let Some(stream) = self.readable_stream(&topic).await? else { return Ok(()) };
            // The leader names the end, because the consumer may run on a replica that lags.
            let last = match stream.get_last_raw_message_by_subject(&topic).await {
                Ok(last) if unix_millis(last.time.into()) >= since_ms => last.sequence,
                Err(error) if error.kind() != LastRawMessageErrorKind::NoMessageFound => return Err(failed(error)),
                _ => return Ok(()),
            };
            let since = SystemTime::UNIX_EPOCH + Duration::from_millis(since_ms.max(0).unsigned_abs());
            let deliver_policy = DeliverPolicy::ByStartTime { start_time: since.into() };
            let config = pull::OrderedConfig { filter_subject: topic, deliver_policy, ..Default::default() };
            let mut messages =
                stream.create_consumer(config).await.map_err(failed)?.messages().await.map_err(failed)?;
            loop {
                let next = timeout(self.options.timeout, messages.next()).await.ok().flatten();
                let message = next.ok_or_else(|| failed("its last message did not arrive"))?.map_err(failed)?;
                let info = message.info().map_err(failed)?;
                let stored = Stored {
                    offset: info.stream_sequence.cast_signed(),
                    timestamp_ms: unix_millis(info.published.into()),
                    ..message::restore(&message)
                };
                if into.send(stored).await.is_err() || info.stream_sequence >= last {
                    return Ok(());
                }
            }
        })
    }

    fn removals(self: Arc<Self>, topic: String) -> Pending<Option<Removals>> {
        Box::pin(async move {
            let Some(stream) = self.readable_stream(&topic).await? else { return Ok(None) };
            let state = &stream.cached_info().state;
            Ok(Some(match state.messages {
                _ if state.messages == state.last_sequence => Removals::None,
                0 => Removals::Before(unix_millis(SystemTime::now())),
                count if state.first_sequence + count <= state.last_sequence => {
                    Removals::Any("single messages were removed from its stream")
                }
                _ => Removals::Before(unix_millis(state.first_timestamp.into())),
            }))
        })
    }
}

impl JetStream {
    async fn readable_stream(&self, topic: &str) -> Result<Option<Stream>, SendError> {
        if !message::is_subject(topic) {
            return Ok(None);
        }
        let Some(name) = self.session.stream_of(topic).await? else { return Ok(None) };
        let mut context = async_nats::jetstream::new(self.session.client.clone());
        context.set_timeout(self.options.timeout);
        let stream = context.get_stream(&name).await.map_err(failed)?;
        let config = &stream.cached_info().config;
        if config.retention != RetentionPolicy::Limits || config.subject_transform.is_some() {
            let what =
                format!("cannot read the stream {name}: it removes consumed messages, or changes their subjects");
            let hint = "a comparison needs the retention limits, and no subject transform";
            return Err(SendError::new(ErrorKind::RouteClosed, what).hint(hint));
        }
        Ok(Some(stream))
    }
}

fn unix_millis(time: SystemTime) -> i64 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis().try_into().unwrap_or(i64::MAX)
}

fn failed(cause: impl fmt::Display) -> SendError {
    SendError::new(ErrorKind::Temporary, format!("cannot read a stream: {cause}"))
        .hint("check its leader, and that the user may publish to $JS.API.STREAM.MSG.GET.* and $JS.API.CONSUMER.>")
}
