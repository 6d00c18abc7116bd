//! Errors, findings and their stable codes.

pub mod code;
pub mod failure;
pub mod finding;
pub mod label;
pub mod route_error;
pub mod row_error;
