//! The IAM login of Amazon RDS and Aurora, whose password is a signed request that is valid for 15 minutes.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// What a token is for.
#[derive(Debug, Clone)]
pub struct Login {
    /// The instance's or the cluster's own host name.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The database role.
    pub user: String,
    /// The AWS region.
    pub region: String,
    /// How long loading the credentials may take.
    pub timeout: Duration,
}

/// A token, or the reason why there is none.
pub type PendingToken = Pin<Box<dyn Future<Output = Result<String, String>> + Send>>;

/// Signs a new token at each call.
pub type Signer = Arc<dyn Fn(Login) -> PendingToken + Send + Sync + std::panic::RefUnwindSafe>;

/// Returns a signer that uses the SDK's default credentials, or `None` if this build lacks the SDK.
#[must_use]
pub fn signer() -> Option<Signer> {
    #[cfg(feature = "transport")]
    return Some(crate::transport::rds::signer());
    #[cfg(not(feature = "transport"))]
    None
}

/// Returns whether a token can be signed for this name. The endpoint of an Aurora global database has `global` in place
/// of a region, and the SDKs accept `aws-global` as one.
#[must_use]
pub fn is_region(name: &str) -> bool {
    let is_well_formed = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_well_formed && !name.to_ascii_lowercase().ends_with("global")
}

/// Returns the region in one of RDS's own host names.
#[must_use]
pub fn region_of(host: &str) -> Option<&str> {
    let labels: Vec<&str> = host.trim_end_matches('.').split('.').collect();
    match labels[..] {
        [.., region, "rds", "amazonaws", "com"] | [.., "rds", region, "amazonaws", "com", "cn"] => {
            is_region(region).then_some(region)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_of_rds_have_a_region() {
        assert_eq!(region_of("shop.cluster-abc.eu-west-1.rds.amazonaws.com"), Some("eu-west-1"));
        assert_eq!(region_of("shop.abc.rds.cn-north-1.amazonaws.com.cn"), Some("cn-north-1"));
        assert_eq!(region_of("db.eu-west-1.example.com"), None);
        assert_eq!(region_of("shop.global-abc.global.rds.amazonaws.com"), None);
    }
}
