//! The errors of rows and deliveries.

pub mod failure;
pub mod label;
pub mod route_error;
pub mod row_error;
