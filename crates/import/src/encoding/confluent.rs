//! Imports Confluent's converters. `AbstractKafkaSchemaSerDeConfig` defines their options.

use super::{Import, PREFIX, is_word, simple_name};

pub(super) const URL: &str = "schema.registry.url";
const STRATEGY: &str = "value.subject.name.strategy";
const AUTO_REGISTER: &str = "auto.register.schemas";
const BEARER_SOURCE: &str = "bearer.auth.credentials.source";
const INHERITED: &str = "SASL_OAUTHBEARER_INHERIT";
const CLIENT_SECRET: &str = "bearer.auth.client.secret";

/// Options with their keys. OAuth needs the first two.
const OAUTH: [(&str, &str); 3] = [
    ("bearer.auth.issuer.endpoint.url", "token_url"),
    ("bearer.auth.client.id", "client_id"),
    ("bearer.auth.scope", "scope"),
];
const CLOUD: [(&str, &str); 2] =
    [("bearer.auth.logical.cluster", "logical_cluster"), ("bearer.auth.identity.pool.id", "identity_pool_id")];

pub(super) fn import(import: &mut Import<'_>) {
    if import.own.get(AUTO_REGISTER).is_none_or(|value| !is_word(value, "false")) {
        import.warn_of_registration(AUTO_REGISTER);
    }
    let urls = import.take(URL).unwrap_or_default();
    // A comma may also be part of a password.
    let next = urls.match_indices(',').find(|(at, _)| urls.split_at(at + 1).1.trim_start().starts_with("http"));
    if next.is_some() {
        import.section.check("walpost uses only the first URL; prefer the address of a load balancer.");
    }
    let login = import.url(next.map_or(&*urls, |(at, _)| urls.split_at(at).0).trim());
    credentials(import, login);
    import.stores("schema.registry.ssl.");
    subject(import);
}

/// Imports the credentials. `login` is the URL's `user:password`.
fn credentials(import: &mut Import<'_>, login: Option<String>) {
    // The client accepts these options with and without its namespace.
    let of_oauth = OAUTH.iter().chain(&CLOUD).map(|(name, _)| *name);
    let others =
        ["basic.auth.credentials.source", "basic.auth.user.info", "bearer.auth.token", BEARER_SOURCE, CLIENT_SECRET];
    for name in of_oauth.chain(others) {
        if let Some(value) = import.own.take(&format!("schema.registry.{name}")) {
            import.section.comment(&format!("{PREFIX}schema.registry.{name}: read as {name}"));
            import.own.put(name, value);
        }
    }
    copy(import, &CLOUD);
    if import.own.get(BEARER_SOURCE).is_some_and(|source| is_word(source, "OAUTHBEARER") || is_word(source, INHERITED))
    {
        return oauth(import);
    }
    let login = match import.take("basic.auth.credentials.source") {
        Some(source) if is_word(&source, "SASL_INHERIT") => {
            import.section.check("SASL_INHERIT: set these two variables to the Kafka credentials.");
            Some(String::new())
        }
        Some(source) if !is_word(&source, "URL") => import.take("basic.auth.user.info"),
        _ => login,
    };
    if let Some(login) = login {
        import.login(&login);
    } else if let Some(token) = import.take("bearer.auth.token") {
        import.secret("token", &token);
    }
}

fn oauth(import: &mut Import<'_>) {
    if import.take(BEARER_SOURCE).is_some_and(|source| is_word(&source, INHERITED)) {
        import.section.check(&format!(
            "{INHERITED}: set these variables to the values of the Kafka login, and copy its scope and identity pool."
        ));
    }
    for (option, key) in &OAUTH[..2] {
        if !import.own.has(option) {
            import.variable(key);
        }
    }
    copy(import, &OAUTH);
    let secret = import.take(CLIENT_SECRET).unwrap_or_default();
    import.secret("client_secret", &secret);
}

fn copy(import: &mut Import<'_>, options: &[(&str, &str)]) {
    for (option, key) in options {
        if let Some(value) = import.take(option).filter(|value| !value.is_empty()) {
            import.value(key, &value);
        }
    }
}

fn subject(import: &mut Import<'_>) {
    let Some(class) = import.own.take(STRATEGY) else { return };
    let subject = match simple_name(&class) {
        "TopicNameStrategy" => "topic",
        "RecordNameStrategy" => "record",
        "TopicRecordNameStrategy" => "topic_record",
        _ => {
            let why = "walpost cannot load Java classes; set `subject` and `record_name` in [outbox.registry].";
            return import.undecided.block(&format!("{PREFIX}{STRATEGY}"), &class, why);
        }
    };
    import.section.comment(&format!("{PREFIX}{STRATEGY}"));
    if subject != "topic" {
        import.section.check(
            "the converter took the record's name from its schema, and walpost takes the event's type. If your \
             subjects use another name, set record_name.",
        );
    }
    import.section.pair("subject", subject);
}
