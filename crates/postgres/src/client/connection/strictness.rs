//! Resolves the parameters that ask for different levels of protection. The strictest one wins, whatever their order.

use super::parameters::{Parameter, Values};

const SSL_MODES: &[&str] = &["disable", "allow", "prefer", "require", "verify-ca", "verify-full"];

/// The values of each such parameter, from the weakest to the strictest.
const LEVELS: [(&str, &[&str]); 2] = [("sslmode", SSL_MODES), ("channel_binding", &["disable", "prefer", "require"])];

/// Stores a parameter. It replaces an earlier value, unless that one asks for more protection.
pub(super) fn insert(values: &mut Values, keyword: &'static str, parameter: Parameter) {
    let is_weaker = values.get(keyword).is_some_and(|earlier| level(keyword, &parameter) < level(keyword, earlier));
    if !is_weaker {
        values.insert(keyword, parameter);
    }
}

/// Returns whether a text is one of the values of `sslmode`.
pub(super) fn is_ssl_mode(value: &str) -> bool {
    SSL_MODES.contains(&value)
}

/// Returns the position of a value among its levels, or `None` if it asks for nothing.
///
/// Drivers give `ssl` many values that mean nothing to libpq. Any other unknown value may be a mistyped demand, so it
/// outranks all others, and causes an error.
fn level(keyword: &str, parameter: &Parameter) -> Option<usize> {
    let (_, levels) = LEVELS.iter().find(|(name, _)| *name == keyword)?;
    match levels.iter().position(|level| *level == parameter.value) {
        None if parameter.name == "ssl" || parameter.value.is_empty() => None,
        None => Some(usize::MAX),
        known => known,
    }
}
