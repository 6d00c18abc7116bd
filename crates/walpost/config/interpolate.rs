//! Expands `${NAME}`, `${NAME:-default}` and `${file:/path}` in configuration strings.
//!
//! References are expanded in every string value. Under `[outbox.router]`, `${NAME}` is a regex group
//! (`${routedByValue}`), so a variable is written `${env:NAME}` there. Elsewhere `$$` is one `$`, and a `$` before any
//! character other than `{` and `$` is literal. References do not nest, and substituted text is not expanded again.
//!
//! A reference that is the password of a URL gets percent-encoded, because generated passwords often contain a slash.

use std::io;
use std::path::Path;

use walpost_core::codes;
use walpost_core::problem::Problem;

use super::environment::Environment;
use super::finding::MAX_ERRORS;
use super::problems::unreadable_file;

/// The size limit of one string after its references were expanded.
const MAX_VALUE_BYTES: usize = 4 << 20;

/// The size limit of all strings of a configuration together.
pub(super) const MAX_TOTAL_BYTES: usize = 64 << 20;

/// The reason why a reference cannot be expanded.
#[derive(Debug)]
pub(super) enum ExpandError {
    /// The environment variable is not set.
    Unset(String),
    /// The closing brace is missing.
    Unclosed,
    /// The reference names neither a variable nor a file.
    Unknown(String),
    /// The references make one string too large.
    ValueTooLarge,
    /// They make the whole configuration too large.
    TotalTooLarge,
    /// The file cannot be read.
    Unreadable {
        /// The path as written in the reference.
        path: String,
        /// The I/O error.
        cause: io::Error,
    },
}

impl ExpandError {
    fn problem(&self) -> Problem {
        match self {
            Self::Unset(name) if name == "routedByValue" => {
                Problem::new(codes::CONFIG_REFERENCE_INVALID, "`${routedByValue}` works only under [outbox.router]")
                    .hint("write {route} in its place, as in topic = \"{route}.events\"")
            }
            Self::Unset(name) => {
                Problem::new(codes::CONFIG_VARIABLE_UNSET, format!("the environment variable {name} is not set"))
                    .hint(format!("set it, or give a default with ${{env:{name}:-…}}"))
            }
            Self::Unclosed => Problem::new(codes::CONFIG_REFERENCE_INVALID, "`${` has no closing `}`")
                .hint("close it, or use `$$` for a literal dollar sign"),
            Self::Unknown(reference) => {
                let what = format!(
                    "`${{{reference}}}` is neither a variable (letters, digits and _, as in ${{PGPASSWORD}}) nor a \
                     file (${{file:/path}})"
                );
                Problem::new(codes::CONFIG_REFERENCE_INVALID, what).hint("use `$${` for a literal `${`")
            }
            Self::ValueTooLarge => {
                let what = format!("the references expand this value to more than {} MiB", MAX_VALUE_BYTES >> 20);
                Problem::new(codes::CONFIG_TOO_LARGE, what).hint("name each file only once")
            }
            Self::TotalTooLarge => {
                let limit = MAX_TOTAL_BYTES >> 20;
                let what = format!("the references expand the configuration to more than {limit} MiB");
                Problem::new(codes::CONFIG_TOO_LARGE, what).hint("include fewer or smaller files")
            }
            Self::Unreadable { path, cause } => unreadable_file(format_args!("the file {path}"), cause),
        }
    }
}

walpost_core::error_with_problem!(ExpandError);

/// Returns `text` with all references expanded.
///
/// # Errors
/// Returns one error for each reference that cannot be expanded.
pub(super) fn expand(text: &str, env: &dyn Environment) -> Result<String, Vec<ExpandError>> {
    let mut expanded = String::with_capacity(text.len());
    let mut errors = Vec::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        expanded.push_str(before);
        rest = if let Some(escaped) = after.strip_prefix('$') {
            expanded.push('$');
            escaped
        } else if let Some(opened) = after.strip_prefix('{') {
            let Some((reference, closed)) = opened.split_once('}') else {
                errors.push(ExpandError::Unclosed);
                return Err(errors);
            };
            match resolve(reference, env) {
                Ok(value) if is_password_of_url(&expanded, closed) => expanded.push_str(&encode_password(&value)),
                Ok(value) => expanded.push_str(&value),
                Err(error) => errors.push(error),
            }
            if must_stop(&expanded, &mut errors) {
                return Err(errors);
            }
            closed
        } else {
            expanded.push('$');
            after
        };
    }
    expanded.push_str(rest);
    if errors.is_empty() { Ok(expanded) } else { Err(errors) }
}

