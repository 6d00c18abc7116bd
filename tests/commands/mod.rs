//! Each command does its job.

mod archive;
mod backfill;
mod basics;
mod cli;
mod contracts;
mod everyday;
mod explain;
mod health;
mod history;
mod import;
mod key_selection;
mod problems;
mod prune;
mod reconcile;
mod repair;
mod replay;
mod shadow;
mod states;
mod switches;
mod tail;
