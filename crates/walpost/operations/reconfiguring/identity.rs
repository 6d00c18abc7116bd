//! Asks the destination who it is, so that the relay can follow the same server to a new address.

use std::time::Duration;

use tokio::time::timeout;

use crate::config::Settings;

/// A relay also starts while its destination is unreachable, so it waits only briefly.
const LIMIT: Duration = Duration::from_secs(3);

/// What a destination says about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Identity {
    /// Its ID, followed by that of the server whose data it has taken over. It is empty if there is no way to know.
    Ids(Vec<String>),
    Unreachable,
}

impl Identity {
    pub(crate) fn own_id(&self) -> Option<&str> {
        match self {
            Self::Ids(ids) => ids.first().map(String::as_str),
            Self::Unreachable => None,
        }
    }

    pub(super) fn includes(&self, id: &str) -> bool {
        matches!(self, Self::Ids(ids) if ids.iter().any(|own| own == id))
    }
}

/// Opens a connection, and asks.
pub(crate) async fn ask(settings: &Settings) -> Identity {
    if !settings.can_log_in_to_sink() {
        return Identity::Ids(Vec::new());
    }
    #[cfg(feature = "kafka")]
    if let Some(kafka) = settings.kafka() {
        let id = walpost_kafka::check::ask_cluster_id(kafka).await;
        return id.map_or(Identity::Unreachable, |id| Identity::Ids(vec![id]));
    }
    let Some(Ok(destination)) = settings.destination().map(|destination| destination.build()) else {
        return Identity::Ids(Vec::new());
    };
    match timeout(LIMIT, destination.server_ids()).await {
        Ok(Ok(ids)) => Identity::Ids(ids),
        Ok(Err(_)) | Err(_) => Identity::Unreachable,
    }
}

/// Keeps Kafka's answer for later comparisons. Only a cluster's ID can show that an unchanged address has another server.
#[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only Kafka's answer is kept"))]
pub(crate) fn remember(settings: &Settings, identity: &Identity) {
    #[cfg(feature = "kafka")]
    if let Some(kafka) = settings.kafka() {
        kafka.cluster().set_answer(identity.own_id());
    }
}

#[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only Kafka's answer is kept"))]
pub(super) fn was_never_asked(settings: &Settings) -> bool {
    #[cfg(feature = "kafka")]
    if let Some(kafka) = settings.kafka() {
        return !kafka.cluster().was_asked();
    }
    false
}
