//! Translates the producer's SASL settings, including Java's JAAS configuration.

use std::collections::BTreeMap;

use super::properties::{Properties, property};
use crate::draft::{Draft, Heading};
use crate::text::has_reference;

const MECHANISM: &str = "sasl.mechanism";
const JAAS: &str = "sasl.jaas.config";
const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";
const MSK: &str = "AWS_MSK_IAM";
const GOOGLE: &str = "GOOGLE_IAM";
const GOOGLE_HANDLER: &str = "GcpLoginCallbackHandler";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const TOKEN_FILE: &str = "sasl.oauthbearer.token.file";

/// A value that the importer does not know. It becomes a reference to a new environment variable.
const UNKNOWN: &str = "${foreign:unknown}";

/// The login options that have a property, from Kafka's modules and from Strimzi's OAuth client.
const OPTIONS: &[(&str, &str)] = &[
    ("username", "sasl.username"),
    ("password", "sasl.password"),
    ("keyTab", "sasl.kerberos.keytab"),
    ("principal", "sasl.kerberos.principal"),
    ("serviceName", "sasl.kerberos.service.name"),
    ("clientId", "sasl.oauthbearer.client.id"),
    ("clientSecret", "sasl.oauthbearer.client.secret"),
    ("scope", "sasl.oauthbearer.scope"),
    ("oauth.client.id", "sasl.oauthbearer.client.id"),
    ("oauth.client.secret", "sasl.oauthbearer.client.secret"),
    ("oauth.scope", "sasl.oauthbearer.scope"),
    ("oauth.token.endpoint.uri", TOKEN_URL),
    ("oauth.access.token.location", TOKEN_FILE),
];

/// The Java properties that take precedence over login options, each with its name here.
const PROPERTIES: &[(&str, &str)] = &[
    ("sasl.kerberos.service.name", "sasl.kerberos.service.name"),
    ("sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"),
    ("sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"),
    ("sasl.oauthbearer.scope", "sasl.oauthbearer.scope"),
    ("sasl.oauthbearer.header.urlencode", "sasl.oauthbearer.header.urlencode"),
    (TOKEN_URL, TOKEN_URL),
];

/// The modules whose options the importer understands.
const MODULES: &[&str] =
    &["PlainLoginModule", "ScramLoginModule", "Krb5LoginModule", "OAuthBearerLoginModule", "IAMLoginModule"];

/// The callback handlers whose work walpost does itself.
const HANDLERS: &[&str] = &[
    "OAuthBearerLoginCallbackHandler",
    "JaasClientOauthLoginCallbackHandler",
    "IAMClientCallbackHandler",
    "IAMOAuthBearerLoginCallbackHandler",
    GOOGLE_HANDLER,
];

/// Login options that need no equivalent.
const IMPLIED_OPTIONS: &[&str] = &["useKeyTab", "storeKey"];

/// The properties to write, by name.
type Found = BTreeMap<&'static str, String>;

/// Imports the mechanism and its credentials. `servers` is `bootstrap.servers`.
pub(super) fn import(properties: &mut Properties, servers: &str, draft: &mut Draft) {
    let mechanism = mechanism(properties, draft);
    let has_custom_handler = take_handlers(properties, draft);
    let mut found = Found::new();
    let is_readable = read_login(properties, &mut found, draft);
    for (java, name) in PROPERTIES {
        if let Some(value) = properties.take(java) {
            draft.comment(&properties.full_name(java));
            found.insert(name, value);
        }
    }
    let required: &[&str] = match mechanism.as_str() {
        "OAUTHBEARER" => token_source(&mut found, has_custom_handler, draft),
        GOOGLE => &[],
        MSK if servers.contains(".amazonaws.com") => &[],
        MSK => &["sasl.aws.region"],
        _ if is_readable => &[],
        "GSSAPI" => &["sasl.kerberos.keytab", "sasl.kerberos.principal"],
        _ => &["sasl.username", "sasl.password"],
    };
    for name in required {
        found.entry(name).or_insert_with(|| UNKNOWN.to_owned());
    }
    let is_used =
        |name: &str| !name.starts_with("sasl.oauthbearer.") || mechanism == "OAUTHBEARER" || has_reference(&mechanism);
    found.iter().filter(|(name, _)| is_used(name)).for_each(|(name, value)| property(name, value, draft));
}

