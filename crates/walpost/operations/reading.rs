//! Selects and routes stored rows, for `walpost tail`, `walpost replay` and comparisons.

pub(crate) mod preview;
pub(crate) mod selection;
