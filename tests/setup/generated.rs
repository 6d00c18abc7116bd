//! `walpost config new`: from an existing table to its records.

mod existing;
mod guesses;
mod libraries;
