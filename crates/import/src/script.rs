//! Finds connector JSON in a shell script, such as the body of a `curl` command. Nothing is executed.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::json;
use super::text::{is_secret, is_variable_name};

/// Returns the connectors in a script. A variable that the script sets to a constant is replaced by it. The others
/// become `${NAME}`, with the default that the script gives them.
///
/// # Errors
/// A connector's JSON is invalid.
pub(crate) fn connectors(text: &str) -> Result<Vec<Value>, String> {
    let (commands, mut bodies) = split_here_documents(text);
    let words = words(&commands);
    bodies.extend(words.iter().cloned());
    for Assignment { name, value, is_default } in assignments(&words) {
        let reference = format!("${{{name}}}");
        // The importer never prints a secret, such as the password in a URL.
        if is_secret(name) || bodies.iter().any(|body| body.contains(&format!(":{reference}@"))) {
            continue;
        }
        let replacement = if is_default { format!("${{{name}:-{value}}}") } else { value.to_owned() };
        for body in &mut bodies {
            *body = body.replace(&reference, &replacement);
        }
    }
    let mut found: Vec<&str> = bodies.iter().filter_map(|body| json_in(body)).collect();
    if found.is_empty() {
        // An `.http` request or a Markdown page has the JSON on separate lines.
        found.extend(text.find("\n{").and_then(|start| json_in(text.get(start..)?)));
    }
    let mut connectors = found.into_iter().map(json::parse_first).collect::<Result<Vec<_>, _>>()?;
    // `PUT /connectors/NAME/config` has the connector's name only in the URL.
    let name =
        words.iter().find_map(|word| word.split_once("/connectors/")?.1.trim_end_matches('/').strip_suffix("/config"));
    if let (Some(name), [connector]) = (name, connectors.as_mut_slice()) {
        *connector = json!({ "name": name, "config": connector.take() });
    }
    Ok(connectors)
}

/// The most variables that get a default, which bounds the work for a large script.
const MAX_DEFAULTS: usize = 100;

struct Assignment<'a> {
    name: &'a str,
    value: &'a str,
    /// Whether the environment's value wins.
    is_default: bool,
}

/// Returns the variables that a script sets once and unconditionally, to a constant, as in `A=x`, `A=${A:-x}` or
/// `: ${A:=x}`.
fn assignments(words: &[String]) -> Vec<Assignment<'_>> {
    let mut assigned: BTreeMap<&str, Vec<Assignment<'_>>> = BTreeMap::new();
    let mut conditional = BTreeSet::new();
    let mut depth = 0_usize;
    let mut follows_test = false;
    for word in words.iter().map(|word| word.trim_end_matches(';')) {
        match word {
            "if" | "case" | "do" | "{" => depth += 1,
            "fi" | "esac" | "done" | "}" => depth = depth.saturating_sub(1),
            _ => {}
        }
        let is_conditional = depth > 0 || follows_test;
        follows_test = matches!(word, "&&" | "||") || (follows_test && word == "export");
        let by_expansion = word.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')?.split_once(":="));
        let Some((name, value)) = by_expansion.or(word.split_once('=')) else { continue };
        let own_default = value.strip_prefix("${").and_then(|rest| rest.strip_prefix(name)?.strip_prefix(":-"));
        let own_default = own_default.and_then(|rest| rest.strip_suffix('}'));
        let is_default = by_expansion.is_some() || own_default.is_some();
        if is_conditional {
            conditional.insert(name);
        }
        if is_variable_name(name) {
            assigned.entry(name).or_default().push(Assignment {
                name,
                value: own_default.unwrap_or(value),
                is_default,
            });
        }
    }
    let is_constant = |value: &str| {
        let is_plain = |character: char| character.is_ascii_alphanumeric() || "._-:/,@".contains(character);
        (1..=255).contains(&value.len()) && value.chars().all(is_plain)
    };
    let mut defaults = Vec::new();
    for (name, values) in assigned {
        if let Ok([only]) = <[Assignment<'_>; 1]>::try_from(values)
            && is_constant(only.value)
            && !conditional.contains(name)
            && name.bytes().all(|byte| !byte.is_ascii_lowercase())
        {
            defaults.push(only);
        }
    }
    defaults.truncate(MAX_DEFAULTS);
    defaults
}

