//! Decides what an error means. AWS's own text is not quoted, because it can repeat an attribute or a session token.

use std::error::Error;
use std::time::Duration;

use aws_sdk_sqs::error::{ProvideErrorMetadata, SdkError};
use walpost_core::diagnostics::failure::chain;
use walpost_sink::{ErrorKind, SendError};

/// Classifies the failure of a whole request.
pub(super) fn request<E: ProvideErrorMetadata + Error + 'static>(target: &str, error: &SdkError<E>) -> SendError {
    if let Some(status) = error.raw_response().map(|response| response.status()) {
        let code = error.code().map_or_else(|| format!("HTTP {status}"), str::to_owned);
        return answer(target, &code, error.message(), status.is_client_error());
    }
    let mut causes = std::iter::successors(Some::<&(dyn Error + 'static)>(error), |&error| error.source());
    let failed = |kind| SendError::new(kind, format!("a request for {target} failed")).cause(chain(error));
    match causes.find_map(|cause| cause.downcast_ref()) {
        Some(walpost_http::Error::ResponseTimeout(_)) => failed(ErrorKind::TimedOut),
        None | Some(walpost_http::Error::Exchange(_)) => failed(ErrorKind::Temporary),
        Some(cause) => cause.into(),
    }
}

/// Classifies the error code of a request or of one entry.
pub(super) fn answer(target: &str, code: &str, text: Option<&str>, is_sender_fault: bool) -> SendError {
    // A message that is too large has only a general code.
    let text = format!("{code} {}", text.unwrap_or_default()).to_lowercase();
    let is_too_large = ["toolong", "too long", "must be shorter"].iter().any(|words| text.contains(words));
    let (kind, hint) = match short(code) {
        code if code.contains("Throttl") || matches!(code, "HTTP 408" | "HTTP 429" | "OverLimit") => {
            (ErrorKind::Throttled(Duration::ZERO), "raise the quota, or set limits.events_per_second")
        }
        "InvalidClientTokenId"
        | "UnrecognizedClient"
        | "SignatureDoesNotMatch"
        | "InvalidSignature"
        | "InvalidSecurity"
        | "IncompleteSignature"
        | "MissingAuthenticationToken"
        | "HTTP 401"
        | "HTTP 403" => (ErrorKind::Denied, "check the credentials, the region and the clock"),
        "ExpiredToken" | "RequestExpired" => (ErrorKind::Unreachable, "renew the credentials, and check the clock"),
        "NonExistentQueue" | "QueueDoesNotExist" | "NotFound" => {
            (ErrorKind::RouteClosed, "create it, or correct its name and region")
        }
        code if is_forbidden(code) => (ErrorKind::RouteClosed, "allow sqs:SendMessage or sns:Publish on it"),
        _ if !is_sender_fault => (ErrorKind::Temporary, "see the service's health"),
        _ if text.starts_with("kms") => (ErrorKind::RouteClosed, "enable its KMS key, and allow walpost to use it"),
        "InvalidMessageContents" => (ErrorKind::Rejected, "correct the row"),
        _ if is_too_large => (ErrorKind::Rejected, "the message is too large; shorten it, or raise the maximum size"),
        _ => (ErrorKind::Ambiguous, "look up that code in the service's API reference"),
    };
    SendError::new(kind, format!("AWS answered {code} for {target}")).hint(hint)
}

/// Returns whether a policy does not allow the action.
pub(super) fn is_forbidden(code: &str) -> bool {
    matches!(short(code), "AccessDenied" | "AuthorizationError")
}

/// The query protocol and the JSON protocol have different forms of each code.
fn short(code: &str) -> &str {
    code.trim_start_matches("AWS.SimpleQueueService.").trim_end_matches("Exception")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_of_the_message_is_a_rejection() {
        for (code, text, kind) in [
            ("InvalidParameterValue", "Reason: Message must be shorter than 1024 bytes.", ErrorKind::Rejected),
            ("AWS.SimpleQueueService.BatchRequestTooLong", "secret", ErrorKind::Rejected),
            ("InvalidParameterValue", "secret", ErrorKind::Ambiguous),
            ("KMS.ThrottlingException", "secret", ErrorKind::Throttled(Duration::ZERO)),
            ("KMSDisabled", "secret", ErrorKind::RouteClosed),
            ("AccessDeniedException", "secret", ErrorKind::RouteClosed),
            ("SignatureDoesNotMatch", "secret", ErrorKind::Denied),
        ] {
            let error = answer("q", code, Some(text), true);
            assert!(error.kind == kind && !error.message.to_string().contains(text), "{error:?}");
        }
        assert_eq!(answer("q", "InternalError", Some("it took too long"), false).kind, ErrorKind::Temporary);
    }
}
