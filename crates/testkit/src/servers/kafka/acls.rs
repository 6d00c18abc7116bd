//! Creates and deletes ACLs with version 1 of `CreateAcls` and `DeleteAcls`, as described in [the Kafka protocol
//! guide](https://kafka.apache.org/protocol.html).
//!
//! `kafka-acls.sh` does the same, but starts a JVM for each call, which takes seconds when tests run in parallel.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Larger than any valid response to these requests.
const MAX_RESPONSE_BYTES: i32 = 1 << 20;
const CREATE_ACLS: i16 = 30;
const DELETE_ACLS: i16 = 31;
const VERSION: i16 = 1;
const ALLOW: i8 = 3;

/// The resource that an ACL applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// The topic with this name.
    Topic(&'a str),
    /// Every topic whose name has this prefix.
    Topics(&'a str),
    /// The transactional id with this name.
    TransactionalId(&'a str),
}

impl<'a> Resource<'a> {
    /// Returns the resource type code, the resource name and the pattern type code, in wire order.
    fn pattern(self) -> (i8, &'a str, i8) {
        const TOPIC: i8 = 2;
        const TRANSACTIONAL_ID: i8 = 5;
        const LITERAL: i8 = 3;
        const PREFIXED: i8 = 4;
        match self {
            Self::Topic(name) => (TOPIC, name, LITERAL),
            Self::Topics(prefix) => (TOPIC, prefix, PREFIXED),
            Self::TransactionalId(id) => (TRANSACTIONAL_ID, id, LITERAL),
        }
    }
}

/// The operation that an ACL allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Read records.
    Read,
    /// Write records.
    Write,
    /// Create topics.
    Create,
    /// See that the resource exists.
    Describe,
}

impl Operation {
    /// The operations that `kafka-acls.sh --producer` grants on a topic.
    pub const PRODUCE: &'static [Self] = &[Self::Write, Self::Describe, Self::Create];

    /// Returns the operation's code in the Kafka protocol.
    fn code(self) -> i8 {
        match self {
            Self::Read => 3,
            Self::Write => 4,
            Self::Create => 5,
            Self::Describe => 8,
        }
    }
}

/// Grants or revokes `operations` for `user`. The request is sent without authentication to `bootstrap`.
pub(super) fn allow(
    bootstrap: &str,
    is_allowed: bool,
    user: &str,
    resource: Resource<'_>,
    operations: &[Operation],
) -> io::Result<()> {
    let request = request(is_allowed, user, resource, operations)?;
    let mut broker = TcpStream::connect(bootstrap)?;
    broker.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    broker.set_write_timeout(Some(REQUEST_TIMEOUT))?;
    broker.write_all(&request)?;
    let mut length = [0; 4];
    broker.read_exact(&mut length)?;
    let length = i32::from_be_bytes(length);
    let length = usize::try_from(length).ok().filter(|_| length <= MAX_RESPONSE_BYTES).ok_or_else(malformed)?;
    let mut response = vec![0; length];
    broker.read_exact(&mut response)?;
    check_response(&response, is_allowed, operations.len())
}

/// Encodes a length-prefixed request: API key, version, correlation id, null client id, then one entry per operation.
fn request(is_allowed: bool, user: &str, resource: Resource<'_>, operations: &[Operation]) -> io::Result<Vec<u8>> {
    let (kind, name, pattern) = resource.pattern();
    let principal = format!("User:{user}");
    let mut body = Vec::new();
    body.extend(if is_allowed { CREATE_ACLS } else { DELETE_ACLS }.to_be_bytes());
    body.extend(VERSION.to_be_bytes());
    body.extend(0_i32.to_be_bytes());
    body.extend((-1_i16).to_be_bytes());
    body.extend(i32::try_from(operations.len()).map_err(io::Error::other)?.to_be_bytes());
    for operation in operations {
        body.extend(kind.to_be_bytes());
        put_string(&mut body, name)?;
        body.extend(pattern.to_be_bytes());
        put_string(&mut body, &principal)?;
        put_string(&mut body, "*")?;
        body.extend(operation.code().to_be_bytes());
        body.extend(ALLOW.to_be_bytes());
    }
    let length = i32::try_from(body.len()).map_err(io::Error::other)?;
    Ok([&length.to_be_bytes() as &[u8], &body].concat())
}

fn put_string(body: &mut Vec<u8>, text: &str) -> io::Result<()> {
    body.extend(i16::try_from(text.len()).map_err(io::Error::other)?.to_be_bytes());
    body.extend(text.as_bytes());
    Ok(())
}

/// Checks a response: correlation id, throttle time, then one result per entry. A `DeleteAcls` result also lists the
/// ACLs that matched.
fn check_response(response: &[u8], is_allowed: bool, expected: usize) -> io::Result<()> {
    let mut response = Response(response);
    response.take::<8>()?;
    let results = i32::from_be_bytes(response.take()?);
    if usize::try_from(results).ok() != Some(expected) {
        return Err(malformed());
    }
    for _ in 0..expected {
        response.check_error()?;
        if is_allowed {
            continue;
        }
        for _ in 0..i32::from_be_bytes(response.take()?) {
            response.check_error()?;
            response.take::<1>()?;
            response.text()?;
            response.take::<1>()?;
            response.text()?;
            response.text()?;
            response.take::<2>()?;
        }
    }
    if response.0.is_empty() { Ok(()) } else { Err(malformed()) }
}

struct Response<'a>(&'a [u8]);

