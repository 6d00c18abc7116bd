//! Compiles patterns, and parses their core grammar: alternation, sequences, quantifiers and anchors.

use std::collections::BTreeMap;

use fancy_regex::{Captures, Regex, RegexBuilder};

use super::RegexError;
use super::flags::Flags;
use super::set::{LINE_TERMINATORS, Set};
use super::source::Cursor;

/// The maximum number of backtracking steps for one value. Only patterns with lookaround, backreferences or possessive
/// quantifiers backtrack. A million steps take about ten milliseconds.
const STEP_LIMIT: usize = 1_000_000;

/// The maximum nesting depth of groups and classes.
pub(super) const MAX_DEPTH: usize = 40;

/// A compiled pattern.
#[derive(Debug)]
pub(crate) struct Pattern {
    anchored: Regex,
    unanchored: Regex,
    groups: Groups,
}

/// Matching exceeded the backtracking step limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("matching exceeded the limit of {STEP_LIMIT} backtracking steps")]
pub(crate) struct StepLimit;

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// Fails if Java would reject the pattern or it cannot be translated exactly.
    pub(crate) fn new(pattern: &str) -> Result<Self, RegexError> {
        let (translation, groups) = translate(pattern)?;
        let anchored = compile(&format!("\\A(?:{translation})\\z"))?;
        Ok(Self { anchored, unanchored: compile(&translation)?, groups })
    }

    /// Returns whether the pattern matches all of `text`, like `Matcher.matches()`.
    ///
    /// # Errors
    /// Fails if matching exceeds the step limit.
    pub(crate) fn matches(&self, text: &str) -> Result<bool, StepLimit> {
        self.anchored.is_match(text).map_err(|_| StepLimit)
    }

    /// Returns the first match anywhere in `text`, like `Matcher.find()`.
    ///
    /// # Errors
    /// Fails if matching exceeds the step limit.
    pub(crate) fn find<'t>(&self, text: &'t str) -> Result<Option<Captures<'t, str>>, StepLimit> {
        self.unanchored.captures(text).map_err(|_| StepLimit)
    }

    pub(super) fn groups(&self) -> &Groups {
        &self.groups
    }
}

/// Compiles a translated pattern. The engine's error messages are replaced, because they refer to the translation. Its
/// optimizer is disabled, because as of 0.20.2 it merges nested repetitions that differ, so that `(\S+?)*` matches only
/// one character.
fn compile(translation: &str) -> Result<Regex, RegexError> {
    RegexBuilder::new(translation).optimize(false).backtrack_limit(STEP_LIMIT).build().map_err(|error| {
        RegexError::Compile(match error {
            fancy_regex::Error::CompileError(error) => match *error {
                fancy_regex::CompileError::InnerError(_) | fancy_regex::CompileError::PatternTooComplex => {
                    "the pattern is too large once its repetitions are expanded".to_owned()
                }
                fancy_regex::CompileError::LookBehindNotConst
                | fancy_regex::CompileError::VariableLookBehindRequiresFeature
                | fancy_regex::CompileError::DfaBuildError(..) => {
                    "the pattern has a variable-length lookbehind that cannot be translated".to_owned()
                }
                _ => "the pattern combines constructs that cannot be translated".to_owned(),
            },
            _ => "the pattern combines constructs that cannot be translated".to_owned(),
        })
    })
}

/// The capturing groups of a pattern.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// The number of groups opened so far. Groups are numbered from 1.
    pub(super) opened: usize,
    /// The numbers of the groups closed so far.
    pub(super) closed: Vec<usize>,
    /// The numbers of the named groups, by name.
    pub(super) named: BTreeMap<String, usize>,
}

/// A fragment of the translated pattern.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) text: String,
    /// Whether the fragment can match the empty string.
    pub(super) can_be_empty: bool,
}

/// A fragment that a quantifier may follow.
#[derive(Debug)]
pub(super) struct Atom {
    pub(super) part: Part,
    pub(super) kind: Kind,
}

/// The kind of an atom, which determines how a quantifier treats it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Consumes characters.
    Consuming,
    /// An assertion, which consumes nothing.
    ZeroWidth,
    /// `\R`, which consumes one or two characters.
    LineEnding,
}

impl Atom {
    /// Creates an atom that matches one character from `set`.
    pub(super) fn one_of(set: &Set) -> Self {
        Self { part: Part { text: set.translate(), can_be_empty: false }, kind: Kind::Consuming }
    }

    /// Creates a zero-width assertion.
    pub(super) fn assertion(text: &str) -> Self {
        Self { part: Part { text: text.to_owned(), can_be_empty: true }, kind: Kind::ZeroWidth }
    }
}

/// Translates a Java pattern into the engine's syntax.
#[derive(Debug)]
pub(super) struct Translator {
    pub(super) cursor: Cursor,
    pub(super) flags: Flags,
    pub(super) groups: Groups,
    pub(super) depth: usize,
    /// The number of enclosing lookbehinds. Java requires a lookbehind to have a bounded length.
    pub(super) lookbehind_depth: usize,
}

