//! The content of records, and the programs that write and read them.

mod cloudevents;
mod decryption;
mod diagnosis;
mod frameworks;
mod handover;
mod json_fields;
mod languages;
mod parity;
mod real_libraries;
mod redaction;
mod registry;
mod shapes;
mod traces;
