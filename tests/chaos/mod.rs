//! Short runs of `cargo xtask chaos`.

mod destinations;
mod kafka;
