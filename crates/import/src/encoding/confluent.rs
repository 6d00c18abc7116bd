//! Imports Confluent's converters. `AbstractKafkaSchemaSerDeConfig` defines their options.

use super::{Import, PREFIX, is_word, simple_name};

pub(super) const URL: &str = "schema.registry.url";
const STRATEGY: &str = "value.subject.name.strategy";
const AUTO_REGISTER: &str = "auto.register.schemas";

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
    for name in ["basic.auth.credentials.source", "basic.auth.user.info", "bearer.auth.token"] {
        if let Some(value) = import.own.take(&format!("schema.registry.{name}")) {
            import.section.comment(&format!("{PREFIX}schema.registry.{name}: read as {name}"));
            import.own.put(name, value);
        }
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