/// Returns `text` from its first JSON object onward, if it contains a connector class.
fn json_in(text: &str) -> Option<&str> {
    let (before, _) = text.split_once("\"connector.class\"")?;
    let is_variable = |at: usize| before.get(..at).is_some_and(|start| start.ends_with('$'));
    text.get(before.match_indices('{').find(|(at, _)| !is_variable(*at))?.0..)
}

/// Separates the commands from the bodies of their here-documents.
fn split_here_documents(text: &str) -> (String, Vec<String>) {
    let (mut commands, mut bodies) = (String::new(), Vec::new());
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        commands.extend([line, "\n"]);
        let Some((_, rest)) = line.split_once("<<").filter(|_| !line.trim_start().starts_with('#')) else { continue };
        let rest = rest.trim_start_matches(['-', ' ']);
        let unquoted = rest.trim_start_matches(['\'', '"', '\\']);
        let delimiter: String = unquoted.chars().take_while(|ch| ch.is_ascii_alphanumeric() || *ch == '_').collect();
        if delimiter.is_empty() {
            continue;
        }
        let body = lines.by_ref().take_while(|line| line.trim() != delimiter).collect::<Vec<_>>().join("\n");
        if rest == unquoted {
            let mut expanded = String::new();
            read_expanding(&mut body.chars().peekable(), None, &mut expanded);
            bodies.push(expanded);
        } else {
            bodies.push(body);
        }
    }
    (commands, bodies)
}

type Chars<'a> = std::iter::Peekable<std::str::Chars<'a>>;

/// Splits commands into words and removes the quoting, as a POSIX shell does.
fn words(commands: &str) -> Vec<String> {
    let (mut words, mut word) = (Vec::new(), String::new());
    let mut chars = commands.chars().peekable();
    while let Some(ch) = chars.next() {
        match ch {
            '\'' => word.extend(chars.by_ref().take_while(|ch| *ch != '\'')),
            '"' => read_expanding(&mut chars, Some('"'), &mut word),
            '\\' => word.extend(chars.next().filter(|ch| *ch != '\n')),
            '$' => read_variable(&mut chars, &mut word),
            '#' if word.is_empty() => while chars.next_if(|ch| *ch != '\n').is_some() {},
            _ if ch.is_whitespace() && word.is_empty() => {}
            _ if ch.is_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(ch),
        }
    }
    words.push(word);
    words
}

/// Reads a double-quoted string up to `end`, or a whole unquoted here-document.
fn read_expanding(chars: &mut Chars<'_>, end: Option<char>, out: &mut String) {
    while let Some(ch) = chars.next().filter(|ch| Some(*ch) != end) {
        match ch {
            '\\' => match chars.next_if(|next| matches!(next, '$' | '\\' | '`' | '\n') || Some(*next) == end) {
                Some('\n') => {}
                escaped => out.push(escaped.unwrap_or(ch)),
            },
            '$' => read_variable(chars, out),
            _ => out.push(ch),
        }
    }
}

/// Rewrites `$NAME` as `${NAME}`, so that the name still ends where its quotes ended it.
fn read_variable(chars: &mut Chars<'_>, out: &mut String) {
    out.push('$');
    if chars.peek().is_some_and(|ch| ch.is_ascii_alphabetic() || *ch == '_') {
        out.push('{');
        out.extend(std::iter::from_fn(|| chars.next_if(|ch| ch.is_ascii_alphanumeric() || *ch == '_')));
        out.push('}');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_under_a_condition_is_no_constant() {
        let script = "A=1\nif [ x ]; then\n B=2\nfi\n[ x ] && export C=3\ncase x in y) D=4;; esac\nf() { E=5; }\nF=6";
        let words = words(script);
        assert_eq!(Vec::from_iter(assignments(&words).iter().map(|assigned| assigned.name)), ["A", "F"]);
    }
}
