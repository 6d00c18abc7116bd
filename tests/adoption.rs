//! Adopting an existing outbox, and looking after it: backfill, other shapes, setup, pruning and comparisons.

mod archive;
mod backfill;
mod beside;
mod dropped;
mod erased;
mod explain;
mod filters;
mod generated;
mod history;
mod moves;
mod proof;
mod prune;
mod reconcile;
mod replay;
mod retry_limits;
mod setup;
mod shadow;
mod shapes;
mod states;
mod statistics;
mod switches;
mod tail;
mod verification;
