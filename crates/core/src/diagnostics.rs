//! The errors of rows and deliveries, and how serious a finding is.

pub mod failure;
pub mod label;
pub mod route_error;
pub mod row_error;
pub mod severity;
