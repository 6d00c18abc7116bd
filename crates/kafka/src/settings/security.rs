//! TLS and SASL properties: the default CA location, the files to watch, and the mechanisms that this build supports.

use std::collections::BTreeMap;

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
        tls_files.map(|(_, path)| path).chain(self.secret_files.values().map(String::as_str))
    }

    /// Checks that this build can log in with the SASL mechanism. librdkafka checks only when it creates a client.
    ///
    /// # Errors
    /// The mechanism is missing or unknown, or needs Kerberos or OIDC, which are not compiled in.
    pub fn check_sasl_mechanism(&self) -> Result<(), SettingError> {
        if !self.get("security.protocol").to_ascii_lowercase().starts_with("sasl") {
            return Ok(());
        }
        let has_token_source =
            is_true(self.get("enable.sasl.oauthbearer.unsecure.jwt")) || !self.get("plugin.library.paths").is_empty();
        let cause = match self.get(MECHANISM) {
            "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512" => return Ok(()),
            "OAUTHBEARER" if has_token_source => return Ok(()),
            "OAUTHBEARER" => "OAUTHBEARER needs OIDC to get a token, and walpost is built without OIDC".to_owned(),
            "GSSAPI" => "GSSAPI needs Kerberos, and walpost is built without Kerberos".to_owned(),
            "" => "the mechanism is not set, and walpost is built without the default, GSSAPI (Kerberos)".to_owned(),
            other => format!("{other:?} is not a supported mechanism (names are case-sensitive)"),
        };
        Err(SettingError {
            name: MECHANISM.to_owned(),
            reason: format!(
                "{cause}; set it to PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512, or use a client certificate with \
                 security.protocol = ssl"
            ),
        })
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
            (&[(MECHANISM, "GSSAPI")], false),
            (&[(MECHANISM, "AWS_MSK_IAM")], false),
            (&[(MECHANISM, "plain")], false),
            (&[("sasl.username", "app")], false),
        ] {
            let checked = settings(&[given, &[("security.protocol", "SASL_SSL")]].concat()).check_sasl_mechanism();
            assert_eq!(checked.is_ok(), is_accepted, "{given:?}: {checked:?}");
        }
        assert_eq!(settings(&[("security.protocol", "ssl")]).check_sasl_mechanism(), Ok(()));
    }
}
