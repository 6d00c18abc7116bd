//! Matches a host against a certificate by libpq's rules ("Client Verification of Server Certificates" in the manual).
//!
//! OpenSSL's own check differs: it never compares an IP address with the common name or with a DNS name.

use std::net::IpAddr;

use openssl::nid::Nid;
use openssl::x509::{GeneralNameRef, X509Ref};

/// Returns whether the certificate is valid for `host`. The common name counts only if no alternative name has the
/// host's type.
pub(super) fn matches(certificate: &X509Ref, host: &str) -> bool {
    let host_address = host.parse::<IpAddr>().ok();
    let mut uses_common_name = true;
    for name in certificate.subject_alt_names().iter().flatten() {
        if let Some(pattern) = name.dnsname()
            && matches_pattern(pattern, host)
        {
            return true;
        }
        if host_address.is_some() && address(name) == host_address {
            return true;
        }
        let has_host_type = match host_address {
            Some(_) => name.ipaddress().is_some(),
            None => name.dnsname().is_some(),
        };
        uses_common_name &= !has_host_type;
    }
    match common_name(certificate) {
        Some(pattern) if uses_common_name => matches_pattern(&pattern, host),
        _ => false,
    }
}

/// Returns the DNS names and IP addresses among the subject alternative names.
pub(super) fn alternative(certificate: &X509Ref) -> Vec<String> {
    let mut names = Vec::new();
    for name in certificate.subject_alt_names().iter().flatten() {
        if let Some(dns_name) = name.dnsname() {
            names.push(dns_name.to_owned());
        } else if let Some(address) = address(name) {
            names.push(address.to_string());
        }
    }
    names
}

/// Returns the names to show in an error.
pub(super) fn all(certificate: &X509Ref) -> Vec<String> {
    let mut names = alternative(certificate);
    if names.is_empty() {
        names.extend(common_name(certificate));
    }
    names
}

fn common_name(certificate: &X509Ref) -> Option<String> {
    let entry = certificate.subject_name().entries_by_nid(Nid::COMMONNAME).next()?;
    // The raw bytes, because a conversion to a C string would cut the name at an embedded NUL.
    String::from_utf8(entry.data().as_slice().to_vec()).ok()
}

fn address(name: &GeneralNameRef) -> Option<IpAddr> {
    let bytes = name.ipaddress()?;
    if let Ok(ipv4) = <[u8; 4]>::try_from(bytes) {
        return Some(ipv4.into());
    }
    let ipv6 = <[u8; 16]>::try_from(bytes).ok()?;
    Some(ipv6.into())
}

/// A leading `*` matches exactly one label of a host name.
fn matches_pattern(pattern: &str, host: &str) -> bool {
    let pattern = pattern.trim_end_matches('.');
    let host = host.trim_end_matches('.');
    if let Some(domain) = pattern.strip_prefix("*.")
        && let Some((label, rest)) = host.split_once('.')
    {
        let is_address = host.parse::<IpAddr>().is_ok();
        return !is_address && !label.is_empty() && rest.eq_ignore_ascii_case(domain);
    }
    pattern.eq_ignore_ascii_case(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_matches_one_label() {
        for (pattern, host, expected) in [
            ("db.example", "DB.example.", true),
            ("*.example", "db.example", true),
            ("*.example", "a.db.example", false),
            ("*.example", "example", false),
            ("*.example", ".example", false),
            ("d*.example", "db.example", false),
            ("*.0.0.1", "127.0.0.1", false),
            ("db.example\0.other", "db.example", false),
        ] {
            assert_eq!(matches_pattern(pattern, host), expected, "{pattern} {host}");
        }
    }
}
