//! Converts Connect values into TOML: quoting, redacting secrets, and translating `ConfigProvider` references.

pub(crate) use walpost_core::quoting::toml_string as quoted;

/// Escapes a value so that walpost finds no reference in it. walpost reads `$$` as one `$`, and needs the escape only
/// before `{` or `$`.
pub fn literal(value: &str) -> String {
    let mut literal = String::with_capacity(value.len());
    let mut chars = value.chars().peekable();
    while let Some(ch) = chars.next() {
        literal.push(ch);
        if ch == '$' && matches!(chars.peek(), Some('$' | '{')) {
            literal.push('$');
        }
    }
    literal
}

/// Translates a value into walpost's syntax: replaces each Connect reference with the result of `replace`, and escapes
/// the rest.
pub(crate) fn translate(value: &str, mut replace: impl FnMut(&Reference) -> String) -> String {
    let mut result = String::new();
    let (mut text, mut rest) = (String::new(), value);
    while let Some((before, opened)) = rest.split_once("${") {
        text.push_str(before);
        let end = opened.find('}').map_or(opened.len(), |end| end + 1);
        let (inside, after) = opened.split_at(end);
        match Reference::of(&format!("${{{inside}")) {
            Some(reference) => {
                result.push_str(&literal_before_reference(&text));
                result.push_str(&replace(&reference));
                text.clear();
                rest = after;
            }
            None => {
                text.push_str("${");
                rest = opened;
            }
        }
    }
    text.push_str(rest);
    result + &literal(&text)
}

/// Escapes text that precedes a reference. A trailing `$` would otherwise escape the reference's `$`.
fn literal_before_reference(text: &str) -> String {
    let mut literal = literal(&format!("{text}$"));
    literal.pop();
    literal
}

/// Returns whether a value contains a Connect reference.
pub(crate) fn has_reference(value: &str) -> bool {
    let mut has_one = false;
    translate(value, |_| {
        has_one = true;
        String::new()
    });
    has_one
}

/// Returns whether an option's name indicates a secret.
pub(crate) fn is_secret(name: &str) -> bool {
    let name = name.to_lowercase();
    let compact = name.replace(['.', '-', '_'], "");
    let parts = [
        "password",
        "passwd",
        "passphrase",
        "secret",
        "jaas",
        "token",
        "credential",
        "apikey",
        "accesskey",
        "privatekey",
        "connectionstring",
    ];
    // A token's endpoint, file name and buffer time are not secrets.
    let is_public = ["url", "seconds", ".ms", "token.file"].iter().any(|end| name.ends_with(end));
    let has_short_form = name.split(['.', '-', '_']).any(|word| ["pass", "pwd", "pw"].contains(&word));
    let is_named = has_short_form || parts.iter().any(|part| compact.contains(part)) || name.ends_with("keystore.key");
    (is_named && !is_public) || name.contains("user.info")
}

/// Returns an option's value for printing, or `(not shown)` if it is or contains a secret.
pub(crate) fn redacted(name: &str, value: &str) -> String {
    let is_reference = Reference::of(value).is_some();
    if (is_secret(name) && !is_reference && !value.is_empty()) || contains_password(value) {
        return "(not shown)".to_owned();
    }
    value.replace(['\n', '\r'], " ")
}

/// Returns whether a value contains a password, in a URL or in an assignment such as `password=`.
pub(crate) fn contains_password(value: &str) -> bool {
    let authorities = value.split("://").skip(1).filter_map(|rest| rest.split(['/', '?']).next());
    let mut logins = authorities.filter_map(|authority| authority.rsplit_once('@'));
    let assigned: String = value.to_lowercase().split_whitespace().collect();
    logins.any(|(user, _)| user.contains(':')) || ["password=", "accesskey="].iter().any(|part| assigned.contains(part))
}

/// Returns whether a value starts and ends with the same quotation mark.
pub(crate) fn is_quoted(value: &str) -> bool {
    value.len() > 1 && ['"', '\''].iter().any(|&quote| value.starts_with(quote) && value.ends_with(quote))
}

/// Returns whether a name is valid for an environment variable.
pub(crate) fn is_variable_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// A `ConfigProvider` reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reference {
    /// An environment variable, as `NAME` or `NAME:-default`.
    Variable(String),
    /// A file that contains only the value.
    File(String),
    /// A reference that only Connect's provider can resolve.
    Foreign(String),
}

