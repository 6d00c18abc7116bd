//! The endpoint's URL, into whose path or query a record can put its topic, key, type and partition.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use walpost_core::record::Record;
use walpost_core::util::options::OptionError;
use walpost_http::Uri;
use walpost_sink::{Placeholder, SendError, Template, Values};

/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(super) struct Url {
    /// The scheme, host and port.
    pub(super) server: Uri,
    /// `user:password`
    pub(super) credentials: Option<Vec<u8>>,
    /// The path and query. No message shows them, because many endpoints have their secret there.
    template: Template,
}

impl Url {
    pub(super) fn parse(values: &Values) -> Result<Self, OptionError> {
        let invalid = |reason| OptionError::new("url", reason);
        let text = values.text("url").unwrap_or_default();
        let (scheme, rest) = text.trim().split_once("://").unwrap_or_default();
        let scheme = scheme.to_ascii_lowercase();
        if scheme != "http" && scheme != "https" {
            return Err(invalid("the URL must start with https:// or http://"));
        }
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if authority.contains(['{', '}']) {
            return Err(invalid("a row must not choose the host; use placeholders only in the path or the query"));
        }
        if rest.contains('#') {
            return Err(invalid("the part after # would not be sent; remove it, or write # as %23"));
        }
        let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
        let server = format!("{scheme}://{host}").parse().ok().filter(has_host_and_port);
        let server =
            server.ok_or(invalid("the host or the port is invalid; correct it, and percent-encode any password"))?;
        let template = format!("/{}", path.strip_prefix('/').unwrap_or(path));
        let sample = template.replace(['{', '}'], "");
        let template = Template::parse("url", &template, Placeholder::ALL, values)?;
        if !sample.is_ascii() || sample.parse::<Uri>().is_err() || has_dot_segment(&sample) {
            return Err(invalid(
                "the path is invalid; percent-encode spaces and special characters, and remove any /./ or /../",
            ));
        }
        let with_colon = |user: &str| if user.contains(':') { user.to_owned() } else { format!("{user}:") };
        let credentials = user.map(|user| percent_decode_str(&with_colon(user)).collect());
        Ok(Self { server, credentials, template })
    }

    pub(super) fn depends_on_topic(&self) -> bool {
        self.template.has(Placeholder::Topic) || self.template.has(Placeholder::Type)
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
    pub(super) fn target(&self, record: &Record) -> Result<Uri, SendError> {
        let target = self.template.fill(record, |value| match value {
            [] => Err("is empty, but the URL needs it"),
            value => Ok(percent_encode(value, ESCAPED).into()),
        })?;
        if self.template.fixed().is_none() && has_dot_segment(&target) {
            return Err(SendError::unfit("it has \".\" or \"..\" as a path segment, which would select another path"));
        }
        Uri::try_from(target).map_err(|_| SendError::unfit("its key or its type is too long for a URL"))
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