/// Returns the pattern in the engine's syntax, and its groups.
fn translate(pattern: &str) -> Result<(String, Groups), RegexError> {
    let mut translator = Translator {
        cursor: Cursor::new(pattern),
        flags: Flags::default(),
        groups: Groups::default(),
        depth: 0,
        lookbehind_depth: 0,
    };
    let part = translator.alternatives()?;
    match translator.cursor.token(0) {
        None => Ok((part.text, translator.groups)),
        Some(_) => Err(translator.cursor.error("\")\" has no matching \"(\"")),
    }
}

impl Translator {
    /// Parses alternatives up to the end of the current group.
    pub(super) fn alternatives(&mut self) -> Result<Part, RegexError> {
        let mut all = self.sequence()?;
        while self.cursor.take("|") {
            let next = self.sequence()?;
            all.text.push('|');
            all.text.push_str(&next.text);
            all.can_be_empty |= next.can_be_empty;
        }
        Ok(all)
    }

    fn sequence(&mut self) -> Result<Part, RegexError> {
        let mut all = Part { text: String::new(), can_be_empty: true };
        loop {
            self.skip_comments();
            if self.cursor.token(0).is_none() || matches!(self.cursor.special(0), Some('|' | ')')) {
                return Ok(all);
            }
            let groups_before = self.groups.opened;
            if let Some(atom) = self.atom()? {
                let part = self.quantified(atom, groups_before)?;
                all.text.push_str(&part.text);
                all.can_be_empty &= part.can_be_empty;
            }
        }
    }

    /// Parses an atom. Returns `None` for a group that only sets flags.
    fn atom(&mut self) -> Result<Option<Atom>, RegexError> {
        let position = self.cursor.position();
        Ok(Some(match self.cursor.special(0) {
            Some('(') => return self.group(),
            Some('[') => Atom::one_of(&self.bracket()?),
            Some('\\') => self.escaped_atom()?,
            Some('^') => self.take_assertion(line_start(self.flags)),
            Some('$') => self.take_assertion(line_end(self.flags)),
            Some('.') => self.dot(),
            Some(quantifier @ ('*' | '+' | '?' | '{')) => {
                return Err(self.cursor.error(format!("\"{quantifier}\" has nothing to repeat")));
            }
            _ => match self.cursor.advance() {
                Some(token) => Atom::one_of(&self.set_of(token.ch, token.ch, position)?),
                None => return Ok(None),
            },
        }))
    }

    fn take_assertion(&mut self, text: &str) -> Atom {
        self.cursor.skip(1);
        Atom::assertion(text)
    }

    fn dot(&mut self) -> Atom {
        self.cursor.skip(1);
        let excluded: &[(char, char)] = match self.flags {
            Flags { dot_all: true, .. } => &[],
            Flags { unix_lines: true, .. } => &[('\n', '\n')],
            _ => LINE_TERMINATORS,
        };
        Atom::one_of(&Set::from_ranges(excluded).negate())
    }

    /// Returns the set for a character range under the current flags.
    pub(super) fn set_of(&self, from: char, to: char, position: usize) -> Result<Set, RegexError> {
        Set::of_range(from, to, self.flags).ok_or_else(|| {
            RegexError::at(position, "case folding of non-ASCII characters under (?iu) cannot be translated")
        })
    }

    /// Applies the quantifier that follows `atom`, if any. `groups_before` is the number of groups opened before the
    /// atom.
    ///
    /// Java does not backtrack into a completed iteration of a possessive quantifier, even to reach the minimum count.
    /// The same is true of a repeated `\R`. What Java captures in an empty iteration is unspecified, so such patterns
    /// are rejected.
    fn quantified(&mut self, atom: Atom, groups_before: usize) -> Result<Part, RegexError> {
        self.skip_comments();
        let position = self.cursor.position();
        let Some((at_least, at_most)) = self.quantifier()? else { return Ok(atom.part) };
        if atom.kind == Kind::ZeroWidth {
            return Err(RegexError::at(position, "a quantifier on a zero-width assertion cannot be translated"));
        }
        if self.lookbehind_depth > 0 && at_most.is_none() {
            return Err(RegexError::at(
                position,
                "a lookbehind cannot contain an unbounded repetition; give it an upper bound",
            ));
        }
        let captures = self.groups.opened > groups_before;
        if captures && atom.part.can_be_empty && at_most != Some(1) {
            return Err(RegexError::at(position, "a repeated capturing group that can be empty cannot be translated"));
        }
        self.skip_comments();
        let mode = self.cursor.take_if(|ch| matches!(ch, '?' | '+'));
        self.skip_comments();
        if self.cursor.starts_with("{") {
            return Err(self
                .cursor
                .error("a quantifier cannot follow another quantifier; wrap the first repetition in a group"));
        }
        let is_atomic = mode == Some('+') || atom.kind == Kind::LineEnding;
        let mut text = if is_atomic { format!("(?>{})", atom.part.text) } else { atom.part.text };
        let at_most = at_most.map(|number| number.to_string()).unwrap_or_default();
        text.push_str(&format!("{{{at_least},{at_most}}}"));
        text.extend(mode);
        Ok(Part { text, can_be_empty: atom.part.can_be_empty || at_least == 0 })
    }

