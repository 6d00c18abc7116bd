//! Names a change of a relay's settings that only the operator can allow.
//!
//! The name depends on what changes, as in `sink-3fa2c1d0`. A command that stays in a script therefore confirms no later
//! change.

use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;

use super::profile::digest;

/// How many hex digits of its hash a change's name has.
const NAME_DIGITS: usize = 8;

/// A change that needs a confirmation.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) name: String,
    /// The refusal, whose hint ends with the command that confirms the change.
    pub(crate) finding: Finding,
    /// Whether it may turn out to be no change, once the destination answers at its new address.
    pub(crate) is_uncertain: bool,
}

impl Change {
    /// `purpose` says what the confirmation does, as in "to abandon them".
    pub(super) fn new(name: String, finding: Finding, purpose: &str) -> Self {
        let command = Hint::new(format!("{purpose}, run: ")).walpost(format!("init --confirm {name}"));
        Self { finding: finding.also(command), name, is_uncertain: false }
    }
}

/// Returns the name of a change. `identity` is a text that differs for any other change of this kind.
pub(crate) fn name(kind: &str, identity: &str) -> String {
    format!("{kind}-{:.NAME_DIGITS$}", digest(identity))
}

/// How a configuration differs from the one with which the relay last published.
#[derive(Debug, Default)]
pub(crate) struct Review {
    pub(crate) unconfirmed: Vec<Change>,
    pub(super) warnings: Vec<Finding>,
}

impl Review {
    /// Returns an error for each unconfirmed change, and the warnings.
    pub(crate) fn findings(self) -> Vec<Finding> {
        self.unconfirmed.into_iter().map(|change| change.finding).chain(self.warnings).collect()
    }
}
