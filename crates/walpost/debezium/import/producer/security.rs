//! Translates the producer's SASL and TLS settings, including Java's JAAS configuration and key stores.

use std::collections::BTreeMap;

use super::properties::{Properties, property};
use crate::debezium::import::draft::{Draft, Heading};
use crate::debezium::import::text::{Reference, has_reference};
use crate::debezium::options::{self, PRODUCER};

/// Imports the security properties that need translation.
pub(super) fn import(properties: &mut Properties, draft: &mut Draft) {
    block_unsupported(properties, draft);
    mechanism(properties, draft);
    login(properties, draft);
    truststore(properties, draft);
    keystore(properties, draft);
    if let Some(algorithm) = properties.take("ssl.endpoint.identification.algorithm") {
        draft.comment(&properties.full_name("ssl.endpoint.identification.algorithm"));
        let algorithm = if algorithm.trim().is_empty() { "none" } else { algorithm.trim() };
        property("ssl.endpoint.identification.algorithm", algorithm, draft);
    }
}

fn note(name: &str) -> &'static str {
    options::find(PRODUCER, name).map_or("", |entry| entry.note)
}

/// Blocks the file unless the SASL mechanism is built in. librdkafka is built without Kerberos and OIDC.
fn block_unsupported(properties: &Properties, draft: &mut Draft) {
    let protocol = properties.get("security.protocol").unwrap_or_default();
    let default = protocol.to_ascii_uppercase().starts_with("SASL_").then_some("GSSAPI");
    let Some(mechanism) = properties.get("sasl.mechanism").or(default) else { return };
    let is_built_in = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"].contains(&mechanism);
    if !is_built_in && !has_reference(mechanism) {
        let why =
            "walpost supports only PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 and client certificates; configure one of them.";
        draft.block("sasl.mechanism", mechanism, why);
    }
}

/// Omits `AWS_MSK_IAM`, because librdkafka cannot sign requests with AWS credentials.
fn mechanism(properties: &mut Properties, draft: &mut Draft) {
    if properties.get("sasl.mechanism") != Some("AWS_MSK_IAM") {
        return;
    }
    let full = properties.full_name("sasl.mechanism");
    draft.check(&format!(
        "{full} = AWS_MSK_IAM is not supported: librdkafka cannot sign with AWS credentials. Use a SCRAM user \
         (sasl.mechanism = SCRAM-SHA-512, port 9096) or a client certificate (port 9094)."
    ));
    draft.omit(Heading::Cannot, &full, "AWS_MSK_IAM", note("sasl.mechanism"));
    properties.take("sasl.mechanism");
    if let Some(jaas) = properties.take("sasl.jaas.config") {
        draft.omit(
            Heading::Cannot,
            &properties.full_name("sasl.jaas.config"),
            &jaas,
            "it only applies to AWS_MSK_IAM.",
        );
    }
}

fn login(properties: &mut Properties, draft: &mut Draft) {
    let Some(jaas) = properties.take("sasl.jaas.config") else { return };
    let full = properties.full_name("sasl.jaas.config");
    let Some(Login { module, options }) = Login::parse(&jaas) else {
        draft.check(&format!(
            "{full}: the importer cannot read it; provide its user name and password in the variables below."
        ));
        property("sasl.username", "${foreign:sasl.username}", draft);
        property("sasl.password", "${foreign:sasl.password}", draft);
        return;
    };
    let name = module.rsplit('.').next().unwrap_or(&module);
    let targets: &[(&str, &str)] = match name {
        "PlainLoginModule" | "ScramLoginModule" => &[("username", "sasl.username"), ("password", "sasl.password")],
        _ => {
            draft.omit(Heading::Cannot, &full, &jaas, &format!("walpost does not support {module}."));
            return;
        }
    };
    draft.comment(&format!("{full}: {module}"));
    for (option, target) in targets {
        if let Some(value) = options.get(*option) {
            property(target, value, draft);
        }
    }
}

/// A JAAS login module and its options.
#[derive(Debug, PartialEq, Eq)]
struct Login {
    module: String,
    options: BTreeMap<String, String>,
}

impl Login {
    /// Parses `module flag name="value" …;`.
    fn parse(text: &str) -> Option<Self> {
        let text = text.trim().trim_end_matches(';');
        let (module, rest) = text.split_once(char::is_whitespace)?;
        let (_flag, mut rest) = rest.trim_start().split_once(char::is_whitespace).unwrap_or((rest, ""));
        let mut options = BTreeMap::new();
        while let Some((name, after)) = rest.split_once('=') {
            let after = after.trim_start();
            let (value, next) = match after.chars().next() {
                Some(quote @ ('"' | '\'')) => quoted(after.get(1..)?, quote)?,
                _ => {
                    let (value, next) = after.split_once(char::is_whitespace).unwrap_or((after, ""));
                    (value.to_owned(), next)
                }
            };
            options.insert(name.trim().to_owned(), value);
            rest = next;
        }
        Some(Self { module: module.to_owned(), options })
    }
}

/// Returns the unescaped text before the closing quote, and the text after it.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.char_indices();
    while let Some((at, ch)) = chars.next() {
        match ch {
            '\\' => value.push(chars.next()?.1),
            ch if ch == quote => return Some((value, text.get(at + ch.len_utf8()..)?)),
            ch => value.push(ch),
        }
    }
    None
}

/// The format of a key store or trust store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StoreFormat {
    Pem,
    Pkcs12,
    Jks,
}

impl StoreFormat {
    fn of(kind: Option<&str>, path: &str) -> Self {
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

fn stem(path: &str) -> &str {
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
    fn parses_jaas_login() {
        let text = r#"org.apache.kafka.common.security.scram.ScramLoginModule required username="al\"ice"  password='p=1; x' n=1;"#;
        let login = Login::parse(text).unwrap();
        assert_eq!(login.module, "org.apache.kafka.common.security.scram.ScramLoginModule");
        let options: Vec<_> = login.options.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(options, [("n", "1"), ("password", "p=1; x"), ("username", "al\"ice")]);
        assert_eq!(Login::parse("M required;").unwrap().options, BTreeMap::new());
        for bad in ["", "${file:/a:b}", "M required username=\"open"] {
            assert_eq!(Login::parse(bad), None, "{bad}");
        }
    }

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
