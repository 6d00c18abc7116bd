//! Describes the library's errors. Their own text is never quoted, because it can contain a server's whole answer, and
//! that can repeat a token.

use std::error::Error;
use std::io;

use super::Source;
use crate::LoginError;
use crate::credentials::USE_GOOGLES_FILE;

const GIVE_CREDENTIALS: &str = "on Google Cloud, attach a service account to the VM or the workload. Elsewhere, set \
                                GOOGLE_APPLICATION_CREDENTIALS to a file of credentials";
const ALLOW_IMPERSONATION: &str = "grant the caller roles/iam.serviceAccountTokenCreator on the service account, or \
                                   roles/iam.workloadIdentityUser for federation";
const ENABLE_API: &str = "enable iamcredentials.googleapis.com in the project of the credentials";
const ALLOW_QUOTA_PROJECT: &str = "grant the caller roles/serviceusage.serviceUsageConsumer on its quota project";
const RENEW: &str = "check that the credentials have not expired or been revoked, and that the clock is right";
const CHECK_NETWORK: &str = "check that the files and servers that the credentials name are reachable";
const CHECK_ADDRESSES: &str = "check the addresses in the credentials, and that no proxy answers in their place";
const WAIT: &str = "walpost tries again; see Google Cloud's service health";

/// The error codes of OAuth (RFC 6749, section 5.2, and RFC 8693) and of Google's APIs that a message may name.
const CODES: [&str; 12] = [
    "invalid_rapt",
    "invalid_grant",
    "invalid_client",
    "invalid_request",
    "invalid_scope",
    "invalid_target",
    "unauthorized_client",
    "SERVICE_DISABLED",
    "PERMISSION_DENIED",
    "UNAUTHENTICATED",
    "INVALID_ARGUMENT",
    "NOT_FOUND",
];

type Cause<'a> = &'a (dyn Error + 'static);

/// Describes why the library does not accept a file.
pub(super) fn of_building(source: &Source, error: Cause<'_>) -> LoginError {
    let text = whole_text(error);
    let field = text.split_once("missing field `").and_then(|(_, rest)| rest.split_once('`'));
    let problem = match field {
        Some((name, _)) if name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_') => {
            format!("the field {name:?} is missing")
        }
        _ => "a field is missing or invalid".to_owned(),
    };
    LoginError::refused(format!("cannot use {}: {problem}", name(source)), USE_GOOGLES_FILE)
}

/// Describes why a request for a token has failed.
pub(super) fn of_request(source: &Source, error: Cause<'_>, is_temporary: bool) -> LoginError {
    let (cause, remedy) = if let Some(status) = causes(error).find_map(http_status) {
        let text = whole_text(error);
        let code = CODES.iter().find(|code| text.contains(**code)).map(|code| format!(" ({code})"));
        let remedy = match status {
            403 if text.contains("SERVICE_DISABLED") => ENABLE_API,
            403 if text.contains("USER_PROJECT_DENIED") => ALLOW_QUOTA_PROJECT,
            403 => ALLOW_IMPERSONATION,
            400 | 401 => RENEW,
            408 | 429 | 500.. => WAIT,
            _ => CHECK_ADDRESSES,
        };
        (format!("the server answered {status}{}", code.unwrap_or_default()), remedy)
    } else if let Some(system) = causes(error).find_map(|cause| cause.downcast_ref::<io::Error>()) {
        match system.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => {
                (format!("cannot read the file in credential_source: {system}"), "correct that path")
            }
            _ => (system.to_string(), CHECK_NETWORK),
        }
    } else if is_temporary {
        ("the server did not answer".to_owned(), CHECK_NETWORK)
    } else if matches!(source, Source::Key(_)) {
        ("the private_key is invalid".to_owned(), USE_GOOGLES_FILE)
    } else {
        ("the source of the token is invalid, or its answer is not a token".to_owned(), CHECK_ADDRESSES)
    };
    let remedy = if matches!(source, Source::MetadataServer) && remedy != WAIT { GIVE_CREDENTIALS } else { remedy };
    LoginError { is_temporary, what: format!("cannot get a token from {}: {cause}", name(source)), remedy }
}

fn name(source: &Source) -> &str {
    match source {
        Source::MetadataServer => "Google's metadata server",
        Source::Key(name) | Source::File(name) => name,
    }
}

fn causes(error: Cause<'_>) -> impl Iterator<Item = Cause<'_>> {
    std::iter::successors(Some(error), |&error| error.source())
}

fn whole_text(error: Cause<'_>) -> String {
    causes(error).map(ToString::to_string).collect()
}

fn http_status(error: Cause<'_>) -> Option<u16> {
    if let Some(error) = error.downcast_ref::<reqwest::Error>() {
        return error.status().map(|status| status.as_u16());
    }
    error.downcast_ref::<google_cloud_gax::error::Error>()?.http_status_code()
}