/// Writes and returns the mechanism. Blocks the file if this build lacks it.
fn mechanism(properties: &mut Properties, draft: &mut Draft) -> String {
    let has_sasl = properties.get("security.protocol").unwrap_or_default().to_ascii_uppercase().starts_with("SASL_");
    let is_iam =
        properties.get(LOGIN_HANDLER).is_some_and(|class| class.ends_with(".IAMOAuthBearerLoginCallbackHandler"));
    let is_google = properties.get(LOGIN_HANDLER).is_some_and(|class| simple_name(class) == GOOGLE_HANDLER);
    let mechanism = match properties.take(MECHANISM) {
        Some(_) if is_google => GOOGLE.to_owned(),
        Some(_) if is_iam => MSK.to_owned(),
        Some(mechanism) => mechanism,
        None if has_sasl => "GSSAPI".to_owned(),
        None => return String::new(),
    };
    let problem = match mechanism.as_str() {
        "GSSAPI" if !cfg!(feature = "kerberos") => {
            Some("this build has no Kerberos; build walpost with --features kerberos, then delete the next line.")
        }
        MSK if !cfg!(feature = "msk-iam") => Some(
            "this build has no IAM authentication; use the release archive or build walpost with --features msk-iam, \
             then delete the next line.",
        ),
        "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512" | "OAUTHBEARER" | "GSSAPI" | MSK | GOOGLE => None,
        _ if has_reference(&mechanism) => None,
        _ => Some("walpost does not support this mechanism; configure another one."),
    };
    problem.into_iter().for_each(|why| draft.block(MECHANISM, &mechanism, why));
    draft.comment(&properties.full_name(MECHANISM));
    property(MECHANISM, &mechanism, draft);
    mechanism
}

/// Omits the standard callback handlers. Returns whether the connector logs in with another one.
fn take_handlers(properties: &mut Properties, draft: &mut Draft) -> bool {
    for name in [LOGIN_HANDLER, "sasl.client.callback.handler.class"] {
        let is_standard = properties.get(name).is_some_and(|class| HANDLERS.contains(&simple_name(class)));
        if is_standard && let Some(class) = properties.take(name) {
            draft.omit(Heading::Needless, &properties.full_name(name), &class, "walpost gets these tokens itself.");
        }
    }
    properties.get(LOGIN_HANDLER).is_some()
}

fn simple_name(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}

/// Adds the options of the JAAS configuration to `found`. Returns `false` if there is one that cannot be parsed.
fn read_login(properties: &mut Properties, found: &mut Found, draft: &mut Draft) -> bool {
    let Some(jaas) = properties.take(JAAS) else { return true };
    let full = properties.full_name(JAAS);
    let Some(Login { module, options }) = Login::parse(&jaas) else {
        draft.check(&format!("{full}: the importer cannot read it; provide its credentials in the variables below."));
        return false;
    };
    if !MODULES.contains(&simple_name(&module)) {
        draft.omit(Heading::Cannot, &full, &jaas, &format!("walpost does not support {module}."));
        return true;
    }
    draft.comment(&format!("{full}: {module}"));
    found.extend(OPTIONS.iter().filter_map(|(option, name)| Some((*name, options.get(*option)?.clone()))));
    let extension = |(option, value): (&String, _)| Some(format!("{}={value}", option.strip_prefix("extension_")?));
    let extensions: Vec<String> = options.iter().filter_map(extension).collect();
    found.extend((!extensions.is_empty()).then(|| ("sasl.oauthbearer.extensions", extensions.join(","))));
    let is_known = |option: &&str| {
        OPTIONS.iter().any(|(known, _)| known == option)
            || IMPLIED_OPTIONS.contains(option)
            || option.starts_with("extension_")
    };
    let others: Vec<&str> = options.keys().map(String::as_str).filter(|option| !is_known(option)).collect();
    if !others.is_empty() {
        draft.check(&format!(
            "{full}: walpost has no equivalent of {}; see `walpost man --read kafka`.",
            others.join(", ")
        ));
    }
    true
}

