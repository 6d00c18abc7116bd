//! TLS and SASL properties: the default CA location, the files to watch, and the mechanisms that this build supports.

use std::collections::BTreeMap;

use super::token_source::{self, Source};
use super::validation::is_true;
use super::{SettingError, Settings};

const CA_LOCATION: &str = "ssl.ca.location";
const MECHANISM: &str = "sasl.mechanism";

/// The value of `ssl.ca.location` that makes librdkafka search the usual paths of the system's CA bundle.
const PROBE: &str = "probe";

/// Adds `ssl.ca.location = probe` to a TLS configuration that names no CA.
///
/// A statically linked OpenSSL looks under its own build prefix, which has no certificates. A successful probe
/// replaces OpenSSL's default paths, so it is skipped if `SSL_CERT_FILE` or `SSL_CERT_DIR` chooses them.
pub(super) fn add_default_ca(properties: &mut BTreeMap<String, String>, has_variable: impl Fn(&str) -> bool) {
    let protocol = properties.get("security.protocol");
    let uses_tls = protocol.is_some_and(|protocol| protocol.to_ascii_lowercase().ends_with("ssl"));
    let names_ca = [CA_LOCATION, "ssl.ca.pem"].into_iter().any(|name| properties.contains_key(name))
        || ["SSL_CERT_FILE", "SSL_CERT_DIR"].into_iter().any(has_variable);
    if uses_tls && !names_ca {
        properties.insert(CA_LOCATION.to_owned(), PROBE.to_owned());
    }
}

impl Settings {
    /// Returns the paths that are read when a client is created.
    pub(crate) fn files(&self) -> impl Iterator<Item = &str> {
        let is_file = |name: &str| name.starts_with("ssl.") && name.ends_with(".location");
        let tls_files = self.properties().filter(move |(name, value)| is_file(name) && *value != PROBE);
        // The token thread reads its own files again for each token.
        let secrets = self.secret_files.iter().filter(|(name, _)| !token_source::PROPERTIES.contains(&name.as_str()));
        tls_files.map(|(_, path)| path).chain(secrets.map(|(_, path)| path.as_str()))
    }

    /// Returns the SASL mechanism, or `None` if the protocol has no SASL.
    pub(crate) fn sasl_mechanism(&self) -> Option<&str> {
        self.get("security.protocol").to_ascii_lowercase().starts_with("sasl").then(|| self.get(MECHANISM))
    }

    /// Checks that this build can log in with the SASL mechanism. librdkafka checks only when it creates a client.
    ///
    /// # Errors
    /// The mechanism is missing, unknown or not compiled in, or its token source is incomplete.
    pub fn check_sasl_mechanism(&self) -> Result<(), SettingError> {
        let optional = [
            (cfg!(feature = "msk-iam"), ", AWS_MSK_IAM"),
            (walpost_google::IS_BUILT_IN, ", GOOGLE_IAM"),
            (cfg!(feature = "kerberos"), ", GSSAPI"),
        ];
        let optional: String =
            optional.into_iter().filter_map(|(is_built_in, name)| is_built_in.then_some(name)).collect();
        let remedy = format!(
            "set it to one of PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER{optional}, or use a client certificate \
             with security.protocol = ssl"
        );
        let has_native_source =
            is_true(self.get("enable.sasl.oauthbearer.unsecure.jwt")) || !self.get("plugin.library.paths").is_empty();
        let source = Source::of(self);
        let reason = match self.sasl_mechanism() {
            Some("OAUTHBEARER") if matches!(source, Ok(None)) && !has_native_source => {
                token_source::missing_source_message()
            }
            None | Some("PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512" | "OAUTHBEARER") => return source.map(drop),
            Some(token_source::MSK_MECHANISM | token_source::GOOGLE_MECHANISM) => return source.map(drop),
            Some("GSSAPI" | "") if cfg!(feature = "kerberos") => return source.map(drop),
            Some("GSSAPI") => "this build has no GSSAPI (Kerberos); build walpost with --features kerberos".to_owned(),
            Some("") => {
                format!("the mechanism is not set, and this build lacks the default, GSSAPI (Kerberos); {remedy}")
            }
            Some(other) => format!("{other:?} is not a supported mechanism (names are case-sensitive); {remedy}"),
        };
        Err(SettingError { name: MECHANISM.to_owned(), reason: reason.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::settings;
    use super::*;

    #[test]
    fn probes_system_ca_only_if_none_is_configured() {
        for (protocol, property, variable, expected) in [
            ("ssl", None, "", Some("probe")),
            ("SASL_SSL", None, "", Some("probe")),
            ("sasl_plaintext", None, "", None),
            ("ssl", Some((CA_LOCATION, "/ca.pem")), "", Some("/ca.pem")),
            ("ssl", Some(("ssl.ca.pem", "text")), "", None),
            ("ssl", None, "SSL_CERT_FILE", None),
            ("ssl", None, "SSL_CERT_DIR", None),
        ] {
            let given = [("security.protocol", protocol)].into_iter().chain(property);
            let mut properties = given.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            add_default_ca(&mut properties, |name| name == variable);
            assert_eq!(properties.get(CA_LOCATION).map(String::as_str), expected, "{properties:?} {variable}");
        }
    }

    #[test]
    fn watches_every_tls_path_except_probe() {
        let settings = settings(&[
            ("security.protocol", "ssl"),
            (CA_LOCATION, "probe"),
            ("ssl.certificate.location", "/certificate"),
            ("ssl.crl.location", "/crl"),
            ("ssl.key.location", "/key"),
            ("ssl.key.password", "hunter2"),
            ("ssl.keystore.location", "/keystore"),
        ]);
        assert_eq!(settings.files().collect::<Vec<_>>(), ["/certificate", "/crl", "/key", "/keystore"]);
    }

    #[test]
    fn accepts_only_supported_sasl_mechanisms() {
        let unsecured = ("enable.sasl.oauthbearer.unsecure.jwt", "true");
        for (given, is_accepted) in [
            (&[(MECHANISM, "PLAIN")] as &[_], true),
            (&[("sasl.mechanisms", "SCRAM-SHA-256")], true),
            (&[(MECHANISM, "SCRAM-SHA-512"), ("sasl.kerberos.service.name", "kafka")], true),
            (&[(MECHANISM, "OAUTHBEARER"), unsecured], true),
            (&[(MECHANISM, "OAUTHBEARER")], false),
            (&[(MECHANISM, "GSSAPI")], cfg!(feature = "kerberos")),
            (&[(MECHANISM, "AWS_MSK_IAM"), ("sasl.aws.region", "eu-west-1")], cfg!(feature = "msk-iam")),
            (&[(MECHANISM, "plain")], false),
            (&[("sasl.username", "app")], cfg!(feature = "kerberos")),
        ] {
            let checked = settings(&[given, &[("security.protocol", "SASL_SSL")]].concat()).check_sasl_mechanism();
            assert_eq!(checked.is_ok(), is_accepted, "{given:?}: {checked:?}");
        }
        assert_eq!(settings(&[("security.protocol", "ssl")]).check_sasl_mechanism(), Ok(()));
    }
}
