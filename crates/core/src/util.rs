//! Small utilities without domain logic.

pub mod backoff;
pub mod counted;
pub(crate) mod json_object;
pub mod nearest;
pub mod options;
pub mod quotable;
#[cfg(test)]
pub(crate) mod random;
pub mod text_file;
pub mod topic_name;
pub(crate) mod window;
