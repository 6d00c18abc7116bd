//! The error for an invalid producer property.

use walpost_core::problem::Reason;

/// A rejected property.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name}: {reason}")]
pub struct SettingError {
    /// The property's name, as written in the configuration.
    pub name: String,
    /// The problem and its remedy. Never contains a secret value.
    pub reason: Reason,
}
