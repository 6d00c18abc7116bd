//! Character sets: the characters that a class, dot or escape matches after flags and case folding are applied.

use regex_syntax::hir::{ClassUnicode, ClassUnicodeRange};

use super::flags::Flags;

/// Java's line terminators: `\n`, `\r`, `\u0085`, `\u2028` and `\u2029`.
pub(super) const LINE_TERMINATORS: &[(char, char)] =
    &[('\n', '\n'), ('\r', '\r'), ('\u{85}', '\u{85}'), ('\u{2028}', '\u{2029}')];
/// `\d`.
pub(super) const DIGITS: &[(char, char)] = &[('0', '9')];
/// `\w`.
pub(super) const WORD: &[(char, char)] = &[('0', '9'), ('A', 'Z'), ('_', '_'), ('a', 'z')];
/// `\s`.
pub(super) const SPACE: &[(char, char)] = &[('\t', '\r'), (' ', ' ')];
/// `\h`.
pub(super) const HORIZONTAL: &[(char, char)] = &[
    ('\t', '\t'),
    (' ', ' '),
    ('\u{A0}', '\u{A0}'),
    ('\u{1680}', '\u{1680}'),
    ('\u{180E}', '\u{180E}'),
    ('\u{2000}', '\u{200A}'),
    ('\u{202F}', '\u{202F}'),
    ('\u{205F}', '\u{205F}'),
    ('\u{3000}', '\u{3000}'),
];
/// `\v`.
pub(super) const VERTICAL: &[(char, char)] = &[('\n', '\r'), ('\u{85}', '\u{85}'), ('\u{2028}', '\u{2029}')];

/// A character outside ASCII that case-folds to an ASCII letter.
struct Folded {
    character: char,
    /// Its simple uppercase in Java.
    upper: char,
    /// The lowercase of that.
    lower: char,
}

/// Dotted I, dotless i, long s and the Kelvin sign.
const FOLDED_INTO_ASCII: [Folded; 4] = [
    Folded { character: '\u{130}', upper: '\u{130}', lower: 'i' },
    Folded { character: '\u{131}', upper: 'I', lower: 'i' },
    Folded { character: '\u{17F}', upper: 'S', lower: 's' },
    Folded { character: '\u{212A}', upper: '\u{212A}', lower: 'k' },
];

/// A set of characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Set(ClassUnicode);

impl Set {
    pub(super) fn from_ranges(ranges: &[(char, char)]) -> Self {
        let ranges = ranges.iter().map(|&(from, to)| ClassUnicodeRange::new(from, to));
        Self(ClassUnicode::new(ranges))
    }

    pub(super) fn from_class(class: ClassUnicode) -> Self {
        Self(class)
    }

    /// Returns the set of all characters.
    pub(super) fn all() -> Self {
        Self::from_ranges(&[('\0', char::MAX)])
    }

    /// Returns the characters that a range matches under `flags`. Returns `None` if the result depends on the case of a
    /// non-ASCII character, because Java uses its own tables for that.
    ///
    /// Without `(?u)`, Java's `(?i)` affects only ASCII characters.
    pub(super) fn of_range(from: char, to: char, flags: Flags) -> Option<Self> {
        let range = from..=to;
        let is_single = from == to;
        let mut ranges = vec![(from, to)];
        if flags.case_insensitive {
            for lower in 'a'..='z' {
                let upper = lower.to_ascii_uppercase();
                if range.contains(&lower) || range.contains(&upper) {
                    ranges.push((lower, lower));
                    ranges.push((upper, upper));
                }
            }
        }
        if flags.case_insensitive && flags.unicode_case {
            if !to.is_ascii() && (!is_single || has_case(from)) {
                return None;
            }
            for Folded { character, upper, lower } in FOLDED_INTO_ASCII {
                let is_matched = if is_single {
                    from.to_ascii_lowercase() == lower
                } else {
                    range.contains(&upper) || range.contains(&lower)
                };
                if is_matched {
                    ranges.push((character, character));
                }
            }
        }
        Some(Self::from_ranges(&ranges))
    }

    pub(super) fn union(mut self, other: &Self) -> Self {
        self.0.union(&other.0);
        self
    }

    pub(super) fn intersect(mut self, other: &Self) -> Self {
        self.0.intersect(&other.0);
        self
    }

    pub(super) fn negate(mut self) -> Self {
        self.0.negate();
        self
    }

    /// Negates the set if `negate` is true.
    pub(super) fn negate_if(self, negate: bool) -> Self {
        if negate { self.negate() } else { self }
    }

    /// Returns a regular expression that matches one character from the set.
    pub(super) fn translate(&self) -> String {
        match self.0.ranges() {
            [] => format!("[^{}-{}]", hex('\0'), hex(char::MAX)),
            [only] if only.start() == only.end() => literal(only.start()),
            ranges => {
                let mut class = String::from("[");
                for range in ranges {
                    class += &format!("{}-{}", hex(range.start()), hex(range.end()));
                }
                class + "]"
            }
        }
    }
}

/// Returns a regular expression that matches `ch` literally.
fn literal(ch: char) -> String {
    if ch.is_ascii_alphanumeric() { ch.to_string() } else { hex(ch) }
}

fn hex(ch: char) -> String {
    format!("\\x{{{:x}}}", u32::from(ch))
}

fn has_case(ch: char) -> bool {
    let is_own_lowercase = ch.to_lowercase().eq([ch]);
    let is_own_uppercase = ch.to_uppercase().eq([ch]);
    !is_own_lowercase || !is_own_uppercase
}
