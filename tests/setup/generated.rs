//! `walpost config new`: from an existing table to its records.

mod guesses;
mod libraries;
