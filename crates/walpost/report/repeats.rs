//! Recognizes findings that say the same about different tables or topics.

use walpost_core::problem::finding::Finding;

/// The number of names that stand for a long list.
const EXAMPLES: usize = 3;

/// Returns the first names, and the number of the others.
pub(crate) fn first_few(names: &[String]) -> String {
    match names.split_at_checked(EXAMPLES) {
        Some((first, rest)) if rest.len() > 1 => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Returns what a finding says without its subject and its numbers. One code can have several messages and causes, and none
/// of those may hide another.
pub(crate) fn gist(finding: &Finding) -> String {
    let text = finding.message_with_cause();
    let mut gist = finding.code.to_string();
    for code in finding.codes_of_cause() {
        gist += &code.to_string();
    }
    let subject = finding.subject.to_string();
    let names: Vec<&str> = subject.split(|character: char| !character.is_alphanumeric()).collect();
    for word in text.split_whitespace() {
        let word = word.trim_end_matches([',', ':', ';', '.']);
        let mut parts = word.split(|character: char| !character.is_alphanumeric()).filter(|part| !part.is_empty());
        let is_own_name = parts.any(|part| names.contains(&part));
        // A quoted name, such as a column's, counts unless it comes from the subject.
        let is_word = word.starts_with('"') || word.chars().all(char::is_alphabetic);
        if is_word && !is_own_name {
            gist.push(' ');
            // A count decides between singular and plural.
            gist += word.trim_end_matches('s');
        }
    }
    gist
}

#[cfg(test)]
mod tests {
    use walpost_core::codes;
    use walpost_core::problem::subject::Subject;

    use super::*;

    #[test]
    fn gist_ignores_names_and_numbers_but_not_words_or_causes() {
        let of = |subject: &str, message: &str| {
            Finding::warning(codes::DESTINATION_UNSAFE, Subject::other(subject), message, "")
        };
        let first = of("outbox acme.outbox", "the schema acme has 1 trigger on acme.outbox");
        assert_eq!(gist(&first), gist(&of("outbox zeta.outbox", "the schema zeta has 20 triggers on zeta.outbox")));
        assert_ne!(gist(&first), gist(&of("outbox zeta.outbox", "the schema zeta has 1 rule on zeta.outbox")));
        assert_ne!(
            gist(&first.clone().because(walpost_core::problem::Problem::new(codes::TOPIC_MISSING, "a"))),
            gist(&first.because(walpost_core::problem::Problem::new(codes::TOPIC_NOT_AUTHORIZED, "a")))
        );
        assert_ne!(gist(&of("o1", "no column \"aggregateid\"")), gist(&of("o2", "no column \"payload\"")));
        assert_eq!(gist(&of("topic \"a.b\"", "\"a.b\" is gone")), gist(&of("topic \"c\"", "\"c\" is gone")));
    }

    #[test]
    fn long_list_ends_in_a_count() {
        let names = |count: u32| Vec::from_iter((1..=count).map(|number| number.to_string()));
        assert_eq!(first_few(&names(4)), "1, 2, 3, 4");
        assert_eq!(first_few(&names(500)), "1, 2, 3 and 497 more");
    }
}
