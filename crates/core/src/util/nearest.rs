//! "Did you mean" suggestions for mistyped keys, options, properties, columns and tables.

/// Returns the known name closest to `typed`, if one is close enough to be a typo.
///
/// The comparison ignores case and treats `-`, `.` and `_` as equal. A name also matches if one is a prefix of the
/// other, as when the unit is missing.
pub fn nearest<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let typed = folded(typed);
    known
        .into_iter()
        .map(|name| (name, folded(name)))
        .map(|(name, known)| (strsim::osa_distance(&typed, &known), name, known))
        .filter(|(distance, _, known)| *distance <= limit(&typed, known) || is_abbreviation(&typed, known))
        .min_by_key(|(distance, _, _)| *distance)
        .map(|(_, name, _)| name)
}

fn folded(name: &str) -> String {
    name.to_lowercase().replace(['-', '.'], "_")
}

/// Returns the maximum edit distance: a third of the longer name.
fn limit(typed: &str, known: &str) -> usize {
    typed.chars().count().max(known.chars().count()) / 3
}

/// Returns whether one name is a prefix of the other, such as `interval` and `interval_ms`.
fn is_abbreviation(typed: &str, known: &str) -> bool {
    typed.len().min(known.len()) >= 3 && (known.starts_with(typed) || typed.starts_with(known))
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn suggests_for_typos_but_not_for_unrelated_names() {
        let known =
            ["slot", "url", "id", "publication", "connect_timeout_ms", "password_file", "route.by.field", "größe"];
        let cases = [
            ("slto", Some("slot")),
            ("Slot", Some("slot")),
            ("publications", Some("publication")),
            ("publicaton", Some("publication")),
            ("connect-timeout-ms", Some("connect_timeout_ms")),
            ("connect.timeout", Some("connect_timeout_ms")),
            ("password", Some("password_file")),
            ("route.by.feild", Some("route.by.field")),
            ("Größe", Some("größe")),
            ("identity", None),
            ("x", None),
            ("", None),
            ("broker", None),
        ];
        for (typed, expected) in cases {
            assert_eq!(nearest(typed, known), expected, "{typed}");
        }
    }

    #[test]
    fn picks_the_closest_candidate() {
        assert_eq!(nearest("sasl.usernam", ["sasl.user", "sasl.username"]), Some("sasl.username"));
        assert_eq!(nearest("a", []), None);
    }
}
