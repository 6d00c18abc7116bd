//! Checks patterns and replacements against the results of JDK 17.

use super::{Pattern, RegexError, Replacement};

/// The pattern, the input, whether the whole input matches, the replacement, and the input with its first match
/// replaced.
type Case<'a> = (&'a str, &'a str, bool, &'a str, &'a str);

fn assert_cases(cases: &[Case<'_>]) {
    for (pattern, input, matches, replacement, result) in cases {
        let compiled = Pattern::new(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
        let parsed = Replacement::new(replacement, &compiled).unwrap_or_else(|error| panic!("{replacement}: {error}"));
        assert_eq!(compiled.matches(input), Ok(*matches), "{pattern} on {input:?}");
        let replaced = match compiled.find(input).unwrap() {
            Some(found) => parsed.replace(input, &found),
            None => (*input).to_owned(),
        };
        assert_eq!(replaced, *result, "{pattern} on {input:?} by {replacement}");
    }
}

fn pattern_error(pattern: &str) -> RegexError {
    match Pattern::new(pattern) {
        Err(error) => error,
        Ok(_) => panic!("{pattern} should be rejected"),
    }
}

#[test]
fn find_may_match_less_than_the_whole_input() {
    assert_cases(&[
        ("(?<routedByValue>.*)", "Order", true, "outbox.event.${routedByValue}", "outbox.event.Order"),
        ("(?<routedByValue>.*)", "", true, "outbox.event.${routedByValue}", "outbox.event."),
        ("Or|Order", "Order", true, "X", "Xder"),
        ("(Or)(.*)", "Order", true, "$2.$1.events", "der.Or.events"),
        ("a*?", "aaa", true, "X", "Xaaa"),
        ("(a|ab)(c|bcd)(d*)", "abcd", true, "$1-$2-$3", "a-bcd-"),
        ("b", "abc", false, "[$0]", "a[b]c"),
    ]);
}

#[test]
fn dot_excludes_java_line_terminators() {
    for terminator in ["\n", "\r", "\u{85}", "\u{2028}", "\u{2029}"] {
        let input = format!("a{terminator}b");
        assert_cases(&[
            (".*", &input, false, "X", &format!("X{terminator}b")),
            ("(?s).*", &input, true, "X", "X"),
            ("(?d).*", &input, terminator != "\n", "X", &format!("X{}", if terminator == "\n" { "\nb" } else { "" })),
        ]);
    }
    assert_cases(&[(".", "\u{b}", true, "X", "X"), (".", "😀", true, "X", "X")]);
}

#[test]
fn dollar_matches_before_final_line_terminator() {
    assert_cases(&[
        ("a$", "a", true, "X", "X"),
        ("a$", "a\n", false, "X", "X\n"),
        ("a$", "a\r\n", false, "X", "X\r\n"),
        ("a$", "a\u{2028}", false, "X", "X\u{2028}"),
        ("a$", "a\n\n", false, "X", "a\n\n"),
        ("\r$", "\r\n", false, "X", "\r\n"),
        ("(?d)a$", "a\r", false, "X", "a\r"),
        ("a\\Z", "a\n", false, "X", "X\n"),
        ("a\\z", "a\n", false, "X", "a\n"),
        ("(?m)a$", "a\nb", false, "X", "X\nb"),
        ("(?m)^b", "a\nb", false, "X", "a\nX"),
        ("(?m)^b", "a\r\nb", false, "X", "a\r\nX"),
        ("(?m)^", "", false, "X", ""),
        ("(?m)^$", "a\n", false, "X", "a\n"),
        ("(?dm)^b", "a\rb", false, "X", "a\rb"),
        ("^b", "a\nb", false, "X", "a\nb"),
        ("\\Ga", "aa", false, "X", "Xa"),
    ]);
}

#[test]
fn predefined_classes_default_to_ascii() {
    assert_cases(&[
        ("\\d", "\u{663}", false, "X", "\u{663}"),
        ("\\w+", "éab", false, "X", "éX"),
        ("\\s", "\u{a0}", false, "X", "\u{a0}"),
        ("\\s", "\u{b}", true, "X", "X"),
        ("\\W", "é", true, "X", "X"),
        ("\\h", "\u{180e}", true, "X", "X"),
        ("\\H", "\u{3000}", false, "X", "\u{3000}"),
        ("\\v", "\u{85}", true, "X", "X"),
        ("\\R", "\r\n", true, "X", "X"),
        ("\\R\\n", "\r\n", true, "X", "X"),
        ("\\R{2}", "\r\n", false, "X", "\r\n"),
        ("(?U)\\d\\w\\s", "\u{663}é\u{2003}", true, "X", "X"),
        ("\\bb\\B", "a bc", false, "X", "a Xc"),
    ]);
}

#[test]
fn supports_posix_category_and_script_properties() {
    assert_cases(&[
        ("\\p{Alpha}", "é", false, "X", "é"),
        ("\\p{L}\\pL\\p{IsL}", "éaß", true, "X", "X"),
        ("\\P{Lu}", "É", false, "X", "É"),
        ("\\p{IsGreek}\\p{script=Latin}\\p{sc=Cyrl}", "αbж", true, "X", "X"),
        ("[\\p{Punct}&&[^_]]+", "._-", false, "X", "X_-"),
        ("(?i)\\p{Lower}", "A", true, "X", "X"),
        ("\\p{gc=Nd}", "\u{663}", true, "X", "X"),
        ("\\p{L1}", "ÿ", true, "X", "X"),
    ]);
}

#[test]
fn supports_class_union_and_intersection() {
    assert_cases(&[
        ("[a-z&&[^b]]+", "abc", false, "X", "Xbc"),
        ("[a-c[x-z]]+", "axd", false, "X", "Xd"),
        ("[a-f&&b-g&&c-h]", "c", true, "X", "X"),
        ("[a-f&&[b]c&&d]", "c", false, "X", "c"),
        ("[a&&^b]", "^", false, "X", "^"),
        ("[]a]+", "]a", true, "X", "X"),
        ("[^]a]", "]", false, "X", "]"),
        ("[a-]+", "a-", true, "X", "X"),
        ("[\\d-z]+", "1-z5", true, "X", "X"),
        ("[&&a]", "a", true, "X", "X"),
        ("[a&b]+", "a&b", true, "X", "X"),
        ("[\\Qa-z]\\E]+", "a-z]b", false, "X", "Xb"),
        ("[\\v-\\x10]", "\u{c}", true, "X", "X"),
        ("[.$(]+", ".$(", true, "X", "X"),
        ("[é-ü]", "ö", true, "X", "X"),
    ]);
}

#[test]
fn supports_character_escapes() {
    assert_cases(&[
        ("\\u0041\\x42\\x{43}\\0104\\0105", "ABCDE", true, "X", "X"),
        ("\\uD83D\\uDE00\\x{1F600}", "😀😀", true, "X", "X"),
        ("\\cA\\e\\a\\f\\t", "\u{1}\u{1b}\u{7}\u{c}\t", true, "X", "X"),
        ("\\0477", "'7", true, "X", "X"),
        ("\\0400", " 0", true, "X", "X"),
        ("\\Qa.b\\E*", "a.bbb", true, "X", "X"),
        ("a\\Q\\E*", "aaa", true, "X", "X"),
        ("\\Q\\\\E", "\\", true, "X", "X"),
        ("\\.\\-\\_\\é", ".-_é", true, "X", "X"),
        ("]}", "]}", true, "X", "X"),
    ]);
}

#[test]
fn inline_flags_apply_until_their_group_ends() {
    assert_cases(&[
        ("(?i)order(.*)", "OrDeRs", true, "x.$1", "x.s"),
        ("(?i)é", "É", false, "X", "É"),
        ("(?i)k", "\u{212a}", false, "X", "\u{212a}"),
        ("(?iu)[A-Z]k", "\u{17f}\u{212a}", true, "X", "X"),
        ("(?i)[b-d]", "C", true, "X", "X"),
        ("(?i)[^b-d]", "C", false, "X", "C"),
        ("(?:(?i)a)b", "AB", false, "X", "AB"),
        ("a(?i)b|c", "C", true, "X", "X"),
        ("a(?i:b)c", "aBc", true, "X", "X"),
        ("(?i)a(?-i)b", "Ab", true, "X", "X"),
        ("(?x) a b # c\n d", "abd", true, "X", "X"),
        ("(?x)\\ a\\#", " a#", true, "X", "X"),
        ("(?x)a + b", "aab", true, "X", "X"),
    ]);
}

#[test]
fn quantifiers_are_greedy_lazy_or_possessive() {
    assert_cases(&[
        ("a{2}", "aaa", false, "X", "Xa"),
        ("a{2,}", "aaa", true, "X", "X"),
        ("a{1,2}?", "aaa", false, "X", "Xaa"),
        ("a*+a", "aaa", false, "X", "aaa"),
        ("(?:.+){2}+", "ab", false, "X", "ab"),
        ("(?>a|ab)c", "abc", false, "X", "abc"),
        ("(?:a|b)+", "abc", false, "X", "Xc"),
        ("(a)|b", "b", true, "[$1]", "[]"),
        ("(?:(a)|b)*", "ab", true, "$1", "a"),
        ("(\\S+?)*", "abc", true, "$1", "c"),
        ("(?:a?b??)*", "abab", true, "X", "Xbab"),
    ]);
}

#[test]
fn supports_lookaround_and_backreferences() {
    assert_cases(&[
        ("(?=Order).*", "Orders", true, "X", "X"),
        ("(?!Order).*", "Orders", false, "X", "OX"),
        ("(?<=a)b", "ab", false, "X", "aX"),
        ("(?<!a)b", "ab", false, "X", "ab"),
        ("(?<=a{1,3})b", "aab", false, "X", "aaX"),
        ("(.)\\1", "aa", true, "X", "X"),
        ("(?<q>['\"]).*\\k<q>", "'a\"'", true, "$1", "'"),
        ("(a)\\11", "aa1", true, "X", "X"),
    ]);
}

#[test]
fn replacement_uses_longest_valid_group_number() {
    assert_cases(&[
        ("(a)(b)", "ab", true, "$12", "a2"),
        ("(a)(b)", "ab", true, "$2$1$0", "baab"),
        ("(a)(b)(c)(d)(e)(f)(g)(h)(i)(j)(k)", "abcdefghijk", true, "$11-$110", "k-k0"),
        ("(?<x1>a)", "a", true, "${x1}x", "ax"),
        ("a", "a", true, "\\$1\\\\\\x", "$1\\x"),
        ("a", "a", true, "é😀\\é", "é😀é"),
        ("a", "a", true, "", ""),
    ]);
}

#[test]
fn rejects_invalid_and_untranslatable_patterns_with_position() {
    let cases = [
        ("(", 1, "not closed"),
        ("a)", 2, "has no matching"),
        ("a(?<1>b)", 5, "a group name must"),
        ("(?<a>b)(?<a>c)", 11, "already in use"),
        ("(?<a-b>c)", 4, "a group name must"),
        ("a**", 3, "\"*\" has nothing to repeat"),
        ("a{2}{3}", 5, "cannot follow another quantifier"),
        ("a{,3}", 2, "does not start a valid quantifier"),
        ("{", 1, "\"{\" has nothing to repeat"),
        ("a{3,2}", 2, "below its lower"),
        ("a{99999999999}", 2, "too large"),
        ("^*", 2, "zero-width"),
        ("(a*)*", 5, "can be empty"),
        ("(?<=a+)b", 6, "upper bound"),
        ("(a)(?<!\\1)b", 8, "backreference"),
        ("[a", 1, "not closed"),
        ("[]", 1, "not closed"),
        ("x[z-a]", 3, "ends before it begins"),
        ("[a-\\d]", 2, "not a single character"),
        ("[a&&]", 3, "no right operand"),
        ("[a&&[b]&]", 8, "single \"&\""),
        ("(?x)[a b]", 7, "(?x)"),
        ("\\", 1, "escapes nothing"),
        ("a\\y", 2, "\\y"),
        ("[\\1]", 2, "\\1"),
        ("\\E", 1, "\\E"),
        ("\\X", 1, "\\X"),
        ("\\N{SPACE}", 1, "\\N"),
        ("\\b{g}", 1, "\\b{"),
        ("\\x4", 1, "two hexadecimal digits"),
        ("\\x{110000}", 1, "two hexadecimal digits"),
        ("\\u004", 1, "four hexadecimal digits"),
        ("\\uD83D", 1, "surrogate"),
        ("\\08", 1, "octal"),
        ("\\c", 3, "\\c"),
        ("\\p{javaLowerCase}", 3, "\"javaLowerCase\""),
        ("\\p{InGreek}", 3, "\"InGreek\""),
        ("\\p{Nope}", 3, "\"Nope\""),
        ("\\p{L", 3, "not closed"),
        ("\\p", 3, "\"\""),
        ("(?U)\\p{Alpha}", 7, "\"Alpha\""),
        ("(?c)a", 3, "canonical"),
        ("(?y)a", 3, "unknown"),
        ("(?'a'b)", 3, "unknown"),
        ("\\1(a)", 1, "group 1"),
        ("(a\\1)", 3, "group 1"),
        ("(a)\\2", 4, "group 2"),
        ("\\k<a>", 1, "\"a\""),
        ("\\ka", 1, "\\k"),
        ("(?i)(a)\\1", 8, "(?i)"),
        ("(?iu)é", 6, "(?iu)"),
    ];
    for (pattern, position, part) in cases {
        match pattern_error(pattern) {
            RegexError::At { position: found, message } => {
                assert!(message.contains(part), "{pattern}: {message}");
                assert_eq!(found, position, "{pattern}: {message}");
            }
            RegexError::Compile(message) => panic!("{pattern}: {message}"),
        }
    }
}

#[test]
fn rejects_oversized_and_deeply_nested_patterns() {
    assert!(
        matches!(pattern_error("(?:\\w{1000}){1000}"), RegexError::Compile(message) if message.contains("too large"))
    );
    let deep = format!("{}a{}", "(".repeat(100), ")".repeat(100));
    assert!(pattern_error(&deep).to_string().contains("nested more than"));
    let deep = format!("{}a{}", "[".repeat(10_000), "]".repeat(10_000));
    assert!(pattern_error(&deep).to_string().contains("nested more than"));
}

#[test]
fn rejects_invalid_replacements_with_position() {
    let cases = [
        ("a$", 2, "neither a number"),
        ("a\\", 2, "escapes nothing"),
        ("$x", 1, "neither a number"),
        ("$2", 1, "group count of 1"),
        ("${", 1, "not closed"),
        ("${}", 1, "\"\""),
        ("${y}", 1, "\"y\""),
        ("${x", 1, "not closed"),
        ("${x y}", 1, "not closed"),
    ];
    let pattern = Pattern::new("(?<x>a)").unwrap();
    for (text, position, part) in cases {
        match Replacement::new(text, &pattern) {
            Err(RegexError::At { position: found, message }) => {
                assert!(message.contains(part), "{text}: {message}");
                assert_eq!(found, position, "{text}: {message}");
            }
            other => panic!("{text}: {other:?}"),
        }
    }
}

#[test]
fn catastrophic_backtracking_hits_step_limit() {
    let pattern = Pattern::new(r"(?:(a|aa)+(?!b))+\1$").unwrap();
    let input = format!("{}c", "a".repeat(200));
    assert!(pattern.matches(&input).is_err());
}

proptest::proptest! {
    #[test]
    fn arbitrary_patterns_and_replacements_do_not_panic(
        pattern in "[\\\\()\\[\\]{}?*+|^$.&<>=!:,#a-c0-2A-ZQE -]{0,24}",
        input in "[a-c0-2\\n -]{0,8}",
        replacement in "[$\\\\{}a-c0-2]{0,8}",
    ) {
        if let Ok(compiled) = Pattern::new(&pattern) {
            let found = compiled.find(&input);
            let _ = compiled.matches(&input);
            if let (Ok(Some(found)), Ok(parsed)) = (found, Replacement::new(&replacement, &compiled)) {
                parsed.replace(&input, &found);
            }
        }
    }
}
