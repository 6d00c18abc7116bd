//! Short runs of `cargo xtask chaos`.

mod closed_routes;
mod destinations;
mod kafka;
