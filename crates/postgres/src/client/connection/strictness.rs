//! Resolves the parameters that ask for different levels of protection. The strictest one wins, whatever their order.

use super::parameters::{Parameter, Values};

/// The values of each such parameter, from the weakest to the strictest.
const LEVELS: [(&str, &[&str]); 2] = [
    ("sslmode", &["disable", "allow", "prefer", "require", "verify-ca", "verify-full"]),
    ("channel_binding", &["disable", "prefer", "require"]),
];

/// Stores a parameter. It replaces an earlier value, unless that one asks for more protection.
pub(super) fn insert(values: &mut Values, keyword: &'static str, parameter: Parameter) {
    let is_weaker = values.get(keyword).is_some_and(|earlier| level(keyword, &parameter) < level(keyword, earlier));
    if !is_weaker {
        values.insert(keyword, parameter);
    }
}

/// Returns the position of a value among its levels. An unknown value outranks all others, so that it causes an error.
fn level(keyword: &str, parameter: &Parameter) -> usize {
    let Some((_, levels)) = LEVELS.iter().find(|(name, _)| *name == keyword) else { return 0 };
    levels.iter().position(|level| *level == parameter.value).unwrap_or(usize::MAX)
}
