//! Pruning, verification and fills stay correct while the database changes, and the relay limits its load on it.

mod beside;
mod cost;
mod deletes;
mod dropped;
mod erased;
mod fill;
mod filters;
mod gaps;
mod kept;
mod moves;
mod old_age;
mod promotion;
mod proof;
mod protection;
mod publication;
mod rewrites;
mod statistics;
mod verification;