impl Reference {
    /// Parses a value that consists of one `${provider:path:key}`. Operators choose the provider names, so this
    /// recognizes the customary ones.
    pub(crate) fn of(value: &str) -> Option<Self> {
        let inner = value.strip_prefix("${")?.strip_suffix('}')?;
        let (provider, rest) = inner.split_once(':')?;
        if inner.contains('}') {
            return None;
        }
        if provider == "env" && rest.split_once(":-").is_some_and(|(name, _)| is_variable_name(name)) {
            return Some(Self::Variable(rest.to_owned()));
        }
        let provider = provider.to_lowercase();
        let last = rest.rsplit(':').next().unwrap_or(rest);
        Some(match provider.as_str() {
            _ if provider.contains("env") && is_variable_name(last) => Self::Variable(last.to_owned()),
            // DirectoryConfigProvider takes a directory and a file name.
            _ if provider.contains("dir") => match rest.rsplit_once(':') {
                Some((directory, file)) => Self::File(format!("{}/{file}", directory.trim_end_matches('/'))),
                None => Self::Foreign(value.to_owned()),
            },
            _ => Self::Foreign(value.to_owned()),
        })
    }

    /// Returns the reference in walpost's syntax, or `None` if walpost cannot resolve it.
    pub(crate) fn to_walpost(&self) -> Option<String> {
        match self {
            Self::Variable(name) => Some(format!("${{{name}}}")),
            Self::File(path) => Some(format!("${{file:{path}}}")),
            Self::Foreign(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_values_round_trip_through_toml() {
        for value in ["", "a", r"\d+", "it's", "a\"b", "a\\'b", "tab\tline\n\u{1}", "${x}", "ü"] {
            let text = format!("a = {}", quoted(value));
            let (table, errors) = toml::de::DeTable::parse_recoverable(&text);
            assert!(errors.is_empty(), "{text}");
            assert_eq!(table.get_ref().get("a").unwrap().get_ref().as_str(), Some(value), "{text}");
        }
    }

    #[test]
    fn parses_references_of_customary_providers() {
        for (value, expected) in [
            ("${env:DB_PASS}", Some(Reference::Variable("DB_PASS".to_owned()))),
            ("${strimzienv:X}", Some(Reference::Variable("X".to_owned()))),
            ("${dir:/run/secrets:pw}", Some(Reference::File("/run/secrets/pw".to_owned()))),
            ("${directory:/run/secrets/:pw}", Some(Reference::File("/run/secrets/pw".to_owned()))),
            ("${file:/a.properties:pw}", Some(Reference::Foreign("${file:/a.properties:pw}".to_owned()))),
            ("${secrets:ns/name:pw}", Some(Reference::Foreign("${secrets:ns/name:pw}".to_owned()))),
            ("${routedByValue}", None),
            ("x${env:A}", None),
            ("${env:A}${env:B}", None),
            ("plain", None),
        ] {
            assert_eq!(Reference::of(value), expected, "{value}");
        }
    }

    #[test]
    fn redacts_secrets_but_not_references() {
        for (name, value, expected) in [
            ("database.password", "hunter2", "(not shown)"),
            ("database.password", "${env:PW}", "${env:PW}"),
            ("producer.override.sasl.jaas.config", "x username=\"u\" password=\"p\";", "(not shown)"),
            ("value.converter.schema.registry.basic.auth.user.info", "u:p", "(not shown)"),
            ("value.converter.schema.registry.url", "http://u:p@registry", "(not shown)"),
            ("signal.consumer.x", "PlainLoginModule password=\"p\"", "(not shown)"),
            ("signal.consumer.x", "PlainLoginModule password = \"p\"", "(not shown)"),
            ("x.urls", "http://a/,http://u:p@b", "(not shown)"),
            ("x.hub", "Endpoint=sb://h/;SharedAccessKey=k", "(not shown)"),
            ("debezium.sink.eventhubs.connectionstring", "Endpoint=sb://h/", "(not shown)"),
            ("x.aws.access.key", "AKIA", "(not shown)"),
            ("x.api-key", "k", "(not shown)"),
            ("sasl.oauthbearer.token.endpoint.url", "https://idp", "https://idp"),
            ("heartbeat.action.query", "INSERT\nINTO", "INSERT INTO"),
        ] {
            assert_eq!(redacted(name, value), expected, "{name}");
        }
    }

    #[test]
    fn translates_references_anywhere_in_a_value() {
        for (value, expected) in [
            ("plain", "plain"),
            ("${env:A}", "<A>"),
            ("db-${env:ZONE}.x${env:B}", "db-<ZONE>.x<B>"),
            ("$${env:A}", "$$<A>"),
            ("a$${env:A}$", "a$$<A>$"),
            ("${x}${env:A}", "$${x}<A>"),
            ("${x", "$${x"),
            ("${secrets:a:b}", "<?>"),
        ] {
            let replace = |reference: &Reference| match reference {
                Reference::Variable(name) => format!("<{name}>"),
                _ => "<?>".to_owned(),
            };
            assert_eq!(translate(value, replace), expected, "{value}");
            assert_eq!(has_reference(value), expected.contains('<'), "{value}");
        }
    }

    #[test]
    fn escapes_literal_dollar_signs() {
        for (value, expected) in [("a$b", "a$b"), ("${x}", "$${x}"), ("a$$b", "a$$$b"), ("$${x}", "$$$${x}")] {
            assert_eq!(literal(value), expected);
        }
    }
}
