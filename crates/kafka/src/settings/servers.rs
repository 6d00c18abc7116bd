//! Accepts listener syntax in `bootstrap.servers`, such as `PLAINTEXT://host:9092`.

use std::collections::BTreeMap;

use super::error::SettingError;

const PROTOCOLS: [&str; 4] = ["plaintext", "ssl", "sasl_plaintext", "sasl_ssl"];

/// Splits one broker into its security protocol, if it names one, and its address.
fn split(broker: &str) -> (Option<&'static str>, &str) {
    let broker = broker.trim();
    let parts = broker.split_once("://").and_then(|(scheme, address)| {
        Some((PROTOCOLS.into_iter().find(|protocol| protocol.eq_ignore_ascii_case(scheme))?, address))
    });
    parts.map_or((None, broker), |(protocol, address)| (Some(protocol), address.trim_end_matches('/')))
}

/// Whether a broker in the list is a URL rather than a host and port with an optional security protocol.
pub(super) fn has_url(servers: &str) -> bool {
    servers.split(',').map(split).any(|(protocol, address)| {
        address.contains("://") || (protocol.is_some() && (address.is_empty() || address.contains(['@', '/'])))
    })
}

/// Removes the protocol prefixes from `bootstrap.servers`. A prefix that contradicts `security.protocol` is an error,
/// because librdkafka would skip that broker.
pub(super) fn strip_protocols(properties: &mut BTreeMap<String, String>) -> Option<SettingError> {
    let configured = properties.get("security.protocol").map_or("plaintext", String::as_str).to_ascii_lowercase();
    let servers = properties.get_mut("bootstrap.servers").filter(|servers| servers.contains("://"))?;
    let (protocols, addresses): (Vec<_>, Vec<_>) = servers.split(',').map(split).unzip();
    *servers = addresses.join(",");
    let other = protocols.into_iter().flatten().find(|protocol| *protocol != configured)?;
    let prefix = other.to_ascii_uppercase();
    let reason = format!(
        "the prefix {prefix}:// contradicts security.protocol, which is {configured}; \
         set \"security.protocol\" = \"{other}\", or remove the prefix"
    );
    Some(SettingError { name: "bootstrap.servers".to_owned(), reason: reason.into() })
}

#[cfg(test)]
mod tests {
    use crate::{Limits, Settings};

    #[test]
    fn accepts_prefix_that_matches_security_protocol() {
        for (servers, protocol, expected) in [
            ("PLAINTEXT://a:9092, plaintext://b:9092/,c:9092", "plaintext", Some("a:9092,b:9092,c:9092")),
            ("SSL://a:9093", "SSL", Some("a:9093")),
            ("SSL://a:9093", "plaintext", None),
            ("PLAINTEXT://a:9092", "ssl", None),
            ("PLAINTEXT://", "plaintext", None),
        ] {
            let given = [("bootstrap.servers", servers), ("security.protocol", protocol)];
            let settings = Settings::from_properties(given, Limits { records: 1000, bytes: 1 << 24 });
            assert_eq!(settings.as_ref().ok().map(Settings::servers), expected, "{servers}");
        }
    }
}