/// Returns whether the text between `before` and `after` is the whole password of a URL.
fn is_password_of_url(before: &str, after: &str) -> bool {
    if !after.starts_with('@') {
        return false;
    }
    let user = before.rsplit_once("://").and_then(|(_, login)| login.strip_suffix(':'));
    user.is_some_and(|user| !user.contains([':', '/']))
}

/// Percent-encodes the characters of a password that would end it in a URL. A password that is already encoded stays
/// as it is.
fn encode_password(password: &str) -> String {
    let is_escape = |rest: &str| rest.len() >= 2 && rest.bytes().take(2).all(|byte| byte.is_ascii_hexdigit());
    let is_encoded =
        password.contains('%') && password.split('%').skip(1).all(is_escape) && !password.contains(['/', '?']);
    let is_text = percent_encoding::percent_decode_str(password).decode_utf8().is_ok_and(|text| !text.contains('\0'));
    if is_encoded && is_text {
        return password.to_owned();
    }
    let mut encoded = String::new();
    for character in password.chars() {
        if "%/?#@,[] ".contains(character) {
            encoded += &format!("%{:02X}", u32::from(character));
        } else {
            encoded.push(character);
        }
    }
    encoded
}

/// Expands only `${env:…}` and `${file:…}`, and leaves every other `$` to the router. The two syntaxes cannot clash,
/// because the name of a regex group has no colon.
///
/// # Errors
/// Returns one error for each reference that cannot be expanded.
pub(super) fn expand_prefixed(text: &str, env: &dyn Environment) -> Result<String, Vec<ExpandError>> {
    let mut parts = text.split("${");
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    let mut errors = Vec::new();
    for part in parts {
        if !part.starts_with("env:") && !part.starts_with("file:") {
            expanded.extend(["${", part]);
            continue;
        }
        let closed = part.split_once('}').ok_or(ExpandError::Unclosed);
        match closed.and_then(|(reference, rest)| Ok(resolve(reference, env)? + rest)) {
            Ok(text) => expanded.push_str(&text),
            Err(error) => errors.push(error),
        }
        if must_stop(&expanded, &mut errors) {
            return Err(errors);
        }
    }
    if errors.is_empty() { Ok(expanded) } else { Err(errors) }
}

/// Returns whether a string has exceeded a limit, and adds the error for its size.
fn must_stop(expanded: &str, errors: &mut Vec<ExpandError>) -> bool {
    let is_too_large = expanded.len() > MAX_VALUE_BYTES;
    if is_too_large {
        errors.push(ExpandError::ValueTooLarge);
    }
    is_too_large || errors.len() > MAX_ERRORS
}

/// Resolves the text between `${` and `}`.
fn resolve(reference: &str, env: &dyn Environment) -> Result<String, ExpandError> {
    if let Some(path) = reference.strip_prefix("file:") {
        return read_value(path, env).map_err(|cause| ExpandError::Unreadable { path: path.to_owned(), cause });
    }
    // `${env:-x}` is the variable `env` with a default.
    let variable = reference.strip_prefix("env:").filter(|rest| !rest.starts_with('-')).unwrap_or(reference);
    let (name, default) = match variable.split_once(":-") {
        Some((name, default)) => (name, Some(default)),
        None => (variable, None),
    };
    if !is_variable_name(name) {
        return Err(ExpandError::Unknown(reference.to_owned()));
    }
    match (env.variable(name), default) {
        (Some(value), None) => Ok(value),
        (Some(value), Some(_)) if !value.is_empty() => Ok(value),
        (_, Some(default)) => Ok(default.to_owned()),
        (None, None) => Err(ExpandError::Unset(name.to_owned())),
    }
}

