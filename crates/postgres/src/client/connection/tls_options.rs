//! libpq's TLS parameters, and its default files in `~/.postgresql`.

use std::path::{Path, PathBuf};

use openssl::ssl::SslVersion;

use super::parameters::{Parameter, Values};
use super::{ChannelBinding, Secret, SettingsError, TlsMode, TlsSettings};

const DEFAULT_CERTIFICATE: &str = "postgresql.crt";
const DEFAULT_KEY: &str = "postgresql.key";

/// The entry of [`Values`] which says that the URL's driver verifies the server with the system's CAs. It is not one of
/// libpq's keywords, so only the translation of a driver's URL can set it.
pub(super) const DRIVER_VERIFIES: &str = "driver_verifies";

/// The TLS parameters that the public [`TlsSettings`] has no field for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TlsOptions {
    /// `sslmode=allow`, which is [`TlsMode::Prefer`] with the two attempts in the other order.
    pub(crate) tries_plain_first: bool,
    /// `sslrootcert=system`.
    uses_system_roots: bool,
    /// `sslcertmode=disable`.
    omits_client_certificate: bool,
    /// `sslsni=0`.
    pub(crate) omits_server_name: bool,
    pub(crate) key_password: Option<Secret>,
    crl: Option<PathBuf>,
    pub(crate) crl_directory: Option<PathBuf>,
    pub(crate) min_version: Option<SslVersion>,
    pub(crate) max_version: Option<SslVersion>,
    /// `~/.postgresql`.
    directory: Option<PathBuf>,
}

/// The source of the trusted root certificates.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Roots {
    File(PathBuf),
    System,
    Unset,
}

/// The files that one connection uses.
#[derive(Debug)]
pub(crate) struct Files {
    /// The mode of a handshake: a root certificate turns `prefer` and `require` into `verify-ca`.
    pub(crate) mode: TlsMode,
    pub(crate) roots: Roots,
    pub(crate) client: Option<(PathBuf, PathBuf)>,
    pub(crate) crl: Option<PathBuf>,
}

impl Files {
    /// Completes the configured files with the default files that exist now.
    pub(crate) fn find(settings: &TlsSettings, options: &TlsOptions) -> Self {
        let roots = match settings.root_certificate.clone() {
            Some(path) => Roots::File(path),
            None if options.uses_system_roots => Roots::System,
            None => options.default_file("root.crt").map_or(Roots::Unset, Roots::File),
        };
        let default_client = || options.default_file(DEFAULT_CERTIFICATE).zip(options.default_file(DEFAULT_KEY));
        let default_crl = || options.default_file("root.crl").filter(|_| options.crl_directory.is_none());
        Self {
            mode: match settings.mode {
                TlsMode::Prefer | TlsMode::Require if roots != Roots::Unset => TlsMode::VerifyCa,
                // Mozilla's list then applies, and anyone can get a certificate from a public CA.
                TlsMode::VerifyCa if roots == Roots::Unset => TlsMode::VerifyFull,
                mode => mode,
            },
            client: settings.client.clone().or_else(default_client).filter(|_| !options.omits_client_certificate),
            crl: options.crl.clone().or_else(|| default_crl().filter(|_| matches!(roots, Roots::File(_)))),
            roots,
        }
    }
}

impl TlsOptions {
    fn default_file(&self, name: &str) -> Option<PathBuf> {
        Some(self.directory.as_ref()?.join(name)).filter(|path| path.exists())
    }
}

