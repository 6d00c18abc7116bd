//! Hides the secrets in a setting. Where it cannot tell them from the rest, it hides more.

use fancy_regex::{Captures, Regex};
use toml::de::DeTable;
use walpost_core::router::template::{Part, Template};
use walpost_postgres::ConnectionSettings;

const HIDDEN: &str = "***";

/// Parts of the names of keys whose whole value is a secret. A command may have one among its arguments.
const SECRET_NAMES: [&str; 14] = [
    "authorization",
    "cookie",
    "api-key",
    "passw",
    "credentials",
    "secret",
    "token",
    "jaas",
    "key.pem",
    "user.info",
    "oauthbearer.config",
    "oauthbearer.extensions",
    "api_key",
    "nkey",
];

/// The ends of the names of keys that only say where a secret is, or when it expires.
const PUBLIC_ENDINGS: [&str; 7] = ["_file", ".file", ".location", "url", "_ms", ".ms", ".seconds"];

/// Returns whether the file has the section `[sink.webhook]`.
pub(crate) fn has_webhook(root: &DeTable<'_>) -> bool {
    root.get("sink").is_some_and(|sink| sink.get_ref().get("webhook").is_some())
}

/// Hides the secrets of one value.
pub(crate) struct Hider {
    /// Whether `${…}` in the value is plain text, as in that of a variable.
    pub(crate) is_literal: bool,
    /// Whether a record's headers become those of an HTTP request, so that a constant one may be a login.
    pub(crate) has_webhook: bool,
}

impl Hider {
    /// Returns the value of a key, such as `source.url`, as it may be shown.
    pub(crate) fn hide(&self, key: &str, value: &str) -> String {
        let key = key.to_lowercase().replace('"', "");
        let is_in = |sections: &[&str]| sections.iter().any(|section| key.starts_with(section));
        if is_in(&["outbox.body.", "outbox.topics.", "outbox.json_fields.", "poll.columns."]) {
            return value.to_owned();
        }
        let is_header = is_in(&["outbox.headers."]);
        // Any text beside the placeholders may be a secret.
        let has_text = |template: Template| template.parts.iter().any(|part| matches!(part, Part::Text(_)));
        if is_header && Template::parse_header(value).is_ok_and(|template| !has_text(template)) {
            return value.to_owned();
        }
        let is_http_header = if is_header { self.has_webhook } else { key.contains(".headers.") };
        let is_public = PUBLIC_ENDINGS.iter().any(|ending| key.ends_with(ending));
        let is_secret = SECRET_NAMES.iter().any(|name| key.contains(name)) && !is_public;
        if is_secret || is_http_header || self.is_reference(value) {
            return self.whole(value);
        }
        match key.as_str() {
            "source.url" => self.database(value),
            "sink.webhook.url" => self.webhook(value),
            _ if value.contains("://") || key.ends_with("url") || key.ends_with("urls") => self.url(value),
            _ => value.to_owned(),
        }
    }

    /// Returns whether the text is one reference, without a default.
    fn is_reference(&self, text: &str) -> bool {
        let name = text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
        !self.is_literal && name.is_some_and(|name| !name.contains('}') && !name.contains(":-"))
    }

    fn whole(&self, text: &str) -> String {
        if text.is_empty() || self.is_reference(text) { text.to_owned() } else { HIDDEN.to_owned() }
    }

    /// Hides the password of a connection string of any form.
    fn database(&self, text: &str) -> String {
        const PARAMETER: &str = r"(?i)(?<=[?&])((?:ssl)?password=)([^&]*)";
        const KEYWORD: &str = r"(?i)(password\s*=\s*)('(?:\\.|[^'\\])*'|(?:\\.|\S)*)";
        let is_url = text.contains("://") || text.starts_with("jdbc:");
        let Ok(pattern) = Regex::new(if is_url { PARAMETER } else { KEYWORD }) else { return HIDDEN.to_owned() };
        let replacement = |found: &Captures<'_, str>| format!("{}{}", &found[1], self.whole(&found[2]));
        let Ok(shown) = pattern.try_replacen(text, 0, replacement) else { return HIDDEN.to_owned() };
        let shown = if is_url { self.password(&shown) } else { shown.into_owned() };
        // A parameter's name can be percent-encoded.
        let remains = |name: &&str| {
            ConnectionSettings::parameter_in(&shown, name).is_some_and(|value| self.whole(&value) != value)
        };
        if ["password", "sslpassword"].iter().any(remains) { HIDDEN.to_owned() } else { shown }
    }

