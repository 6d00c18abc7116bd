//! Hides the secrets in a setting. Where it cannot tell them from the rest, it hides more.

use fancy_regex::{Captures, Regex};
use walpost_postgres::ConnectionSettings;

const HIDDEN: &str = "***";

/// Parts of the names of keys whose whole value is a secret. A command may have one among its arguments.
const SECRET_NAMES: [&str; 11] = [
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

/// Returns the value of a key, such as `source.url`, as it may be shown. `is_literal` is whether `${…}` in it is plain
/// text, and no reference.
pub(super) fn hide(key: &str, value: &str, is_literal: bool) -> String {
    let key = key.to_lowercase().replace('"', "");
    let hider = Hider { is_literal };
    let is_shape = ["outbox.body.", "outbox.headers.", "outbox.topics.", "outbox.json_fields.", "poll.columns."];
    if is_shape.iter().any(|section| key.starts_with(section)) {
        return value.to_owned();
    }
    let is_public = PUBLIC_ENDINGS.iter().any(|ending| key.ends_with(ending));
    let is_secret = SECRET_NAMES.iter().any(|name| key.contains(name)) && !is_public;
    if is_secret || key.contains(".headers.") || hider.is_reference(value) {
        return hider.whole(value);
    }
    match key.as_str() {
        "source.url" => hider.database(value),
        "sink.webhook.url" => hider.path(&hider.url(value)),
        _ if value.contains("://") || key.ends_with("url") || key.ends_with("urls") => hider.url(value),
        _ => value.to_owned(),
    }
}

struct Hider {
    is_literal: bool,
}

impl Hider {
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
        let shown = if is_url { self.login(&shown, true) } else { shown.into_owned() };
        // A parameter's name can be percent-encoded.
        let remains = |name: &&str| {
            ConnectionSettings::parameter_in(&shown, name).is_some_and(|value| self.whole(&value) != value)
        };
        if ["password", "sslpassword"].iter().any(remains) { HIDDEN.to_owned() } else { shown }
    }

    /// Hides the login and the query of a URL, or of a list of URLs.
    fn url(&self, text: &str) -> String {
        let shown = self.login(text, false);
        match shown.split_once('?') {
            Some((start, query)) => format!("{start}?{}", self.whole(query)),
            None => shown,
        }
    }

    /// Hides everything from the user's name to the last `@`. A name without a password may be a token.
    fn login(&self, text: &str, is_name_public: bool) -> String {
        let start = text.find("://").map_or(0, |at| at + "://".len());
        let (scheme, rest) = text.split_at(start);
        let Some((login, host)) = rest.rsplit_once('@') else { return text.to_owned() };
        let is_plain = |name: &str| !name.contains(['@', '/', '$']) || self.is_reference(name);
        match login.split_once(':') {
            Some((name, password)) if is_plain(name) => format!("{scheme}{name}:{}@{host}", self.whole(password)),
            None if is_name_public => text.to_owned(),
            _ => format!("{scheme}{}@{host}", self.whole(login)),
        }
    }

    /// Hides the path of a URL, which some receivers use as their secret.
    fn path(&self, url: &str) -> String {
        let start = url.find("://").map_or(0, |at| at + "://".len());
        let (scheme, rest) = url.split_at(start);
        match rest.split_once('/') {
            Some((host, path)) => format!("{scheme}{host}/{}", self.whole(path)),
            None => url.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("sink.webhook.url", "https://u:s3@h/s3?s3", "https://u:***@h/***"),
            ("sink.webhook.url", "${BASE}/s3", "${BASE}/***"),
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
