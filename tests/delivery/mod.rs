//! Every committed event arrives unchanged and in order, in WAL mode and in poll mode.

mod checkpoint_file;
mod checkpoint_row;
mod limits;
mod ordinary;
mod partitions;
mod polling;
mod polling_instances;
mod slot;
mod streaming;
mod values;
mod wal;
