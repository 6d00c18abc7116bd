//! Small utilities without domain logic.

pub mod backoff;
#[doc(hidden)]
pub mod counted;
pub(crate) mod json_object;
pub mod nearest;
pub mod options;
#[doc(hidden)]
pub mod quotable;
#[cfg(test)]
pub(crate) mod random;
pub(crate) mod slab;
pub mod text_file;
#[doc(hidden)]
pub mod topic_name;