    /// Parses a quantifier and returns its minimum count and, if it is bounded, its maximum count.
    fn quantifier(&mut self) -> Result<Option<(u32, Option<u32>)>, RegexError> {
        let start = self.cursor.position();
        match self.cursor.take_if(|ch| matches!(ch, '*' | '+' | '?' | '{')) {
            None => return Ok(None),
            Some('*') => return Ok(Some((0, None))),
            Some('+') => return Ok(Some((1, None))),
            Some('?') => return Ok(Some((0, Some(1)))),
            Some(_) => {}
        }
        let is_digit = |ch: char| ch.is_ascii_digit();
        let at_least = self.cursor.take_while(is_digit);
        let at_most = if self.cursor.take(",") { self.cursor.take_while(is_digit) } else { at_least.clone() };
        if at_least.is_empty() || !self.cursor.take("}") {
            return Err(RegexError::at(
                start,
                "\"{\" does not start a valid quantifier; write {n}, {n,} or {n,m}, or \\{ for a literal brace",
            ));
        }
        let number = |digits: &str| {
            digits.parse::<u32>().map_err(|_| RegexError::at(start, "the repetition count is too large"))
        };
        let at_least = number(&at_least)?;
        let at_most = if at_most.is_empty() { None } else { Some(number(&at_most)?) };
        match at_most {
            Some(bound) if bound < at_least => {
                Err(RegexError::at(start, "the quantifier's upper bound is below its lower bound"))
            }
            _ => Ok(Some((at_least, at_most))),
        }
    }

    /// Skips whitespace and `#` comments if `(?x)` is on.
    pub(super) fn skip_comments(&mut self) {
        while self.flags.comments {
            let whitespace = self.cursor.take_while(is_whitespace);
            if self.cursor.take("#") {
                let unix = self.flags.unix_lines;
                while self.cursor.token(0).is_some_and(|token| !ends_comment(token.ch, unix)) {
                    self.cursor.skip(1);
                }
            } else if whitespace.is_empty() {
                return;
            }
        }
    }

    /// Runs `inner` one nesting level deeper. Fails beyond [`MAX_DEPTH`].
    pub(super) fn nested<T>(
        &mut self,
        inner: impl FnOnce(&mut Self) -> Result<T, RegexError>,
    ) -> Result<T, RegexError> {
        if self.depth >= MAX_DEPTH {
            return Err(self.cursor.error(format!("groups or classes are nested more than {MAX_DEPTH} deep")));
        }
        self.depth += 1;
        let result = inner(self);
        self.depth -= 1;
        result
    }
}

/// Returns whether `ch` is ASCII whitespace, which `(?x)` skips.
pub(super) fn is_whitespace(ch: char) -> bool {
    matches!(ch, '\t'..='\r' | ' ')
}

fn ends_comment(ch: char, unix_lines: bool) -> bool {
    if unix_lines { ch == '\n' } else { matches!(ch, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}') }
}

/// Translates `^`. In multiline mode it matches after every line terminator, but never at the end of the text.
fn line_start(flags: Flags) -> &'static str {
    match flags {
        Flags { multiline: false, .. } => r"\A",
        Flags { unix_lines: true, .. } => r"(?:(?!\z)(?:\A|(?<=\x{a})))",
        _ => r"(?:(?!\z)(?:\A|(?<=[\x{a}\x{85}\x{2028}\x{2029}])|(?<=\x{d})(?!\x{a})))",
    }
}

/// Translates `$`. It matches at the end of the text and before a final line terminator, or before any line terminator
/// in multiline mode.
fn line_end(flags: Flags) -> &'static str {
    match flags {
        Flags { multiline: true, unix_lines: true, .. } => r"(?:\z|(?=\x{a}))",
        Flags { multiline: true, .. } => r"(?:\z|(?=[\x{d}\x{85}\x{2028}\x{2029}])|(?<!\x{d})(?=\x{a}))",
        _ => text_end(flags),
    }
}

/// Translates `\Z`, and `$` outside multiline mode. Both match at the end of the text or before a final line
/// terminator.
pub(super) fn text_end(flags: Flags) -> &'static str {
    match flags {
        Flags { unix_lines: true, .. } => r"(?=\x{a}?\z)",
        _ => r"(?:(?=(?:\x{d}\x{a}|[\x{d}\x{85}\x{2028}\x{2029}])?\z)|(?<!\x{d})(?=\x{a}\z))",
    }
}
