//! Converts walpost's settings into the library's configuration.
//!
//! That configuration's `Debug` output includes the password, so it is never logged and never leaves this crate.

use std::borrow::Cow;
use std::net::IpAddr;
use std::time::Duration;

use pgwire_replication::{Lsn as WireLsn, ReplicationConfig, SslMode, TlsConfig};

use walpost_core::codes;

use crate::client::connection::tls_options::{Files, Roots};
use crate::client::connection::{ChannelBinding, ConnectionSettings, Endpoint, Host, TlsMode};
use crate::client::error::{Error, Phase};
use crate::client::replication::server_options;
use crate::client::warnings;
use crate::wal::stream::StreamSettings;

/// The minimum time between status updates. The session's confirmations are a second apart anyway, so this only delays
/// the last one when a stream ends.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of events that the library buffers.
pub(super) const BUFFERED_EVENTS: usize = 64;

/// Returns whether this build of the library can connect to the endpoint, and warns if it cannot.
pub(in super::super) fn can_connect(settings: &ConnectionSettings, endpoint: &Endpoint) -> bool {
    if cfg!(feature = "library-tls") || tls(settings, endpoint).mode == SslMode::Disable {
        return true;
    }
    warnings::weak_engine(
        codes::LIBRARY_ENGINE_WITHOUT_TLS,
        "the relay uses the native engine, because source.engine = \"library\" has no TLS in this build",
        "use the release archive, or build with --features library-tls",
    );
    false
}

pub(super) fn config(
    settings: &ConnectionSettings,
    endpoint: &Endpoint,
    stream: &StreamSettings,
) -> Result<ReplicationConfig, Error> {
    if settings.tls().channel_binding == ChannelBinding::Require {
        return Err(Error::NoChannelBinding);
    }
    let host = match &endpoint.host {
        Host::Name(name) => name.as_str(),
        Host::SocketFolder(directory) => directory.to_str().ok_or_else(|| Error::Protocol {
            phase: Phase::Connecting,
            reason: "the path of the socket directory is not UTF-8".to_owned(),
        })?,
    };
    let address = endpoint.address.map(|address| address.to_string());
    let host = address.as_deref().unwrap_or(host);
    warn_about_unchecked_settings(settings);
    let password = prepared(settings.password().unwrap_or_default());
    let (slot, publications) = (stream.slot.as_str(), stream.quoted_publications().collect::<Vec<_>>());
    Ok(ReplicationConfig::new(host, settings.user(), password.as_ref(), settings.database(), slot, publications)
        .with_port(endpoint.port)
        .with_tls(tls(settings, endpoint))
        .with_options(server_options(settings, &stream.server_options()))
        .with_application_name(settings.application_name())
        .with_start_lsn(WireLsn(stream.start.get()))
        .with_ack_lsn(WireLsn(stream.acknowledged.get()))
        .with_status_interval(STATUS_INTERVAL)
        .with_wakeup_interval(Duration::from_secs(3600))
        .with_buffer_size(BUFFERED_EVENTS))
}

fn warn_about_unchecked_settings(settings: &ConnectionSettings) {
    let options = &settings.tls_options;
    let files = Files::find(settings.tls(), options);
    let limits_versions = options.min_version.is_some() || options.max_version.is_some();
    if settings.require_auth.is_set() || files.crl.is_some() || options.crl_directory.is_some() || limits_versions {
        warnings::weak_engine(
            codes::LIBRARY_ENGINE_WEAKER,
            "source.engine = \"library\" does not apply require_auth, revocation lists or TLS version limits to the \
             replication connection",
            "use source.engine = \"native\"",
        );
    }
}

/// Applies SASLprep (RFC 4013), which SCRAM needs and the library omits. As in libpq, a password that SASLprep rejects
/// is used unchanged.
fn prepared(password: &str) -> Cow<'_, str> {
    stringprep::saslprep(password).unwrap_or(Cow::Borrowed(password))
}

fn tls(settings: &ConnectionSettings, endpoint: &Endpoint) -> TlsConfig {
    let Host::Name(host) = &endpoint.host else { return TlsConfig::disabled() };
    let files = Files::find(settings.tls(), &settings.tls_options);
    let mode = match files.mode {
        _ if endpoint.skips_tls => SslMode::Disable,
        TlsMode::Disable => SslMode::Disable,
        TlsMode::Prefer => SslMode::Prefer,
        TlsMode::Require => SslMode::Require,
        TlsMode::VerifyCa => SslMode::VerifyCa,
        TlsMode::VerifyFull => SslMode::VerifyFull,
    };
    let (certificate, key) = files.client.unzip();
    TlsConfig {
        mode,
        ca_pem_path: match files.roots {
            Roots::File(path) => Some(path),
            Roots::System => openssl_probe::probe().cert_file,
            Roots::Unset => None,
        },
        // The library rejects verify-full for an IP address unless it gets an explicit name to verify, so pass the
        // host.
        sni_hostname: endpoint
            .certificate_name
            .clone()
            .or_else(|| (endpoint.address.is_some() || host.parse::<IpAddr>().is_ok()).then(|| host.clone())),
        client_cert_pem_path: certificate,
        client_key_pem_path: key,
    }
}

#[cfg(test)]
mod tests {
    use walpost_core::protocol::lsn::Lsn;

    use super::*;
    use crate::SlotName;
    use crate::client::connection::TlsSettings;

    #[test]
    fn publication_names_reach_the_server_quoted() {
        let slot = SlotName::new("s").unwrap();
        let publications = vec!["walpost".to_owned(), "MyPub,x".to_owned(), "a\"b'c".to_owned()];
        let settings = StreamSettings::new(slot, publications, Lsn::new(9), Lsn::new(7));
        let connection = ConnectionSettings::new(Endpoint::new("h", 1), "u", "d");
        let config = config(&connection, &connection.endpoints()[0], &settings).unwrap();
        assert_eq!(config.publication.names(), ["\"walpost\"", "\"MyPub,x\"", "\"a\"\"b'c\""]);
        assert_eq!((config.start_lsn, config.ack_lsn), (WireLsn(9), Some(WireLsn(7))));
        assert_eq!(config.buffer_events, BUFFERED_EVENTS);
        assert_eq!(config.idle_wakeup_interval, Duration::from_secs(3600));
    }

    #[test]
    fn applies_saslprep_to_password() {
        for (typed, hashed) in
            [("p", "p"), ("\u{aa}\u{a0}\u{ad}\u{2168}", "a IX"), ("\u{7}raw\u{aa}", "\u{7}raw\u{aa}")]
        {
            assert_eq!(prepared(typed), hashed);
        }
    }

    #[test]
    fn verifies_ip_address_and_skips_tls_on_unix_socket() {
        let verified = TlsSettings { mode: TlsMode::VerifyFull, ..TlsSettings::default() };
        let settings = ConnectionSettings::new(Endpoint::new("h", 1), "u", "d").with_tls(verified);
        let tls_of = |endpoint| tls(&settings, &endpoint);
        assert_eq!(tls_of(Endpoint::new("10.0.0.1", 1)).sni_hostname.as_deref(), Some("10.0.0.1"));
        assert_eq!(tls_of(Endpoint::new("db.example", 1)).sni_hostname, None);
        assert_eq!(tls_of(Endpoint::new("db.example", 1)).mode, SslMode::VerifyFull);
        assert_eq!(tls_of(Endpoint::new("/run/pg", 1)).mode, SslMode::Disable);
    }
}
