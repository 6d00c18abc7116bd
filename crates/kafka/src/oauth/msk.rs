//! Signs a token for Amazon MSK with the credentials from the AWS SDK's default chain.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_types::region::Region;
use tracing::instrument::WithSubscriber as _;
use tracing::subscriber::NoSubscriber;

use crate::bearer::{Token, TokenError};

/// A token is valid for 15 minutes, but only as long as its credentials. An EC2 instance gets new ones at least five
/// minutes before the old ones expire.
const RENEW_AFTER: Duration = Duration::from_mins(2);

/// A failure counts as an outage, because the SDK does not say whether a credential service was only unreachable.
pub(super) async fn fetch(region: String) -> Result<Token, TokenError> {
    // The SDK's debug logs contain its HTTP traffic and parts of the credentials.
    let signing =
        aws_msk_iam_sasl_signer::generate_auth_token(Region::new(region)).with_subscriber(NoSubscriber::new());
    let (value, expiry_ms) = signing.await.map_err(|error| {
        let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
        let cause = causes.last().map(ToString::to_string).unwrap_or_default();
        // The SDK lists each provider of the chain on its own line.
        let cause = cause.split_whitespace().collect::<Vec<_>>().join(" ");
        TokenError::unavailable(
            format!("cannot load AWS credentials ({cause})"),
            "give walpost an IAM role, or set AWS_PROFILE or an access key",
        )
    })?;
    let expires_at = UNIX_EPOCH + Duration::from_millis(expiry_ms.unsigned_abs());
    let lifetime = expires_at.duration_since(SystemTime::now()).unwrap_or_default();
    Ok(Token { renew_after: RENEW_AFTER, ..Token::new(value, lifetime) })
}
