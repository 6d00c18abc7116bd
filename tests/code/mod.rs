//! The source code and the manual agree with each other.

mod codes;
mod documentation;
mod layout;
mod messages;
