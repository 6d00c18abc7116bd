//! Encoding for a schema registry: against a stub here and in most submodules, and against the real Apicurio Registry.

mod apicurio;
mod choices;
mod credentials;
mod outages;
mod schemas;
