//! Matches the broker's answers to their requests. It does no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use amq_protocol::frame::AMQPFrame;
use amq_protocol::protocol::{AMQPClass, basic, channel, confirm, connection, exchange};
use tokio::sync::oneshot;

use super::SHARED_CHANNEL;
use super::frames::{self, Encoded};
use super::message::DEDUPLICATION_HEADER;

/// A message, or the passive declaration of an exchange.
pub(super) struct Request {
    pub(super) frames: Encoded,
    /// The deduplication ID of a message.
    pub(super) id: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Answer {
    Accepted,
    Returned,
    Nacked,
    /// A request is known to be at fault only if no other one was open on its channel.
    Closed {
        reason: channel::Close,
        is_at_fault: bool,
    },
}

pub(super) struct Channels {
    max: u16,
    open: BTreeMap<u16, Channel>,
    /// The broker's reason for not reading from the connection.
    pub(super) blocked: Option<String>,
    pub(super) output: Vec<u8>,
}

#[derive(Default)]
struct Channel {
    last_tag: u64,
    unconfirmed: BTreeMap<u64, Unconfirmed>,
    declarations: VecDeque<oneshot::Sender<Answer>>,
}

struct Unconfirmed {
    id: String,
    is_returned: bool,
    answer: oneshot::Sender<Answer>,
}

impl Channels {
    pub(super) fn new(max: u16) -> Self {
        Self { max, open: BTreeMap::new(), blocked: None, output: Vec::new() }
    }

    pub(super) fn send(&mut self, request: Request, is_alone: bool) -> io::Result<oneshot::Receiver<Answer>> {
        let number = if is_alone { self.least_busy() } else { SHARED_CHANNEL };
        if !self.open.contains_key(&number) {
            // RabbitMQ handles a channel's methods in order, so their answers need not be awaited.
            self.write(number, AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {})))?;
            self.write(number, AMQPClass::Confirm(confirm::AMQPMethod::Select(confirm::Select { nowait: false })))?;
        }
        request.frames.write(number, &mut self.output);
        let channel = self.open.entry(number).or_default();
        let (answer, receiver) = oneshot::channel();
        if let Some(id) = request.id {
            channel.last_tag += 1;
            channel.unconfirmed.insert(channel.last_tag, Unconfirmed { id, is_returned: false, answer });
        } else {
            channel.declarations.push_back(answer);
        }
        Ok(receiver)
    }

    pub(super) fn receive(&mut self, frame: AMQPFrame) -> io::Result<()> {
        match frame {
            AMQPFrame::Method(_, AMQPClass::Connection(method)) => match method {
                connection::AMQPMethod::Close(close) => return Err(io::Error::other(String::from(close.reply_text))),
                connection::AMQPMethod::Blocked(blocked) => self.blocked = Some(blocked.reason.into()),
                connection::AMQPMethod::Unblocked(_) => self.blocked = None,
                _ => {}
            },
            AMQPFrame::Method(number, AMQPClass::Channel(channel::AMQPMethod::Close(reason))) => {
                self.write(number, AMQPClass::Channel(channel::AMQPMethod::CloseOk(channel::CloseOk {})))?;
                self.open.remove(&number).unwrap_or_default().close(reason);
            }
            AMQPFrame::Method(number, method) => self.channel(number)?.receive(method),
            // A publisher receives content only with a return, which precedes the message's confirm.
            AMQPFrame::Header(number, header) => self.channel(number)?.mark_returned(&header.properties)?,
            _ => {}
        }
        Ok(())
    }

    fn channel(&mut self, number: u16) -> io::Result<&mut Channel> {
        self.open.get_mut(&number).ok_or_else(|| io::Error::other("the server used a closed channel"))
    }

    fn least_busy(&self) -> u16 {
        let requests = |number: &u16| self.open.get(number).map_or(0, Channel::requests);
        (SHARED_CHANNEL + 1..=self.max).min_by_key(requests).unwrap_or(SHARED_CHANNEL)
    }

    fn write(&mut self, number: u16, method: AMQPClass) -> io::Result<()> {
        frames::write(&AMQPFrame::Method(number, method), &mut self.output)
    }
}

/// Sending an answer fails only if its request was abandoned.
impl Channel {
    fn requests(&self) -> usize {
        self.unconfirmed.len() + self.declarations.len()
    }