/// Settles where OAUTHBEARER tokens come from, and returns the properties that this source requires.
fn token_source(found: &mut Found, has_custom_handler: bool, draft: &mut Draft) -> &'static [&'static str] {
    // Kafka's Java client reads a token from a `file:` URL.
    if let Some(path) = found.get(TOKEN_URL).and_then(|url| url.strip_prefix("file:")) {
        found.insert(TOKEN_FILE, path.strip_prefix("//").unwrap_or(path).to_owned());
    }
    if found.contains_key(TOKEN_FILE) {
        found.retain(|name, _| [TOKEN_FILE, "sasl.oauthbearer.extensions"].contains(name));
    }
    if has_custom_handler {
        found.clear();
    } else if found.contains_key(TOKEN_FILE) {
        return &[];
    } else if found.contains_key(TOKEN_URL) {
        return &["sasl.oauthbearer.client.id", "sasl.oauthbearer.client.secret"];
    }
    let why = format!(
        "the connector gets its tokens from a Java class; set {TOKEN_URL}, {TOKEN_FILE} or \
         sasl.oauthbearer.token.command instead."
    );
    draft.block(MECHANISM, "OAUTHBEARER", &why);
    &[]
}

/// A JAAS login module and its options.
#[derive(Debug, PartialEq, Eq)]
struct Login {
    module: String,
    options: BTreeMap<String, String>,
}

impl Login {
    /// Parses `module flag name="value" …;`.
    fn parse(text: &str) -> Option<Self> {
        let text = text.trim().trim_end_matches(';');
        let (module, rest) = text.split_once(char::is_whitespace)?;
        let (_flag, mut rest) = rest.trim_start().split_once(char::is_whitespace).unwrap_or((rest, ""));
        let mut options = BTreeMap::new();
        while let Some((name, after)) = rest.split_once('=') {
            let after = after.trim_start();
            let (value, next) = match after.chars().next() {
                Some(quote @ ('"' | '\'')) => quoted(after.get(1..)?, quote)?,
                _ => {
                    let (value, next) = after.split_once(char::is_whitespace).unwrap_or((after, ""));
                    (value.to_owned(), next)
                }
            };
            options.insert(name.trim().to_owned(), value);
            rest = next;
        }
        Some(Self { module: module.to_owned(), options })
    }
}

/// Returns the unescaped text before the closing quote, and the text after it.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.char_indices();
    while let Some((at, ch)) = chars.next() {
        match ch {
            '\\' => value.push(chars.next()?.1),
            ch if ch == quote => return Some((value, text.get(at + ch.len_utf8()..)?)),
            ch => value.push(ch),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_jaas_login() {
        let text = r#"org.apache.kafka.common.security.scram.ScramLoginModule required username="al\"ice"  password='p=1; x' n=1;"#;
        let login = Login::parse(text).unwrap();
        assert_eq!(login.module, "org.apache.kafka.common.security.scram.ScramLoginModule");
        let options: Vec<_> = login.options.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(options, [("n", "1"), ("password", "p=1; x"), ("username", "al\"ice")]);
        assert_eq!(Login::parse("M required;").unwrap().options, BTreeMap::new());
        for bad in ["", "${file:/a:b}", "M required username=\"open"] {
            assert_eq!(Login::parse(bad), None, "{bad}");
        }
    }
}
