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
        if name.dnsname().is_some_and(|pattern| matches_pattern(pattern, host))
            || (host_address.is_some() && address(name) == host_address)
        {
            return true;
        }
        let has_host_type = if host_address.is_some() { name.ipaddress().is_some() } else { name.dnsname().is_some() };
        uses_common_name &= !has_host_type;
    }
    uses_common_name && common_name(certificate).is_some_and(|pattern| matches_pattern(&pattern, host))
}

/// Returns the DNS names and IP addresses among the subject alternative names.
pub(super) fn alternative(certificate: &X509Ref) -> Vec<String> {
    let text = |name: &GeneralNameRef| name.dnsname().map(str::to_owned).or_else(|| Some(address(name)?.to_string()));
    certificate.subject_alt_names().iter().flatten().filter_map(text).collect()
}

/// Returns the names to show in an error.
pub(super) fn all(certificate: &X509Ref) -> Vec<String> {
    let names = alternative(certificate);
    if names.is_empty() { common_name(certificate).into_iter().collect() } else { names }
}

fn common_name(certificate: &X509Ref) -> Option<String> {
    let entry = certificate.subject_name().entries_by_nid(Nid::COMMONNAME).next()?;
    // The raw bytes, because a conversion to a C string would cut the name at an embedded NUL.
    String::from_utf8(entry.data().as_slice().to_vec()).ok()
}

fn address(name: &GeneralNameRef) -> Option<IpAddr> {
    let bytes = name.ipaddress()?;
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// A leading `*` matches exactly one label of a host name.
fn matches_pattern(pattern: &str, host: &str) -> bool {
    let (pattern, host) = (pattern.trim_end_matches('.'), host.trim_end_matches('.'));
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((label, rest))) => {
            !label.is_empty() && host.parse::<IpAddr>().is_err() && rest.eq_ignore_ascii_case(domain)
        }
        _ => pattern.eq_ignore_ascii_case(host),
    }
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
