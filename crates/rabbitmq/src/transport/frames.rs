//! Reads and writes AMQP's frames (section 4.2.3).

use std::io;

use amq_protocol::frame::{AMQPFrame, gen_frame, parse_frame};
use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// RabbitMQ's default for `frame_max`.
pub(super) const MAX_FRAME_BYTES: u32 = 131_072;

/// The type, the channel, the size and the end marker.
pub(super) const OVERHEAD_BYTES: usize = 8;

/// Frames that are encoded for no channel in particular.
#[derive(Default)]
pub(super) struct Encoded {
    bytes: Vec<u8>,
}

impl Encoded {
    /// Adds a frame, and returns its size.
    pub(super) fn push(&mut self, frame: &AMQPFrame) -> io::Result<usize> {
        let start = self.bytes.len();
        write(frame, &mut self.bytes)?;
        Ok(self.bytes.len() - start)
    }

    /// Appends the frames for a channel.
    pub(super) fn write(mut self, channel: u16, output: &mut Vec<u8>) {
        let mut start = 0;
        while let Some(size) = size(&self.bytes[start..]) {
            self.bytes[start + 1..start + 3].copy_from_slice(&channel.to_be_bytes());
            start += size;
        }
        output.extend(self.bytes);
    }
}

/// Appends a frame. After an error, the output is empty.
pub(super) fn write(frame: &AMQPFrame, output: &mut Vec<u8>) -> io::Result<()> {
    *output = gen_frame(frame)(std::mem::take(output).into()).map_err(io::Error::other)?.write;
    Ok(())
}

/// The bytes that were received but not yet parsed.
#[derive(Default)]
pub(super) struct Input(BytesMut);

impl Input {
    pub(super) async fn next(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<AMQPFrame> {
        let invalid = || io::Error::other("the server does not speak AMQP 0-9-1");
        loop {
            match size(&self.0) {
                // The broker may add headers to a message that it returns.
                Some(size) if size > 2 * MAX_FRAME_BYTES as usize => return Err(invalid()),
                Some(size) if size <= self.0.len() => {
                    return parse_frame(&self.0.split_to(size)[..]).map(|(_, frame)| frame).map_err(|_| invalid());
                }
                _ => self.0.reserve(4096),
            }
            if stream.read_buf(&mut self.0).await? == 0 {
                return Err(io::Error::other("the server closed it"));
            }
        }
    }
}

/// Returns the size of the frame at the start.
fn size(bytes: &[u8]) -> Option<usize> {
    let payload = u32::from_be_bytes(*bytes.get(3..)?.first_chunk()?);
    Some((payload as usize).saturating_add(OVERHEAD_BYTES))
}
