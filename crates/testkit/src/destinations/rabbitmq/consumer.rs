//! Reads and writes queues with a client that shares no code with the relay.

use std::collections::BTreeMap;

use amqprs::channel::{
    BasicAckArguments, BasicConsumeArguments, BasicPublishArguments, Channel, ConsumerMessage, QueueDeclareArguments,
};
use amqprs::connection::{Connection, OpenConnectionArguments};
use amqprs::{BasicProperties, FieldValue};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::timeout;

use crate::destinations::client::{self, READ_WAIT, call};
use crate::destinations::{Message, Publisher};
use crate::failure::Error;

/// A connection and its channel, which must be closed inside the runtime.
struct Client(Option<(Connection, Channel)>);

impl Client {
    fn open(port: u16) -> Result<Self, Error> {
        call(async {
            let arguments = OpenConnectionArguments::new("127.0.0.1", port, "guest", "guest");
            let connection = Connection::open(&arguments).await?;
            let channel = connection.open_channel(None).await?;
            Ok(Self(Some((connection, channel))))
        })
    }

    fn channel(&self) -> client::Outcome<&Channel> {
        Ok(&self.0.as_ref().ok_or("the channel is closed")?.1)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        if let Some((connection, channel)) = self.0.take() {
            // The broker may be gone.
            let _ = call(async move {
                channel.close().await?;
                Ok(connection.close().await?)
            });
        }
    }
}

pub(super) struct Consumer {
    client: Client,
    messages: UnboundedReceiver<ConsumerMessage>,
}

impl Consumer {
    pub(super) fn start(port: u16, queue: &str) -> Result<Self, Error> {
        let client = Client::open(port)?;
        let arguments = BasicConsumeArguments::new(queue, "");
        let (_, messages) = call(async { Ok(client.channel()?.basic_consume_rx(arguments).await?) })?;
        Ok(Self { client, messages })
    }

    pub(super) fn take(&mut self) -> Result<Vec<Message>, Error> {
        call(async {
            let mut messages = Vec::new();
            if timeout(READ_WAIT, self.messages.recv_many(&mut messages, usize::MAX)).await == Ok(0) {
                return Err("the consumer was canceled".into());
            }
            if let Some(last) = messages.last().and_then(|message| message.deliver.as_ref()) {
                self.client.channel()?.basic_ack(BasicAckArguments::new(last.delivery_tag(), true)).await?;
            }
            Ok(messages.into_iter().map(message_of).collect())
        })
    }
}

pub(super) fn queue_length(port: u16, queue: &str) -> Result<u32, Error> {
    let client = Client::open(port)?;
    let arguments = QueueDeclareArguments::new(queue).passive(true).finish();
    let declared = call(async { Ok(client.channel()?.queue_declare(arguments).await?) })?;
    Ok(declared.map_or(0, |(_, messages, _)| messages))
}

pub(super) fn publisher(port: u16) -> Result<Publisher, Error> {
    let client = Client::open(port)?;
    Ok(client::publisher(move |topic, payload| {
        let properties = BasicProperties::default().with_persistence(true).finish();
        let route = BasicPublishArguments::new("events", &topic);
        call(async { Ok(client.channel()?.basic_publish(properties, payload.into(), route).await?) })
    }))
}

fn message_of(message: ConsumerMessage) -> Message {
    let properties = message.basic_properties.unwrap_or_default();
    let mut headers = BTreeMap::new();
    for (name, value) in properties.headers().into_iter().flat_map(AsRef::as_ref) {
        if let FieldValue::S(text) = value {
            headers.insert(name.to_string(), text.to_string().into_bytes());
        }
    }
    for (name, value) in [
        ("message_id", properties.message_id().cloned()),
        ("type", properties.message_type().cloned()),
        ("content_type", properties.content_type().cloned()),
        ("delivery_mode", properties.delivery_mode().map(|mode| mode.to_string())),
        ("timestamp", properties.timestamp().map(|seconds| seconds.to_string())),
        ("routing_key", message.deliver.map(|deliver| deliver.routing_key().clone())),
    ] {
        headers.extend(value.map(|value| (format!("amqp.{name}"), value.into_bytes())));
    }
    Message { fields: headers, body: message.content.unwrap_or_default() }
}
