//! Converts Debezium's table patterns into table names. Debezium matches whole names case-insensitively, whereas
//! walpost needs exact names.

use super::text::quoted;

/// A parsed `table.include.list`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct TableList {
    /// Plain `schema.table` names, spelled as in the list.
    pub(crate) names: Vec<String>,
    /// Patterns that cannot be reduced to one name.
    pub(crate) patterns: Vec<String>,
}

/// Parses `table.include.list`, a comma-separated list of patterns. An escaped comma is part of a pattern.
pub(crate) fn listed(list: &str) -> TableList {
    let mut listed = TableList::default();
    for pattern in split(list) {
        match plain(&pattern) {
            Some(name) if !listed.names.contains(&name) => listed.names.push(name),
            Some(_) => {}
            None => listed.patterns.push(pattern),
        }
    }
    listed
}

/// Returns the table that a predicate's topic pattern names after the connector's prefix, if it names exactly one.
pub(crate) fn of_topic(pattern: &str, prefix: &str) -> Option<String> {
    let pattern = pattern.trim().trim_start_matches('^').trim_end_matches('$');
    let unescaped = pattern.replace("\\.", ".");
    let table = [format!("{prefix}."), ".*\\.".to_owned(), ".*.".to_owned()]
        .iter()
        .find_map(|start| unescaped.strip_prefix(start.as_str()).or_else(|| pattern.strip_prefix(start.as_str())))?;
    plain(table)
}

/// Splits a list of patterns at its unescaped commas.
pub(crate) fn split(list: &str) -> Vec<String> {
    let mut patterns = vec![String::new()];
    let mut chars = list.chars().peekable();
    while let Some(ch) = chars.next() {
        match (ch, patterns.last_mut()) {
            ('\\', Some(last)) if chars.peek() == Some(&',') => {
                chars.next();
                last.push(',');
            }
            (',', _) => patterns.push(String::new()),
            (ch, Some(last)) => last.push(ch),
            (_, None) => {}
        }
    }
    patterns.iter().map(|pattern| pattern.trim().to_owned()).filter(|pattern| !pattern.is_empty()).collect()
}

/// Returns the table name if the pattern is just a name. Unescaped dots count as literal dots.
fn plain(pattern: &str) -> Option<String> {
    let name =
        pattern.trim_start_matches('^').trim_end_matches('$').replace("\\.", ".").replace("[.]", ".").replace('"', "");
    let (schema, table) = name.split_once('.')?;
    let is_name =
        |part: &str| !part.is_empty() && part.chars().all(|ch| ch.is_alphanumeric() || matches!(ch, '_' | '-' | '$'));
    (is_name(schema) && is_name(table)).then_some(name)
}

/// Formats a table name as the TOML value of `outbox.table`, which is folded to lower case unless it is quoted.
pub(crate) fn as_sql(name: &str) -> String {
    quoted(&sql_name(name.split('.')))
}

/// Joins the parts of a name, and quotes those that need it.
pub fn sql_name<'a>(parts: impl IntoIterator<Item = &'a str>) -> String {
    let parts = parts.into_iter().map(|part| {
        let is_folded = part.chars().all(|ch| ch.is_ascii_lowercase() || ch.is_ascii_digit() || ch == '_')
            && part.starts_with(|first: char| first.is_ascii_lowercase() || first == '_');
        if is_folded { part.to_owned() } else { format!("\"{}\"", part.replace('"', "\"\"")) }
    });
    parts.collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separates_names_from_patterns() {
        for (list, names, patterns) in [
            ("public.outbox", vec!["public.outbox"], vec![]),
            (" public\\.outbox , sales.outbox_.*", vec!["public.outbox"], vec!["sales.outbox_.*"]),
            ("^public.Outbox$,public.outbox,public.outbox", vec!["public.Outbox", "public.outbox"], vec![]),
            ("public[.]outbox", vec!["public.outbox"], vec![]),
            ("public.(a|b)", vec![], vec!["public.(a|b)"]),
            ("public.x{1\\,2}", vec![], vec!["public.x{1,2}"]),
            ("outbox", vec![], vec!["outbox"]),
            ("", vec![], vec![]),
        ] {
            assert_eq!(
                listed(list),
                TableList {
                    names: names.into_iter().map(str::to_owned).collect(),
                    patterns: patterns.into_iter().map(str::to_owned).collect(),
                }
            );
        }
    }

    #[test]
    fn finds_table_in_topic_predicate() {
        for (pattern, expected) in [
            ("app.public.outbox", Some("public.outbox")),
            ("^app\\.public\\.outbox$", Some("public.outbox")),
            (".*\\.public\\.outbox", Some("public.outbox")),
            (".*outbox", None),
            ("app.public.outbox.*", None),
            ("other.public.outbox", None),
        ] {
            assert_eq!(of_topic(pattern, "app").as_deref(), expected, "{pattern}");
        }
    }

    #[test]
    fn quotes_names_that_need_it() {
        for (name, expected) in [
            ("public.outbox", "\"public.outbox\""),
            ("public.Outbox", "'public.\"Outbox\"'"),
            ("my-app.outbox", "'\"my-app\".outbox'"),
        ] {
            assert_eq!(as_sql(name), expected);
        }
    }
}
