//! Decides what a failed request means. No message quotes a response's body, which may repeat the payload.

use std::time::Duration;

use walpost_core::diagnostics::failure::chain;
use walpost_http::{Error, Response};
use walpost_sink::{ErrorKind, SendError};

use super::options::Options;

pub(super) fn response(options: &Options, response: &Response, topic: &str) -> SendError {
    let status = response.status.as_u16();
    let (kind, hint) = match (status, response.retry_after) {
        _ if options.reject_statuses.contains(&status) => {
            (ErrorKind::Rejected, "see the receiver's log. Some receivers use this status for a wrong signature too")
        }
        (300..=399, _) => {
            (ErrorKind::RouteClosed, "walpost follows no redirect, so set sink.webhook.url to its target")
        }
        (404 | 405 | 410, _) => (ErrorKind::RouteClosed, "add that path to the receiver, or correct sink.webhook.url"),
        (407, _) => (ErrorKind::Denied, "check the user and the password in sink.webhook.proxy"),
        (401 | 403, _) => (ErrorKind::Denied, "check the secret, the token and the clock"),
        (429 | 503, Some(pause)) => (ErrorKind::Throttled(pause), "the requests to that URL wait for its Retry-After"),
        (429, None) => (ErrorKind::Throttled(Duration::ZERO), "set limits.events_per_second to its rate limit"),
        (503, None) => (ErrorKind::Throttled(Duration::ZERO), "see the receiver's log"),
        (504, _) => (ErrorKind::TimedOut, "see the receiver's log"),
        (408 | 425 | 501.., _) => (ErrorKind::Temporary, "see the receiver's log"),
        _ => (ErrorKind::Ambiguous, "see the receiver's log"),
    };
    let what = format!("{} answered {} for the topic {topic}", options.url.origin(), response.status);
    let mut error = SendError::new(kind, what);
    // A denial before the first delivery ends the relay, but a firewall may deny only this event.
    if status == 403 && kind == ErrorKind::Denied {
        error.kind = ErrorKind::Temporary;
    }
    let may_concern_one_event = kind == ErrorKind::Ambiguous || matches!(status, 403 | 404 | 410);
    if !may_concern_one_event || kind == ErrorKind::Rejected {
        return error.hint(hint);
    }
    let statuses = [&options.reject_statuses[..], &[status]].concat();
    error.hint(format!(
        "{hint}. If the receiver gives this answer only for bad events, move those to the DLQ with \
         sink.webhook.reject_statuses = {statuses:?}"
    ))
}

/// Returns the outage for plain HTTP on a TLS port.
pub(super) fn scheme(options: &Options) -> SendError {
    let what = format!("the port of {} expects TLS", options.url.origin());
    SendError::new(ErrorKind::Unreachable, what).hint("write https:// in sink.webhook.url")
}

/// Returns an outage if the client certificate explains a 400. The phrases are from nginx's error pages.
pub(super) fn certificate(options: &Options, body: &str) -> Option<SendError> {
    let phrases = ["400 The SSL certificate error", "400 No required SSL certificate was sent"];
    let is_refused = phrases.iter().any(|phrase| body.contains(phrase));
    let refused = is_refused.then(|| "it needs a client certificate that it trusts".to_owned());
    let cause = options.network.tls.expiry_error().or(refused)?;
    let what = format!("{} answered 400", options.url.origin());
    Some(SendError::new(ErrorKind::Unreachable, what).cause(cause).hint("set or renew sink.webhook.certificate_file"))
}

pub(super) fn error(options: &Options, error: &Error) -> SendError {
    let (kind, hint) = match error {
        Error::TlsFile { .. } => (ErrorKind::Denied, "correct the file, which must be in PEM format"),
        Error::Untrusted { .. } => (ErrorKind::Denied, "check the host name, or set sink.webhook.ca_file"),
        Error::Handshake { .. } => {
            (ErrorKind::Unreachable, "check the scheme, the port, http2 and any client certificate")
        }
        Error::Connect { .. } | Error::ConnectTimeout(_) => (ErrorKind::Unreachable, "check that the receiver runs"),
        Error::ResponseTimeout(_) => (ErrorKind::TimedOut, "make the receiver answer sooner, or raise timeout_ms"),
        // The network can fail, and a handler can crash on one event.
        Error::Exchange(_) | Error::Request(_) => {
            (ErrorKind::Ambiguous, "see the receiver's log, and check that sink.webhook.http2 matches its protocol")
        }
    };
    SendError::new(kind, format!("cannot post to {}", options.url.origin())).cause(chain(error)).hint(hint)
}