pub(super) fn read(values: &Values, home: Option<&Path>) -> Result<(TlsSettings, TlsOptions), SettingsError> {
    let text = |keyword| values.get(keyword).map(|parameter| parameter.value.as_str()).filter(|text| !text.is_empty());
    let path = |keyword| text(keyword).map(PathBuf::from);
    let names_roots = text("sslrootcert").is_some();
    let driver_verifies = values.contains_key(DRIVER_VERIFIES) && text("sslmode") != Some("disable");
    let implies_system_roots = driver_verifies && !names_roots;
    let options = TlsOptions {
        tries_plain_first: text("sslmode") == Some("allow"),
        uses_system_roots: implies_system_roots || text("sslrootcert") == Some("system"),
        omits_client_certificate: text("sslcertmode") == Some("disable"),
        omits_server_name: text("sslsni").is_some_and(|switch| !switch.starts_with('1')),
        key_password: text("sslpassword").map(|password| Secret(password.to_owned())),
        crl: path("sslcrl"),
        crl_directory: path("sslcrldir"),
        min_version: version(values, "ssl_min_protocol_version")?,
        max_version: version(values, "ssl_max_protocol_version")?,
        directory: home.map(|home| home.join(".postgresql")),
    };
    let mode = match values.get("sslmode").map(|parameter| (parameter.value.as_str(), parameter)) {
        None if options.uses_system_roots => TlsMode::VerifyFull,
        None if text("requiressl") == Some("1") || text("sslnegotiation") == Some("direct") => TlsMode::Require,
        None | Some(("allow" | "prefer", _)) => TlsMode::Prefer,
        Some(("disable", _)) => TlsMode::Disable,
        Some(("require", _)) => TlsMode::Require,
        Some(("verify-ca", _)) => TlsMode::VerifyCa,
        Some(("verify-full", _)) => TlsMode::VerifyFull,
        Some((_, parameter)) => {
            return Err(parameter.invalid("disable, allow, prefer, require, verify-ca or verify-full"));
        }
    };
    // These two say that TLS is mandatory. In the connection string, they also replace a weaker `sslmode`.
    let is_given = |keyword, value| {
        values.get(keyword).is_some_and(|parameter: &Parameter| parameter.value == value && !parameter.is_variable())
    };
    let is_mandatory = is_given("requiressl", "1") || is_given("sslnegotiation", "direct");
    let mode = if is_mandatory && matches!(mode, TlsMode::Disable | TlsMode::Prefer) { TlsMode::Require } else { mode };
    let mode = match mode {
        _ if implies_system_roots => TlsMode::VerifyFull,
        // Under libpq's `prefer`, an impostor would only have to decline TLS to get the password.
        TlsMode::Prefer if names_roots => TlsMode::VerifyCa,
        mode => mode,
    };
    if options.uses_system_roots && mode != TlsMode::VerifyFull {
        return Err(SettingsError::Unsupported {
            name: "sslrootcert=system with a weaker sslmode",
            reason: "anyone can get a certificate from a public CA; use sslmode=verify-full",
        });
    }
    let client = match (path("sslcert"), path("sslkey")) {
        (None, None) => None,
        (certificate, key) => {
            let certificate = certificate.or_else(|| options.default_file(DEFAULT_CERTIFICATE));
            let pair = certificate.zip(key.or_else(|| options.default_file(DEFAULT_KEY)));
            Some(pair.ok_or(SettingsError::HalfClientCertificate)?)
        }
    };
    let channel_binding = match values.get("channel_binding").map(|parameter| (parameter.value.as_str(), parameter)) {
        None | Some(("prefer", _)) => ChannelBinding::Prefer,
        Some(("disable", _)) => ChannelBinding::Disable,
        Some(("require", _)) => ChannelBinding::Require,
        Some((_, parameter)) => return Err(parameter.invalid("disable, prefer or require")),
    };
    let root_certificate = path("sslrootcert").filter(|_| !options.uses_system_roots);
    Ok((TlsSettings { mode, root_certificate, client, channel_binding }, options))
}

fn version(values: &Values, keyword: &str) -> Result<Option<SslVersion>, SettingsError> {
    let Some(parameter) = values.get(keyword) else { return Ok(None) };
    Ok(match parameter.value.to_ascii_lowercase().as_str() {
        "" => None,
        "tlsv1" => Some(SslVersion::TLS1),
        "tlsv1.1" => Some(SslVersion::TLS1_1),
        "tlsv1.2" => Some(SslVersion::TLS1_2),
        "tlsv1.3" => Some(SslVersion::TLS1_3),
        _ => return Err(parameter.invalid("TLSv1, TLSv1.1, TLSv1.2 or TLSv1.3")),
    })
}
