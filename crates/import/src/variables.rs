//! Rewrites the variable syntax of each host into Connect's `${env:NAME}`, which the rest of the importer reads.
//!
//! | host | variable | with a default | literal `${` |
//! |---|---|---|---|
//! | envsubst, shell, Docker Compose | `${NAME}`, `$NAME` | `${NAME:-x}` | `$${`, `\${` |
//! | Debezium Server (SmallRye Config) | `${NAME}`, `${other.property}` | `${NAME:x}` | `$${`, `\${` |

use super::option_map::OptionMap;
use super::text::{is_secret, is_variable_name};

const REPLACEMENT: &str = "route.topic.replacement";

/// The escapes that hosts need in a replacement, each with the text that it stands for.
const ESCAPES: [(&str, &str); 4] = [("${DOLLAR}", "$"), (r"\$", "$"), (r"$\{", "${"), (r"\}", "}")];

/// The names of Connect's configuration providers, as in `${env:NAME}`.
const PROVIDERS: [&str; 4] = ["env", "file", "dir", "directory"];

/// The longest property that is copied into another, which bounds the size of the result.
const MAX_COPIED_BYTES: usize = 1024;

/// Trims every value and rewrites its variables. In Debezium Server, a variable may also refer to another property.
pub(crate) fn normalized(options: &OptionMap, is_server: bool) -> OptionMap {
    let context = Context { options, is_server };
    OptionMap::new(options.iter().map(|(name, value)| {
        let value = value.trim();
        let value = if name.ends_with(REPLACEMENT) { unescaped_groups(value) } else { value.to_owned() };
        (name.trim().to_owned(), context.rewrite(name, &value, true))
    }))
}

/// Rewrites the variables of a shell or of Compose in one value.
pub(crate) fn from_shell(option: &str, value: &str) -> String {
    Context { options: &OptionMap::default(), is_server: false }.rewrite(option, value, false)
}

/// Undoes the escapes that protect `${routedByValue}` and `$1` from a host. With the escape left in, the replacement
/// is invalid or gives an illegal topic name, so this is safe for every host.
fn unescaped_groups(replacement: &str) -> String {
    let mut unescaped = replacement.to_owned();
    for (escaped, plain) in ESCAPES {
        unescaped = unescaped.replace(escaped, plain);
    }
    // Each host that reads the text may have needed another `$`.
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
            let found = if is_escaped { None } else { self.variable(option, after, follows_properties) };
            let (text, tail) = found.unwrap_or(("$".to_owned(), after));
            rewritten.push_str(&text);
            rest = tail;
        }
        rewritten + rest
    }

    /// Reads a variable, given the text after its `$`. Returns what replaces it, and the remaining text.
    fn variable<'t>(&self, option: &str, text: &'t str, follows_properties: bool) -> Option<(String, &'t str)> {
        let Some(opened) = text.strip_prefix('{') else { return bare(option, text) };
        let (inner, tail) = opened.split_once('}')?;
        let replacement = self.braced(option, inner, follows_properties)?;
        Some((replacement, tail))
    }

    /// Rewrites `${inner}`. Returns `None` if it is a regex group, a Connect reference, or unknown syntax.
    fn braced(&self, option: &str, inner: &str, follows_properties: bool) -> Option<String> {
        let (name, default) = match inner.split_once(':') {
            Some((name, default)) => (name, Some(default)),
            None => (inner, None),
        };
        if PROVIDERS.contains(&name) || inner.contains("${") || self.is_group(option, name) {
            return None;
        }
        if !self.is_server {
            // The colon of a modifier is optional, as in `${NAME-x}`.
            return match name.find(['-', '?']) {
                Some(end) => shell_variable(option, inner.get(..end)?, inner.get(end..)),
                None => shell_variable(option, name, default),
            };
        }
        if let Some(value) = self.options.get(name) {
            let would_leak = is_secret(name) && !is_secret(option);
            if !follows_properties || would_leak || value.len() > MAX_COPIED_BYTES {
                return None;
            }
            return Some(self.rewrite(option, value.trim(), false));
        }
        // MicroProfile Config finds the property `db.host` in the variable `DB_HOST`.
        let variable = name.replace(['.', '-'], "_").to_ascii_uppercase();
        is_variable_name(&variable).then(|| reference(option, &variable, default))
    }

    /// Returns whether a name in this option refers to a group of the router's regex.
    fn is_group(&self, option: &str, name: &str) -> bool {
        if name == "routedByValue" {
            return true;
        }
        let Some(prefix) = option.strip_suffix(REPLACEMENT) else { return false };
        let Some(regex) = self.options.get(&format!("{prefix}route.topic.regex")) else { return false };
        regex.contains(&format!("(?<{name}>"))
    }
}

/// Rewrites a shell's `${NAME}` or `${NAME:modifier}`.
fn shell_variable(option: &str, name: &str, modifier: Option<&str>) -> Option<String> {
    let looks_like_variable = is_upper_case(name) || (name.contains('_') && modifier.is_none());
    if !looks_like_variable || !is_variable_name(name) {
        return None;
    }
    let default = match modifier {
        // `${NAME:+x}` is an alternative, which Connect cannot express.
        Some(text) if text.starts_with('+') => return None,
        // `${NAME:?message}` has no default.
        Some(text) if text.starts_with('?') => None,
        Some(text) => Some(text.strip_prefix(['-', '=']).unwrap_or(text)),
        None => None,
    };
    Some(reference(option, name, default))
}

/// Reads `$NAME`, given the text after the `$`. Returns the reference and the remaining text.
fn bare<'t>(option: &str, text: &'t str) -> Option<(String, &'t str)> {
    let ends_name = |ch: char| !ch.is_ascii_alphanumeric() && ch != '_';
    let end = text.find(ends_name).unwrap_or(text.len());
    let (name, tail) = text.split_at(end);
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
pub(crate) fn is_unresolved(value: &str, is_replacement: bool) -> bool {
    let has_variable = !is_replacement && has_variable_without_provider(value);
    let has_template = ["{{", "$(", "#{"].iter().any(|syntax| value.contains(syntax));
    let has_comment = value.contains(" #");
    has_variable || has_template || has_comment || is_wrapped(value)
}

fn has_variable_without_provider(value: &str) -> bool {
    value.split("${").skip(1).any(|rest| {
        let inner = rest.split('}').next().unwrap_or_default();
        !inner.contains(':')
    })
}

fn is_wrapped(value: &str) -> bool {
    const PAIRS: [(char, char); 4] = [('<', '>'), ('"', '"'), ('\'', '\''), ('%', '%')];
    PAIRS.iter().any(|&(open, close)| value.starts_with(open) && value.ends_with(close))
}
