//! Errors, findings and their stable codes.

pub mod code;
pub mod failure;
pub mod finding;
pub mod label;
#[doc(hidden)]
pub mod route_error;
pub mod row_error;
#[doc(hidden)]
pub mod text_finding;
