//! Parses `synchronous_standby_names`. The server has validated the value, so no syntax errors are reported.

/// `[FIRST] n (names)`, `ANY n (names)`, or a plain list of names.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct StandbyNames {
    pub(super) is_quorum: bool,
    /// How many standbys a commit waits for.
    pub(super) count: usize,
    names: Vec<String>,
}

impl StandbyNames {
    pub(super) fn parse(setting: &str) -> Self {
        let (mut prefix, mut names, mut word) = (Vec::new(), Vec::new(), String::new());
        let mut is_quoted = false;
        let mut characters = setting.chars().chain([' ']).peekable();
        while let Some(character) = characters.next() {
            match character {
                '"' if is_quoted && characters.next_if_eq(&'"').is_some() => word.push('"'),
                '"' => is_quoted = !is_quoted,
                _ if is_quoted || !(character.is_ascii_whitespace() || "(),".contains(character)) => {
                    word.push(character);
                }
                _ => {
                    if !word.is_empty() {
                        names.push(std::mem::take(&mut word));
                    }
                    if character == '(' {
                        prefix = std::mem::take(&mut names);
                    }
                }
            }
        }
        Self {
            is_quorum: prefix.first().is_some_and(|method| method.eq_ignore_ascii_case("any")),
            count: prefix.last().and_then(|count| count.parse().ok()).unwrap_or(1),
            names,
        }
    }

    /// The position of the first entry that matches an `application_name`. A lower one is preferred.
    pub(super) fn priority(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|entry| entry == "*" || entry.eq_ignore_ascii_case(name))
    }

    pub(super) fn has_wildcard(&self) -> bool {
        self.lists("*")
    }

    pub(super) fn lists(&self, name: &str) -> bool {
        self.names.iter().any(|entry| entry.eq_ignore_ascii_case(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_every_form() {
        let cases: &[(&str, bool, usize, &[&str])] = &[
            ("", false, 1, &[]),
            ("*", false, 1, &["*"]),
            ("a,b , 3", false, 1, &["a", "b", "3"]),
            ("2(a,*)", false, 2, &["a", "*"]),
            ("first 3 ( a )", false, 3, &["a"]),
            ("Any 2 (\"pg-1\", \"a \"\"(b),*\")", true, 2, &["pg-1", "a \"(b),*"]),
            ("\"any\"", false, 1, &["any"]),
        ];
        for &(setting, is_quorum, count, names) in cases {
            let names = names.iter().map(ToString::to_string).collect();
            assert_eq!(StandbyNames::parse(setting), StandbyNames { is_quorum, count, names }, "{setting}");
        }
    }
}
