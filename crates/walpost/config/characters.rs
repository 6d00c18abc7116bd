//! Names the spaces and quotes that become part of a value by mistake.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_postgres::ConnectionSettings;

use super::environment::Environment;
use super::field::Field;
use super::finding::Findings;
use super::{is_secret, raw};

/// Describes the spaces or quotes around a value, without showing the value.
pub(super) fn surroundings(value: &str) -> Option<&'static str> {
    let is_quoted = |quote: char| value.len() > 1 && value.starts_with(quote) && value.ends_with(quote);
    if value.trim_end().contains('\n') {
        // A PEM key may end with a line break.
        None
    } else if value.ends_with('\n') {
        Some("ends with a line break")
    } else if value.ends_with(char::is_whitespace) {
        Some("ends with a space")
    } else if value.starts_with(char::is_whitespace) {
        Some("starts with a space")
    } else if is_quoted('"') || is_quoted('\'') {
        Some("has quotes around it")
    } else {
        None
    }
}

/// Warns about spaces or quotes around a credential. They are kept, because they can be part of a password.
pub(super) fn check_credential<T>(noun: &str, value: &str, field: &Field<T>, findings: &mut Findings) {
    if let Some(reason) = credential_warning(noun, value) {
        findings.warn(&field.key, field.place, reason);
    }
}

fn credential_warning(noun: &str, value: &str) -> Option<Problem> {
    Some(
        Problem::new(
            codes::CONFIG_CREDENTIAL_PADDED,
            format!("the {noun} {}, and walpost sends it unchanged", surroundings(value)?),
        )
        .hint("if the login fails, correct the value"),
    )
}

/// Checks the credentials in the configuration's own values, which may come from variables or files.
pub(super) fn check_credentials(file: &raw::File, env: &dyn Environment, findings: &mut Findings) {
    if let Some(reason) = env.variable("PGPASSWORD").and_then(|value| credential_warning("password", &value)) {
        findings.warn("PGPASSWORD", None, reason);
    }
    let url = &file.source.url;
    let password = url.value.as_ref().and_then(|url| ConnectionSettings::parameter_in(&url.value, "password"));
    check_credential("password", &password.unwrap_or_default(), url, findings);
    for registry in file.steps.iter().filter_map(|steps| steps.registry.as_ref()) {
        for (noun, field) in [("password", &registry.password), ("token", &registry.token)] {
            check_credential(noun, field.value.as_ref().map_or("", |text| &text.value), field, findings);
        }
    }
    let kafka = &file.sink.kafka;
    for property in &kafka.value.0 {
        if (is_secret(&property.name) || property.name == "sasl.username")
            && let Some(reason) = credential_warning("value", &property.value)
        {
            findings.warn(format!("{}.\"{}\"", kafka.key, property.name), property.place, reason);
        }
    }
}
