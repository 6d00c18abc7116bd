//! Rewrites the variable syntax of each host into Connect's `${env:NAME}`, which the rest of the importer reads.
//!
//! | host | variable | with a default | literal `${` |
//! |---|---|---|---|
//! | envsubst, shell, Docker Compose | `${NAME}`, `$NAME` | `${NAME:-x}` | `$${`, `\${` |
//! | Debezium Server (SmallRye Config) | `${NAME}`, `${other.property}` | `${NAME:x}` | `$${`, `\${` |

use super::option_map::OptionMap;
use super::text::{is_secret, is_variable_name};

const REPLACEMENT: &str = "route.topic.replacement";

/// Trims every value and rewrites its variables. In Debezium Server, a variable may also refer to another property.
pub(super) fn normalized(options: &OptionMap, is_server: bool) -> OptionMap {
    let context = Context { options, is_server };
    OptionMap::new(options.iter().map(|(name, value)| {
        let value = value.trim();
        let value = if name.ends_with(REPLACEMENT) { unescaped_groups(value) } else { value.to_owned() };
        (name.trim().to_owned(), context.rewrite(name, &value, true))
    }))
}

/// Undoes the escapes that protect `${routedByValue}` and `$1` from a host. With the escape left in, the replacement
/// is invalid or gives an illegal topic name, so this is safe for every host.
fn unescaped_groups(replacement: &str) -> String {
    let unescaped = replacement.replace("${DOLLAR}", "$").replace("\\$", "$").replace("$\\{", "${").replace("\\}", "}");
    let mut chars: Vec<char> = unescaped.chars().collect();
    chars.dedup_by(|one, other| *one == '$' && *other == '$');
    chars.into_iter().collect()
}

struct Context<'a> {
    options: &'a OptionMap,
    is_server: bool,
}

impl Context<'_> {
    /// Properties that refer to other properties are followed for one step only.
    fn rewrite(&self, option: &str, value: &str, follows_properties: bool) -> String {
        let mut rewritten = String::new();
        let mut rest = value;
        while let Some((before, after)) = rest.split_once('$') {
            rewritten.push_str(before);
            let is_escaped = rewritten.ends_with(['$', '\\']);
            if is_escaped && self.is_server && after.starts_with('{') {
                rewritten.pop();
            }
            let found = match after.strip_prefix('{') {
                _ if is_escaped => None,
                Some(opened) => opened
                    .split_once('}')
                    .and_then(|(inner, tail)| Some((self.braced(option, inner, follows_properties)?, tail))),
                None => bare(option, after),
            };
            let (text, tail) = found.unwrap_or(("$".to_owned(), after));
            rewritten.push_str(&text);
            rest = tail;
        }
        rewritten + rest
    }

    /// Rewrites `${inner}`. Returns `None` if it is a regex group, a Connect reference, or unknown syntax.
    fn braced(&self, option: &str, inner: &str, follows_properties: bool) -> Option<String> {
        let (name, default) = inner.split_once(':').map_or((inner, None), |(name, default)| (name, Some(default)));
        let is_provider = ["env", "file", "dir", "directory"].contains(&name);
        if is_provider || inner.contains("${") || self.is_group(option, name) {
            return None;
        }
        if !self.is_server {
            let is_variable = is_upper_case(name) || (name.contains('_') && default.is_none());
            // `${NAME:?message}` has no default, and `${NAME:+x}` is not a default.
            let default = default.filter(|text| !text.starts_with('?'));
            let is_known = is_variable_name(name) && !default.is_some_and(|text| text.starts_with('+'));
            let default = default.map(|text| text.strip_prefix(['-', '=']).unwrap_or(text));
            return (is_variable && is_known).then(|| reference(option, name, default));
        }
        if let Some(value) = self.options.get(name) {
            let may_copy = follows_properties && value.len() <= 1024 && (is_secret(option) || !is_secret(name));
            return may_copy.then(|| self.rewrite(option, value.trim(), false));
        }
        // MicroProfile Config finds the property `db.host` in the variable `DB_HOST`.
        let variable = name.replace(['.', '-'], "_").to_ascii_uppercase();
        is_variable_name(&variable).then(|| reference(option, &variable, default))
    }

    fn is_group(&self, option: &str, name: &str) -> bool {
        let regex =
            option.strip_suffix(REPLACEMENT).map(|start| self.options.get(&format!("{start}route.topic.regex")));
        name == "routedByValue" || regex.flatten().is_some_and(|regex| regex.contains(&format!("(?<{name}>")))
    }
}

/// Reads `$NAME`, given the text after the `$`. Returns the reference and the remaining text.
fn bare<'t>(option: &str, text: &'t str) -> Option<(String, &'t str)> {
    let (name, tail) =
        text.split_at(text.find(|ch: char| !ch.is_ascii_alphanumeric() && ch != '_').unwrap_or(text.len()));
    // A password may contain a `$`, and no part of it may be printed as the name of a variable.
    let is_variable = is_upper_case(name) && name.len() > 2 && !is_secret(option);
    is_variable.then(|| (reference(option, name, None), tail))
}

fn is_upper_case(name: &str) -> bool {
    is_variable_name(name) && !name.bytes().any(|byte| byte.is_ascii_lowercase())
}

/// Formats a variable as a Connect reference. A secret's default is dropped, because the importer never prints secrets.
fn reference(option: &str, name: &str, default: Option<&str>) -> String {
    match default.filter(|_| !is_secret(option) && !is_secret(name)) {
        Some(default) => format!("${{env:{name}:-{default}}}"),
        None => format!("${{env:{name}}}"),
    }
}

/// Returns whether a normalized value still contains template syntax, or quotes or a comment that a properties file
/// treats as part of the value.
///
/// In a replacement string, `${name}` is a regex group.
pub(super) fn is_unresolved(value: &str, is_replacement: bool) -> bool {
    let mut variables = value.split("${").skip(1).map(|rest| rest.split('}').next().unwrap_or_default());
    let has_variable = variables.any(|inner| !inner.contains(':')) && !is_replacement;
    let is_wrapped = [('<', '>'), ('"', '"'), ('\'', '\''), ('%', '%')]
        .iter()
        .any(|(open, close)| value.starts_with(*open) && value.ends_with(*close));
    has_variable || is_wrapped || ["{{", "$(", "#{", " #"].iter().any(|syntax| value.contains(syntax))
}