impl<'a> Response<'a> {
    fn take<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let (taken, rest) = self.0.split_first_chunk().ok_or_else(malformed)?;
        self.0 = rest;
        Ok(*taken)
    }

    /// Reads a nullable string.
    fn text(&mut self) -> io::Result<Option<&'a str>> {
        let Ok(length) = usize::try_from(i16::from_be_bytes(self.take()?)) else { return Ok(None) };
        let (text, rest) = self.0.split_at_checked(length).ok_or_else(malformed)?;
        self.0 = rest;
        std::str::from_utf8(text).map(Some).map_err(io::Error::other)
    }

    /// Reads an error code and message, and fails unless the code is 0.
    fn check_error(&mut self) -> io::Result<()> {
        let code = i16::from_be_bytes(self.take()?);
        let message = self.text()?;
        if code == 0 {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the broker rejected the ACL change with error {code}: {}",
            message.unwrap_or("no message")
        )))
    }
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the broker sent a malformed ACL response")
}

#[cfg(test)]
mod tests {
    use super::*;

    const NULL_STRING: [u8; 2] = [0xff, 0xff];

    #[test]
    fn encodes_create_acls_request() {
        let bytes = request(true, "me", Resource::Topics("or"), &[Operation::Write]).unwrap();
        let expected: &[&[u8]] = &[
            &[0, 0, 0, 34, 0, 30, 0, 1, 0, 0, 0, 0, 0xff, 0xff, 0, 0, 0, 1],
            &[2, 0, 2, b'o', b'r', 4, 0, 7],
            b"User:me",
            &[0, 1, b'*', 4, 3],
        ];
        assert_eq!(bytes, expected.concat());
    }

    #[test]
    fn accepts_success_and_reports_errors() {
        let head = [0; 8];
        let success = [&head[..], &[0, 0, 0, 1, 0, 0], &NULL_STRING].concat();
        check_response(&success, true, 1).unwrap();
        let rejected = [&head[..], &[0, 0, 0, 1, 0, 31, 0, 2, b'n', b'o']].concat();
        assert!(check_response(&rejected, true, 1).unwrap_err().to_string().contains("error 31: no"));
        let deleted = [
            &head[..],
            &[0, 0, 0, 1, 0, 0],
            &NULL_STRING,
            &[0, 0, 0, 1, 0, 0],
            &NULL_STRING,
            &[2, 0, 1, b't', 3, 0, 1, b'u', 0, 1, b'*', 4, 3],
        ];
        check_response(&deleted.concat(), false, 1).unwrap();
        for (response, expected) in [(&success[..], 2), (&success[..9], 1), (&[&success[..], &[0]].concat(), 1)] {
            check_response(response, true, expected).unwrap_err();
        }
    }
}
