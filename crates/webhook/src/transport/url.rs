//! The endpoint's URL, into whose path or query a record can put its topic and key.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use walpost_core::record::Record;
use walpost_http::Uri;

const TOPIC: &str = "{topic}";
const KEY: &str = "{key}";

/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(super) struct Url {
    /// The scheme, host and port.
    pub(super) server: Uri,
    /// `user:password`
    pub(super) credentials: Option<Vec<u8>>,
    /// The path and query. No message shows them, because many endpoints have their secret there.
    template: String,
}

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let (scheme, rest) = text.trim().split_once("://").unwrap_or_default();
        let scheme = scheme.to_ascii_lowercase();
        if scheme != "http" && scheme != "https" {
            return Err("the URL must start with https:// or http://");
        }
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if authority.contains(['{', '}']) {
            return Err("a row must not choose the host; use {topic} and {key} only in the path or the query");
        }
        if rest.contains('#') {
            return Err("the part after # would not be sent; remove it, or write # as %23");
        }
        let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
        let server = format!("{scheme}://{host}").parse().ok().filter(has_host_and_port);
        let server = server.ok_or("the host or the port is invalid; correct it, and percent-encode any password")?;
        let template = format!("/{}", path.strip_prefix('/').unwrap_or(path));
        let sample = template.replace(TOPIC, "x").replace(KEY, "x");
        if sample.contains(['{', '}']) {
            return Err("the URL has an unknown placeholder; use {topic} or {key}");
        }
        if !sample.is_ascii() || sample.parse::<Uri>().is_err() || has_dot_segment(&sample) {
            return Err(
                "the path is invalid; percent-encode spaces and special characters, and remove any /./ or /../",
            );
        }
        let with_colon = |user: &str| if user.contains(':') { user.to_owned() } else { format!("{user}:") };
        let credentials = user.map(|user| percent_decode_str(&with_colon(user)).collect());
        Ok(Self { server, credentials, template })
    }

    pub(super) fn origin(&self) -> String {
        self.server.to_string().trim_end_matches('/').to_owned()
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.server.scheme_str() == Some("https")
    }

    pub(super) fn is_local(&self) -> bool {
        self.server.host().is_some_and(walpost_sink::is_loopback)
    }

    /// Returns the path and query for a record.
    pub(super) fn target(&self, record: &Record) -> Result<Uri, &'static str> {
        let mut target = self.template.clone();
        for (placeholder, value) in [(TOPIC, Some(record.topic.as_bytes())), (KEY, record.key.as_deref())] {
            if target.contains(placeholder) {
                let value = value.filter(|value| !value.is_empty()).ok_or("the URL needs a key, but it is empty")?;
                target = target.replace(placeholder, &percent_encode(value, ESCAPED).to_string());
            }
        }
        if has_dot_segment(&target) {
            return Err("the key has \".\" or \"..\" as a path segment, which would select another path");
        }
        Uri::try_from(target).map_err(|_| "the key is too long for a URL")
    }
}

/// The parser ignores a port that is no valid number, so requests would go to the default port.
fn has_host_and_port(server: &Uri) -> bool {
    let is_only_host = server.authority().is_some_and(|authority| authority.as_str() == authority.host());
    server.host().is_some_and(|host| !host.is_empty()) && (is_only_host || server.port_u16() > Some(0))
}

/// Some proxies decode an escaped slash before they resolve dot segments.
fn has_dot_segment(target: &str) -> bool {
    let path = percent_decode_str(target.split('?').next().unwrap_or_default()).decode_utf8_lossy();
    path.split(['/', '\\', ';']).any(|segment| matches!(segment, "." | ".."))
}