    fn receive(&mut self, method: AMQPClass) {
        match method {
            AMQPClass::Basic(basic::AMQPMethod::Ack(ack)) => {
                self.confirm(ack.delivery_tag, ack.multiple, &Answer::Accepted);
            }
            AMQPClass::Basic(basic::AMQPMethod::Nack(nack)) => {
                self.confirm(nack.delivery_tag, nack.multiple, &Answer::Nacked);
            }
            AMQPClass::Exchange(exchange::AMQPMethod::DeclareOk(_)) => {
                if let Some(declaration) = self.declarations.pop_front() {
                    let _ = declaration.send(Answer::Accepted);
                }
            }
            _ => {}
        }
    }

    fn confirm(&mut self, tag: u64, is_multiple: bool, answer: &Answer) {
        let first = if is_multiple { 0 } else { tag };
        for (_, message) in self.unconfirmed.extract_if(first..=tag, |_, _| true) {
            let _ = message.answer.send(if message.is_returned { Answer::Returned } else { answer.clone() });
        }
    }

    /// An abandoned attempt can have the same ID as a newer one, so every match is marked.
    fn mark_returned(&mut self, properties: &basic::AMQPProperties) -> io::Result<()> {
        let header = properties.headers().as_ref().and_then(|table| table.inner().get(DEDUPLICATION_HEADER));
        let id = header.and_then(|header| header.as_long_string()).map(|id| id.as_bytes());
        let mut outcome = Err(io::Error::other("the server returned an unknown message"));
        for message in self.unconfirmed.values_mut().filter(|message| id == Some(message.id.as_bytes())) {
            message.is_returned = true;
            outcome = Ok(());
        }
        outcome
    }

    fn close(self, reason: channel::Close) {
        let answer = Answer::Closed { reason, is_at_fault: self.requests() == 1 };
        for request in self.unconfirmed.into_values().map(|message| message.answer).chain(self.declarations) {
            let _ = request.send(answer.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use amq_protocol::frame::AMQPContentHeader;
    use amq_protocol::types::{AMQPValue, FieldTable};

    use super::*;

    fn send(channels: &mut Channels, id: &str, is_alone: bool) -> oneshot::Receiver<Answer> {
        channels.send(Request { frames: Encoded::default(), id: Some(id.into()) }, is_alone).unwrap()
    }

    fn ack(delivery_tag: u64, multiple: bool) -> AMQPFrame {
        AMQPFrame::Method(1, AMQPClass::Basic(basic::AMQPMethod::Ack(basic::Ack { delivery_tag, multiple })))
    }

    fn returned(id: &str) -> AMQPFrame {
        let mut table = FieldTable::default();
        table.insert(DEDUPLICATION_HEADER.into(), AMQPValue::LongString(id.into()));
        let properties = basic::AMQPProperties::default().with_headers(table);
        AMQPFrame::Header(1, AMQPContentHeader { class_id: 60, body_size: 0, properties })
    }

    #[test]
    fn return_fails_its_own_message_whatever_the_order_of_the_confirms() {
        let mut channels = Channels::new(2);
        let answers = ["a", "b", "c", "d"].map(|id| send(&mut channels, id, false));
        for frame in [returned("b"), ack(4, false), ack(2, true)] {
            channels.receive(frame).unwrap();
        }
        let expected = [Some(Answer::Accepted), Some(Answer::Returned), None, Some(Answer::Accepted)];
        assert_eq!(answers.map(|mut answer| answer.try_recv().ok()), expected);
        assert!(channels.receive(returned("unknown")).is_err());
    }

    #[test]
    fn only_a_single_request_is_at_fault_and_tags_restart_with_the_channel() {
        let mut channels = Channels::new(3);
        let answers = [false, false, true, true].map(|is_alone| (is_alone, send(&mut channels, "a", is_alone)));
        let reason = channel::Close::default();
        for number in 1..=3 {
            let close = AMQPClass::Channel(channel::AMQPMethod::Close(reason.clone()));
            channels.receive(AMQPFrame::Method(number, close)).unwrap();
        }
        for (is_at_fault, mut answer) in answers {
            assert_eq!(answer.try_recv(), Ok(Answer::Closed { reason: reason.clone(), is_at_fault }));
        }
        let mut answer = send(&mut channels, "a", false);
        channels.receive(ack(1, false)).unwrap();
        assert_eq!(answer.try_recv(), Ok(Answer::Accepted));
    }
}
