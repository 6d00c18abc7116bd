//! Runs the importer with this build's destinations.

#[cfg(test)]
mod tests;

use walpost_import::connector::{self, Imported};
use walpost_import::given::{Connector, InputFiles};
use walpost_import::snapshot::Purpose;
use walpost_import::version::Version;

/// Converts a connector into a walpost.toml.
pub(crate) fn convert(
    connector: &Connector,
    files: &InputFiles,
    version: Option<Version>,
    purpose: Purpose,
) -> Result<Imported, String> {
    let destinations: Vec<_> = crate::destinations::kinds().collect();
    connector::import_for(connector, files, version, purpose, &destinations)
}
