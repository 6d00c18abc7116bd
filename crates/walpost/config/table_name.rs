//! Parses a table name in SQL syntax into the name that PostgreSQL stores in its catalog.
//!
//! It follows "Identifiers and Key Words" in the PostgreSQL manual: unquoted parts are folded to lower case, quoted
//! parts are kept, `""` inside quotes is one quote, and an identifier has at most 63 bytes. PostgreSQL truncates a
//! longer identifier, but this parser rejects it.

use walpost_core::table::TableName;

/// `NAMEDATALEN - 1`.
pub(super) const MAX_NAME_BYTES: usize = 63;

/// The schema of an unqualified name.
const DEFAULT_SCHEMA: &str = "public";

/// A table name, and whether the input included its schema.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Parsed {
    pub(crate) name: TableName,
    pub(crate) has_schema: bool,
}

/// Parses `table`, `schema.table` or `"Schema"."Table"`.
///
/// # Errors
/// Returns a message that says why the name is invalid and how to fix it.
pub(crate) fn parse(text: &str) -> Result<Parsed, String> {
    let mut parts = Vec::new();
    let mut rest = text;
    loop {
        let (part, after) = identifier(rest, text)?;
        parts.push(part);
        match after.strip_prefix('.') {
            Some(next) => rest = next,
            None if after.is_empty() => break,
            None => return Err(needs_quotes_error(after, text)),
        }
    }
    let mut parts = parts.into_iter();
    match (parts.next(), parts.next(), parts.next()) {
        (Some(table), None, _) => {
            Ok(Parsed { name: TableName { schema: DEFAULT_SCHEMA.to_owned(), table }, has_schema: false })
        }
        (Some(schema), Some(table), None) => Ok(Parsed { name: TableName { schema, table }, has_schema: true }),
        _ => Err(format!("`{text}` has more than two parts; use schema.table, and set the database in source.url")),
    }
}

/// Parses a table name in which `*` may appear anywhere.
///
/// # Errors
/// Returns a message that says why the pattern is invalid and how to fix it.
pub(super) fn parse_pattern(text: &str) -> Result<Parsed, String> {
    // A private-use character, which needs no quotes, stands in for `*` during parsing.
    const STAR: &str = "\u{E000}";
    let restore = |text: String| text.replace(STAR, "*");
    let Parsed { name: TableName { schema, table }, has_schema } = parse(&text.replace('*', STAR)).map_err(restore)?;
    Ok(Parsed { name: TableName { schema: restore(schema), table: restore(table) }, has_schema })
}

/// Parses the identifier at the start of `rest`, and returns it with the remaining text.
fn identifier<'a>(rest: &'a str, whole: &str) -> Result<(String, &'a str), String> {
    let (name, after) = match rest.strip_prefix('"') {
        Some(quoted) => quoted_identifier(quoted)
            .ok_or_else(|| format!("`{whole}` has an unclosed double quote; close it, as in \"Schema\".\"Table\""))?,
        None => {
            let end = rest.find(|c: char| !is_unquoted(c)).unwrap_or(rest.len());
            let (name, after) = rest.split_at(end);
            if name.starts_with(|first: char| first.is_ascii_digit() || first == '$') {
                return Err(needs_quotes_error(rest, whole));
            }
            (name.to_ascii_lowercase(), after)
        }
    };
    match name.len() {
        0 if after.is_empty() || after.starts_with('.') => {
            Err(format!("`{whole}` has an empty schema or table name; use schema.table, such as public.outbox"))
        }
        0 => Err(needs_quotes_error(after, whole)),
        length if length > MAX_NAME_BYTES => Err(format!(
            "`{name}` is {length} bytes long, but PostgreSQL allows at most {MAX_NAME_BYTES}; use the truncated name \
             from the catalog"
        )),
        _ if name.contains('\0') => Err(format!("`{}` contains a zero byte; remove it", whole.escape_debug())),
        _ => Ok((name, after)),
    }
}

/// Parses the text after an opening quote. Returns the identifier and the text after its closing quote.
fn quoted_identifier(mut rest: &str) -> Option<(String, &str)> {
    let mut name = String::new();
    loop {
        let (part, after) = rest.split_once('"')?;
        name.push_str(part);
        match after.strip_prefix('"') {
            Some(more) => {
                name.push('"');
                rest = more;
            }
            None => return Some((name, after)),
        }
    }
}

fn is_unquoted(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '$') || !c.is_ascii()
}

fn needs_quotes_error(after: &str, whole: &str) -> String {
    let unexpected = after.chars().next().unwrap_or_default();
    format!(
        "`{}` contains `{}` outside double quotes; quote that part, as in \"my-schema\".\"Order.Outbox\"",
        whole.escape_debug(),
        unexpected.escape_debug()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_sql_identifier_rules() {
        let cases = [
            ("public.outbox", "public", "outbox"),
            ("Public.OutBox", "public", "outbox"),
            ("outbox", "public", "outbox"),
            (r#""Order"."Outbox""#, "Order", "Outbox"),
            (r#"app."Order.Outbox""#, "app", "Order.Outbox"),
            (r#""a""b".c"#, "a\"b", "c"),
            (r#""my schema".t1$"#, "my schema", "t1$"),
            ("größe._x", "größe", "_x"),
        ];
        for (text, schema, table) in cases {
            let parsed = parse(text).unwrap();
            assert_eq!(parsed.name, TableName { schema: schema.to_owned(), table: table.to_owned() }, "{text}");
            assert_eq!(parsed.has_schema, text.contains("\".") || text.contains('.'), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_names() {
        let long = "a".repeat(64);
        let cases = [
            ("", "empty schema or table name"),
            (".", "empty schema or table name"),
            ("public.", "empty schema or table name"),
            (".outbox", "empty schema or table name"),
            (r#""""#, "empty schema or table name"),
            ("a.b.c", "more than two parts"),
            (r#""Order"#, "unclosed double quote"),
            ("my-outbox", "contains `-`"),
            ("public outbox", "contains ` `"),
            (" public.outbox", "contains ` `"),
            ("1table", "contains `1`"),
            (r#""a"b"#, "contains `b`"),
            ("a\0", "contains `\\0`"),
            ("\"a\0\"", "zero byte"),
            (long.as_str(), "64 bytes"),
        ];
        for (text, part) in cases {
            let reason = parse(text).unwrap_err();
            assert!(reason.contains(part), "{text:?}: {reason}");
        }
    }
}
