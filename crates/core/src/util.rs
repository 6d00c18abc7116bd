//! Small utilities without domain logic.

pub mod backoff;
pub(crate) mod counted;
pub(crate) mod json_object;
pub mod nearest;
pub mod options;
pub(crate) mod quotable;
#[cfg(test)]
pub(crate) mod random;
pub(crate) mod slab;
pub mod text_file;
pub(crate) mod topic_name;