/// Reads a file and strips the final line break that editors and `echo` add.
pub(super) fn read_value(path: &str, env: &dyn Environment) -> io::Result<String> {
    Ok(walpost_core::util::text_file::without_final_newline(&env.read(Path::new(path))?).to_owned())
}

fn is_variable_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fake::Fake;

    fn env() -> Fake {
        Fake::default()
            .with_variable("HOST", "db1")
            .with_variable("EMPTY", "")
            .with_variable("ODD", "${HOST}$$")
            .with_file("/run/secret", "s3cret\n")
            .with_file("/run/crlf", "a\nb\r\n")
    }

    #[test]
    fn expands_references() {
        let cases = [
            ("", ""),
            ("plain", "plain"),
            ("${HOST}", "db1"),
            ("a-${HOST}-${HOST}-b", "a-db1-db1-b"),
            ("${EMPTY}", ""),
            ("${EMPTY:-x}", "x"),
            ("${NONE:-x:-y}", "x:-y"),
            ("${NONE:-}", ""),
            ("${HOST:-x}", "db1"),
            ("${file:/run/secret}", "s3cret"),
            ("${file:/run/crlf}", "a\nb"),
            ("${ODD}", "${HOST}$$"),
            ("$$", "$"),
            ("$${HOST}", "${HOST}"),
            ("$$${HOST}", "$db1"),
            ("a$b$", "a$b$"),
            ("p$4$ü", "p$4$ü"),
        ];
        for (text, expected) in cases {
            assert_eq!(expand(text, &env()).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn the_password_of_a_url_is_encoded_unless_it_already_is() {
        for (password, expected) in [
            ("q3Zk/8fT+u0=", "q3Zk%2F8fT+u0="),
            ("a?b#c@d,e", "a%3Fb%23c%40d%2Ce"),
            ("100%", "100%25"),
            ("%41/", "%2541%2F"),
            ("a%2Fb", "a%2Fb"),
            ("a%ffb%00", "a%25ffb%2500"),
        ] {
            let env = Fake::default().with_variable("P", password);
            assert_eq!(expand("amqp://u:${P}@h/v", &env).unwrap(), format!("amqp://u:{expected}@h/v"));
            assert_eq!(expand("amqp://h/v:${P}@", &env).unwrap(), format!("amqp://h/v:{password}@"));
            assert_eq!(expand("password=${P}", &env).unwrap(), format!("password={password}"));
        }
    }

    #[test]
    fn a_value_has_a_size_limit() {
        let env = env().with_file("/big", &"x".repeat(1 << 20));
        for expand in [expand, expand_prefixed] {
            assert_eq!(expand(&"${file:/big}".repeat(4), &env).unwrap().len(), MAX_VALUE_BYTES);
            let errors = expand(&"${file:/big}".repeat(50_000), &env).unwrap_err();
            assert!(matches!(errors[..], [ExpandError::ValueTooLarge]), "{errors:?}");
            assert_eq!(expand(&"${file:/none}".repeat(50_000), &env).unwrap_err().len(), MAX_ERRORS + 1);
        }
    }

    #[test]
    fn reports_every_unresolved_reference() {
        let cases: [(&str, &[&str]); 6] = [
            ("${NONE} ${ALSO_NONE}", &["variable NONE is not set", "variable ALSO_NONE is not set"]),
            ("${HOST} ${NONE", &["no closing `}`"]),
            ("${a.b}", &["`${a.b}` is neither"]),
            ("${}", &["`${}` is neither"]),
            ("${1A:-x}", &["`${1A:-x}` is neither"]),
            ("${file:/none}", &["file /none", "cannot read"]),
        ];
        for (text, expected) in cases {
            let errors = expand(text, &env()).unwrap_err();
            let messages = errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
            for part in expected {
                assert!(messages.contains(part), "{text}: {messages}");
            }
        }
    }
}
