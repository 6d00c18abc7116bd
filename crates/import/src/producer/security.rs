//! Translates the producer's TLS settings, including Java's key stores.

use super::properties::{Properties, property};
use crate::draft::Draft;
use crate::text::Reference;

/// Imports the TLS properties that need translation.
pub(super) fn import(properties: &mut Properties, draft: &mut Draft) {
    truststore(properties, draft);
    keystore(properties, draft);
    if let Some(algorithm) = properties.take("ssl.endpoint.identification.algorithm") {
        draft.comment(&properties.full_name("ssl.endpoint.identification.algorithm"));
        let algorithm = if algorithm.trim().is_empty() { "none" } else { algorithm.trim() };
        property("ssl.endpoint.identification.algorithm", algorithm, draft);
    }
}

/// The format of a key store or trust store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreFormat {
    Pem,
    Pkcs12,
    Jks,
}

impl StoreFormat {
    pub(crate) fn of(kind: Option<&str>, path: &str) -> Self {
        let ends = |extensions: &[&str]| extensions.iter().any(|extension| path.to_lowercase().ends_with(extension));
        match kind.map(|kind| kind.trim().to_uppercase()).as_deref() {
            Some("PEM") => Self::Pem,
            Some("PKCS12") => Self::Pkcs12,
            Some(_) => Self::Jks,
            None if ends(&[".pem", ".crt", ".cer"]) => Self::Pem,
            None if ends(&[".p12", ".pfx"]) => Self::Pkcs12,
            None => Self::Jks,
        }
    }
}

/// Formats those of `names` that are set as ` (with …)`, for a comment.
fn related(properties: &Properties, names: &[&str]) -> String {
    let present: Vec<String> =
        names.iter().filter(|name| properties.get(name).is_some()).map(|name| properties.full_name(name)).collect();
    if present.is_empty() { String::new() } else { format!(" (with {})", present.join(", ")) }
}

/// Returns a path without its extension.
pub(crate) fn stem(path: &str) -> &str {
    match path.rsplit_once('.') {
        Some((stem, extension)) if !extension.contains('/') => stem,
        _ => path,
    }
}

fn truststore(properties: &mut Properties, draft: &mut Draft) {
    if properties.get("ssl.truststore.location").is_none() {
        return;
    }
    let with = related(properties, &["ssl.truststore.type", "ssl.truststore.password"]);
    let kind = properties.take("ssl.truststore.type");
    properties.take("ssl.truststore.password");
    let Some(path) = properties.take("ssl.truststore.location") else { return };
    let full = properties.full_name("ssl.truststore.location");
    if StoreFormat::of(kind.as_deref(), &path) == StoreFormat::Pem || Reference::of(&path).is_some() {
        draft.comment(&format!("{full}{with}"));
        property("ssl.ca.location", &path, draft);
        return;
    }
    let pem = format!("{}.pem", stem(&path));
    draft.check(&format!(
        "{full} = {path}{with}: walpost needs a PEM file, without a password. Run \
         keytool -list -keystore {path}, then for each alias run \
         keytool -exportcert -rfc -keystore {path} -alias ALIAS >> {pem}"
    ));
    property("ssl.ca.location", &pem, draft);
}

fn keystore(properties: &mut Properties, draft: &mut Draft) {
    if properties.get("ssl.keystore.location").is_none() {
        return;
    }
    let with = related(properties, &["ssl.keystore.type"]);
    let kind = properties.take("ssl.keystore.type");
    let Some(path) = properties.take("ssl.keystore.location") else { return };
    let full = properties.full_name("ssl.keystore.location");
    match StoreFormat::of(kind.as_deref(), &path) {
        StoreFormat::Pem => {
            draft.comment(&format!("{full}{with}"));
            property("ssl.certificate.location", &path, draft);
            property("ssl.key.location", &path, draft);
        }
        StoreFormat::Pkcs12 => {
            draft.comment(&format!("{full}{with}"));
            property("ssl.keystore.location", &path, draft);
        }
        StoreFormat::Jks => {
            let store = format!("{}.p12", stem(&path));
            draft.check(&format!(
                "{full} = {path}{with}: walpost needs PKCS#12 instead of JKS. Run \
                 keytool -importkeystore -srckeystore {path} -destkeystore {store} -deststoretype PKCS12"
            ));
            property("ssl.keystore.location", &store, draft);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_store_format_by_type_then_extension() {
        for (kind, path, expected) in [
            (None, "/a/ca.pem", StoreFormat::Pem),
            (None, "/a/store.P12", StoreFormat::Pkcs12),
            (None, "/a/store.jks", StoreFormat::Jks),
            (None, "/a/store", StoreFormat::Jks),
            (Some("pem"), "/a/store.jks", StoreFormat::Pem),
            (Some("PKCS12"), "/a/store", StoreFormat::Pkcs12),
            (Some("JKS"), "/a/store.p12", StoreFormat::Jks),
        ] {
            assert_eq!(StoreFormat::of(kind, path), expected, "{kind:?} {path}");
        }
        assert_eq!((stem("/a/store.jks"), stem("/a.b/store")), ("/a/store", "/a.b/store"));
    }
}
