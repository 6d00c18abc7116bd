//! The token of Google's managed Kafka, as `GcpLoginCallbackHandler` in `googleapis/managedkafka` builds it.

use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::json;
use walpost_http::oauth::Token;

use crate::Access;

/// Google's library does not reveal when a token expires, but it renews one four minutes before that.
const LIFETIME: Duration = Duration::from_mins(3);

/// Returns the value for SASL/OAUTHBEARER. It looks like a JWT, with the access token in place of a signature.
#[must_use]
pub fn token(access: &Access) -> Token {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let header = json!({ "typ": "JWT", "alg": "GOOG_OAUTH2_TOKEN" });
    let claims = json!({
        "exp": (now + LIFETIME).as_secs(),
        "iat": now.as_secs(),
        "iss": "Google",
        "scope": "kafka",
        "sub": access.account.as_deref(),
    });
    let parts = [&header.to_string(), &claims.to_string(), access.token()];
    let value = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join(".");
    Token::new(value, LIFETIME)
}
