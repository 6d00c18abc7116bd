//! Checks that the schema registries answer.

use walpost_core::diagnostics::finding::Finding;

use crate::config::Settings;
use crate::registry::FetchError;

/// Checks each schema registry. A subject that depends on the row is unknown, so any subject is then requested.
pub(crate) async fn findings(settings: &Settings) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (outbox, pipeline) in settings.pipelines() {
        let Some(encoding) = &pipeline.encoding else { continue };
        let subject = encoding.only_subject(outbox.router.only_topic());
        match encoding.schemas().probe(subject.as_deref().unwrap_or("walpost-check")).await {
            Ok(()) => {}
            Err(FetchError::Missing(_) | FetchError::Forbidden(_)) if subject.is_none() => {}
            Err(error) => findings.push(Finding::error("outbox.registry", error.to_string(), "")),
        }
    }
    findings
}
