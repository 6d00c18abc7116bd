//! The parts of Pub/Sub's topics and subscriptions that walpost reads.

use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Topic {
    message_retention_duration: Option<String>,
    schema_settings: SchemaSettings,
    message_storage_policy: StoragePolicy,
    pub(super) message_transforms: Vec<Transform>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SchemaSettings {
    schema: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StoragePolicy {
    allowed_persistence_regions: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Transform {
    disabled: bool,
}

impl Topic {
    /// Returns for how many seconds it keeps its messages.
    pub(super) fn retention(&self) -> u64 {
        seconds(self.message_retention_duration.as_deref()).unwrap_or_default()
    }

    /// The REST reference of `SchemaSettings` defines this name.
    pub(super) fn has_deleted_schema(&self) -> bool {
        self.schema_settings.schema == "_deleted-schema_"
    }

    /// Returns the regions that may store its messages. If there are none, every region may.
    pub(super) fn allowed_regions(&self) -> &[String] {
        &self.message_storage_policy.allowed_persistence_regions
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SubscriptionNames {
    #[serde(default)]
    pub(super) subscriptions: Vec<String>,
    #[serde(default)]
    pub(super) next_page_token: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Subscription {
    pub(super) enable_message_ordering: bool,
    /// A detached subscription receives nothing.
    pub(super) detached: bool,
    pub(super) filter: String,
    pub(super) message_retention_duration: Option<String>,
    pub(super) message_transforms: Vec<Transform>,
    expiration_policy: Option<ExpirationPolicy>,
    bigquery_config: Option<Export>,
    cloud_storage_config: Option<Export>,
}

#[derive(Deserialize)]
struct ExpirationPolicy {
    ttl: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Export {
    #[serde(alias = "bucket")]
    table: Option<IgnoredAny>,
}

impl Subscription {
    /// Without a policy, it expires after 31 days. Only a policy without a `ttl` means never.
    pub(super) fn expires(&self) -> bool {
        self.expiration_policy.as_ref().is_none_or(|policy| policy.ttl.is_some())
    }

    pub(super) fn is_export(&self) -> bool {
        [&self.bigquery_config, &self.cloud_storage_config].into_iter().flatten().any(|export| export.table.is_some())
    }
}

pub(super) fn is_any_enabled(transforms: &[Transform]) -> bool {
    transforms.iter().any(|transform| !transform.disabled)
}

/// Reads a duration such as `600s` or `600.5s`.
pub(super) fn seconds(duration: Option<&str>) -> Option<u64> {
    duration?.strip_suffix('s')?.split('.').next()?.parse().ok()
}
