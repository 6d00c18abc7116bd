//! A fill publishes the rows that a lost slot has missed.

mod automatic;
mod bytes;
mod completeness;
mod dead_letters;
mod forecast;
mod ids;
mod order;
mod ordinary;
mod proof;
