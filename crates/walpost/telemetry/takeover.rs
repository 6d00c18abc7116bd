//! The result of the takeover check, which shows whether this instance could publish in place of another.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;

use super::health::reason;

/// A server that an instance needs in order to publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Server {
    Postgres,
    Broker,
    Registry,
}

impl Server {
    pub(crate) const ALL: [Self; 3] = [Self::Postgres, Self::Broker, Self::Registry];

    /// Returns the metric label.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Broker => "broker",
            Self::Registry => "registry",
        }
    }
}

/// What an instance did last. It keeps its role while it reconnects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Role {
    #[default]
    Starting,
    Standby,
    Active,
}

/// Why an instance cannot use a server.
#[derive(Debug, Clone)]
pub(crate) struct Obstacle {
    pub(crate) server: Server,
    pub(crate) finding: Box<Finding>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Takeover {
    pub(crate) role: Role,
    /// `None` until a check has finished.
    pub(crate) obstacles: Option<Vec<Obstacle>>,
}

impl Takeover {
    pub(crate) fn has_passed(&self) -> bool {
        self.obstacles.as_ref().is_some_and(Vec::is_empty)
    }

    /// Returns one reason for each obstacle.
    pub(crate) fn failures(&self) -> impl Iterator<Item = Finding> {
        self.obstacles.iter().flatten().map(|Obstacle { finding, .. }| {
            reason(codes::TAKEOVER_CHECK_FAILED, "this instance cannot publish").because(&**finding)
        })
    }

    /// Returns a reason while the instance has not yet tried every server.
    pub(crate) fn pending(&self) -> Option<Finding> {
        let is_pending = self.role == Role::Starting || self.obstacles.is_none();
        is_pending.then(|| reason(codes::STARTING, "the relay has not logged in to all its servers yet"))
    }
}