    /// Hides everything from the end of the user's name to the last `@`.
    fn password(&self, url: &str) -> String {
        let (scheme, rest) = split_scheme(url);
        let Some((login, host)) = rest.rsplit_once('@') else { return url.to_owned() };
        let is_plain = |name: &str| !name.contains(['@', '/', '$']) || self.is_reference(name);
        match login.split_once(':') {
            Some((name, password)) if is_plain(name) => format!("{scheme}{name}:{}@{host}", self.whole(password)),
            Some(_) => format!("{scheme}{}@{host}", self.whole(login)),
            None => url.to_owned(),
        }
    }

    /// Hides the query and the whole login of a URL, or of a list of URLs. A user's name may be a token.
    fn url(&self, text: &str) -> String {
        let (start, query) = text.split_once('?').unwrap_or((text, ""));
        let (scheme, rest) = split_scheme(start);
        let mut shown = match rest.rsplit_once('@') {
            Some((login, host)) => format!("{scheme}{}@{host}", self.whole(login)),
            None if query.contains('@') => return format!("{scheme}{HIDDEN}"),
            None => start.to_owned(),
        };
        if !query.is_empty() {
            shown += &format!("?{}", self.whole(query));
        }
        shown
    }

    /// Also hides the path, which some receivers use as their secret.
    fn webhook(&self, url: &str) -> String {
        let (scheme, rest) = split_scheme(url);
        // A reference at the start can end anywhere in the URL.
        if scheme.is_empty() {
            let reference = url.split_inclusive('}').next().filter(|start| self.is_reference(start));
            return format!("{}{HIDDEN}", reference.unwrap_or_default());
        }
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let mut shown = self.url(&format!("{scheme}{authority}"));
        if let Some((separator, secret)) = path.split_at_checked(1) {
            shown += &format!("{separator}{}", self.whole(secret));
        }
        shown
    }
}

/// Splits a URL after its `://`. Without that, the first part is empty.
fn split_scheme(url: &str) -> (&str, &str) {
    url.split_at(url.find("://").map_or(0, |at| at + "://".len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hide(key: &str, value: &str, is_literal: bool) -> String {
        Hider { is_literal, has_webhook: true }.hide(key, value)
    }

    #[test]
    fn hides_secrets_and_keeps_references() {
        for (key, value, expected) in [
            (
                "source.url",
                "postgres://u:s3@h/d?sslpassword=s3&sslmode=require",
                "postgres://u:***@h/d?sslpassword=***&sslmode=require",
            ),
            ("source.url", "postgres://u:${PW}@h/d", "postgres://u:${PW}@h/d"),
            ("source.url", "postgres://u:${PW:-s3}@h/d", "postgres://u:***@h/d"),
            ("source.url", "${URL:-postgres://u:s3@h/d}", "${URL:-postgres://u:***@h/d}"),
            ("source.url", "postgres://u@h/d", "postgres://u@h/d"),
            ("source.url", "host=h password = 's3 \\' s3' user=u", "host=h password = *** user=u"),
            ("source.url", "jdbc:postgresql:d?password=s3", "jdbc:postgresql:d?password=***"),
            ("source.url", "postgres://h/d?p%61ssword=s3", "***"),
            ("source.password_command", "echo s3", "***"),
            ("source.password_file", "/run/password", "/run/password"),
            ("sink.kafka.\"sasl.password\"", "${file:/run/kafka}", "${file:/run/kafka}"),
            ("sink.webhook.url", "https://u:s3@h/s3?s3", "https://***@h/***"),
            ("sink.webhook.url", "http://h:1/a@s3?b=c@d&token=s3", "http://h:1/***"),
            ("sink.webhook.proxy", "http://s3:@h", "http://***@h"),
            ("outbox.headers.X-Key", "s3", "***"),
            ("outbox.headers.X-Key", "{key}", "{key}"),
            ("outbox.headers.X-Key", "{{s3}}", "***"),
            ("sink.webhook.url", "${BASE}s3", "${BASE}***"),
            ("sink.webhook.url", "https://h?s3", "https://h?***"),
            ("sink.webhook.headers.X-Url", "s3", "***"),
            ("sink.nats.url", "nats://s3@a,nats://u:s3@b", "nats://***@b"),
            ("outbox.body.token", "{token}", "{token}"),
        ] {
            assert_eq!(hide(key, value, false), expected, "{key}");
        }
        assert_eq!(hide("http.token", "${s3}", true), "***");
    }

    #[test]
    fn hides_every_secret_of_a_destination() {
        for kind in crate::destinations::kinds() {
            for key in kind.keys() {
                if matches!(key.value, walpost_sink::ValueType::Secret | walpost_sink::ValueType::Secrets) {
                    assert_eq!(hide(&format!("sink.{}.{}", kind.name, key.name), "s3", false), "***", "{}", key.name);
                }
            }
        }
    }
}
