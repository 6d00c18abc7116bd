//! Renders the software bill of materials as CycloneDX 1.5 JSON.
//!
//! It has no timestamp and no serial number, so that it is reproducible.

use anyhow::{Context as _, Result};
use serde_json::{Value, json};

use super::components::Component;

pub(super) fn render(components: &[Component]) -> Result<Value> {
    let (walpost, libraries): (Vec<_>, Vec<_>) = components.iter().partition(|component| component.name == "walpost");
    let walpost = walpost.first().context("walpost is missing from its own dependency tree")?;
    let edges = |component: &Component| json!({ "ref": component.purl, "dependsOn": component.dependencies });
    Ok(json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": { "component": entry(walpost, "application") },
        "components": libraries.iter().map(|library| entry(library, "library")).collect::<Vec<_>>(),
        "dependencies": components.iter().map(edges).collect::<Vec<_>>(),
    }))
}

fn entry(component: &Component, kind: &str) -> Value {
    let Component { name, version, purl, .. } = component;
    let mut entry = json!({ "type": kind, "bom-ref": purl, "name": name, "version": version, "purl": purl });
    if let Some(licence) = &component.licence {
        entry["licenses"] = json!([{ "expression": licence }]);
    }
    if let Some(checksum) = &component.checksum {
        entry["hashes"] = json!([{ "alg": "SHA-256", "content": checksum }]);
    }
    if let Some(repository) = &component.repository {
        entry["externalReferences"] = json!([{ "type": "vcs", "url": repository }]);
    }
    // Vulnerability scanners look up C libraries by their CPE name.
    if name == "OpenSSL" {
        entry["cpe"] = json!(format!("cpe:2.3:a:openssl:openssl:{version}:*:*:*:*:*:*:*"));
    }
    entry
}
