//! Negotiates a connection (section 2.2.4).

use std::io;

use amq_protocol::frame::{AMQPFrame, ProtocolVersion};
use amq_protocol::protocol::AMQPClass;
use amq_protocol::protocol::connection::{AMQPMethod, Close, Open, Start, StartOk, Tune, TuneOk};
use amq_protocol::types::{AMQPValue, FieldTable, ShortString};
use tokio::io::AsyncWriteExt as _;
use walpost_http::Stream;
use walpost_sink::{ErrorKind, Node, SendError, Servers};

use super::frames::{self, Input, MAX_FRAME_BYTES};
use super::link::{HEARTBEAT_SECONDS, lost};
use super::options::{credentials, virtual_host};
use super::{ACCESS_REFUSED, MAX_CHANNELS, SHARED_CHANNEL};

const NOT_ALLOWED: u16 = 530;
const MIN_FRAME_BYTES: u32 = 4096;

/// Opens the virtual host, and returns the agreed limits and the server's version.
pub(super) async fn log_in(
    servers: &Servers,
    node: &Node,
    stream: &mut Box<dyn Stream>,
    input: &mut Input,
) -> Result<(TuneOk, String), SendError> {
    let failed = |cause: io::Error| lost(node, &cause).hint("check the scheme, the port and any client certificate");
    let frame = |method| AMQPFrame::Method(0, AMQPClass::Connection(method));
    let mut limits = None;
    let mut version = String::new();
    let mut next = vec![AMQPFrame::ProtocolHeader(ProtocolVersion::amqp_0_9_1())];
    loop {
        next = match (exchange(stream, input, &next).await.map_err(failed)?, limits.take()) {
            (AMQPMethod::Start(start), _) => {
                version = version_of(&start).unwrap_or_default();
                vec![frame(AMQPMethod::StartOk(start_ok(servers, &start)?))]
            }
            (AMQPMethod::Tune(tune), _) => {
                let open = Open { virtual_host: ShortString::truncated(virtual_host(servers)) };
                let agreed = limits.insert(tune_ok(&tune)?);
                vec![frame(AMQPMethod::TuneOk(agreed.clone())), frame(AMQPMethod::Open(open))]
            }
            (AMQPMethod::OpenOk(_), Some(limits)) => return Ok((limits, version)),
            (AMQPMethod::Close(close), _) => return Err(refusal(node, &close)),
            _ => return Err(lost(node, &"the server sent an unexpected method")),
        };
    }
}

/// Other AMQP servers number their versions differently.
fn version_of(start: &Start) -> Option<String> {
    let properties = start.server_properties.inner();
    let is_rabbitmq = properties.get("product")?.as_long_string()?.as_bytes() == b"RabbitMQ";
    is_rabbitmq.then_some(properties.get("version")?.as_long_string()?.to_string())
}

async fn exchange(stream: &mut Box<dyn Stream>, input: &mut Input, frames: &[AMQPFrame]) -> io::Result<AMQPMethod> {
    let mut output = Vec::new();
    for frame in frames {
        frames::write(frame, &mut output)?;
    }
    stream.write_all(&output).await?;
    loop {
        if let AMQPFrame::Method(_, AMQPClass::Connection(method)) = input.next(stream).await? {
            return Ok(method);
        }
    }
}

fn start_ok(servers: &Servers, start: &Start) -> Result<StartOk, SendError> {
    let has_certificate = servers.tls.as_ref().is_some_and(|tls| tls.certificate.is_some());
    let [user, password] = credentials(servers);
    let (mechanism, response) = match servers.password {
        None if has_certificate => ("EXTERNAL", String::new()),
        _ => ("PLAIN", format!("\0{user}\0{password}")),
    };
    if !start.mechanisms.to_string().split(' ').any(|offered| offered == mechanism) {
        let what = format!("RabbitMQ does not offer the mechanism {mechanism}, but only {}", start.mechanisms);
        let hint = "set a password for PLAIN, or a client certificate without a password for EXTERNAL";
        return Err(SendError::new(ErrorKind::Denied, what).hint(hint));
    }
    let mut capabilities = FieldTable::default();
    for name in ["authentication_failure_close", "basic.nack", "connection.blocked", "publisher_confirms"] {
        capabilities.insert(name.into(), AMQPValue::Boolean(true));
    }
    let mut client_properties = FieldTable::default();
    client_properties.insert("capabilities".into(), AMQPValue::FieldTable(capabilities));
    for name in ["product", "connection_name"] {
        client_properties.insert(name.into(), AMQPValue::LongString("walpost".into()));
    }
    Ok(StartOk { client_properties, mechanism: mechanism.into(), response: response.into(), locale: "en_US".into() })
}

/// A limit of zero means that there is none.
fn tune_ok(tune: &Tune) -> Result<TuneOk, SendError> {
    let channel_max = if tune.channel_max == 0 { MAX_CHANNELS } else { tune.channel_max.min(MAX_CHANNELS) };
    let frame_max = if tune.frame_max == 0 { MAX_FRAME_BYTES } else { tune.frame_max.min(MAX_FRAME_BYTES) };
    if channel_max <= SHARED_CHANNEL || frame_max < MIN_FRAME_BYTES {
        let hint = format!("set channel_max to at least 2, and frame_max to at least {MIN_FRAME_BYTES}");
        return Err(SendError::new(ErrorKind::Denied, "RabbitMQ's limits are too low").hint(hint));
    }
    Ok(TuneOk { channel_max, frame_max, heartbeat: HEARTBEAT_SECONDS })
}

fn refusal(node: &Node, close: &Close) -> SendError {
    let hint = match close.reply_code {
        ACCESS_REFUSED => "check the user and the password",
        // A connection limit has the same code, but passes by itself.
        NOT_ALLOWED if !close.reply_text.as_str().contains("limit") => {
            "check the virtual host in the URL's path, and the user's permissions"
        }
        _ => return lost(node, &close.reply_text),
    };
    let cause = close.reply_text.as_str().trim_end_matches('.');
    SendError::new(ErrorKind::Denied, format!("{node} refused the login")).cause(cause).hint(hint)
}
