//! Splits a pattern into characters with positions, and resolves `\Q…\E` quoting.

use super::RegexError;

/// One character of a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Token {
    /// The character.
    pub(super) ch: char,
    /// Whether the character is between `\Q` and `\E`, which makes it a literal.
    pub(super) quoted: bool,
    /// The position in the pattern, starting at 1.
    pub(super) position: usize,
}

/// Tokenizes `pattern`. Java also resolves quoting first, so `\Qab\E*` repeats only the `b`.
pub(super) fn tokens(pattern: &str) -> Vec<Token> {
    let mut out = Vec::new();
    let mut characters = pattern.chars().zip(1..).peekable();
    let mut quoted = false;
    while let Some((ch, position)) = characters.next() {
        let next = characters.peek().map(|(next, _)| *next);
        match (quoted, ch, next) {
            (false, '\\', Some('Q')) => quoted = true,
            (true, '\\', Some('E')) => quoted = false,
            (false, '\\', Some(escaped)) => {
                out.push(Token { ch, quoted, position });
                out.push(Token { ch: escaped, quoted, position: position + 1 });
            }
            _ => {
                out.push(Token { ch, quoted, position });
                continue;
            }
        }
        characters.next();
    }
    out
}

/// A parser's position in the tokens. Methods that look for specific characters never match a quoted token, because it
/// has no special meaning.
#[derive(Debug)]
pub(super) struct Cursor {
    tokens: Vec<Token>,
    next: usize,
}

impl Cursor {
    pub(super) fn new(pattern: &str) -> Self {
        Self { tokens: tokens(pattern), next: 0 }
    }

    /// Returns the token at offset `ahead`, where 0 is the next token.
    pub(super) fn token(&self, ahead: usize) -> Option<Token> {
        self.tokens.get(self.next.saturating_add(ahead)).copied()
    }

    /// Returns the character at offset `ahead`, unless it is quoted.
    pub(super) fn special(&self, ahead: usize) -> Option<char> {
        self.token(ahead).filter(|token| !token.quoted).map(|token| token.ch)
    }

    /// Returns whether `text` comes next, unquoted.
    pub(super) fn starts_with(&self, text: &str) -> bool {
        text.chars().enumerate().all(|(ahead, ch)| self.special(ahead) == Some(ch))
    }

    /// Consumes `text` if it comes next, and returns whether it did.
    pub(super) fn take(&mut self, text: &str) -> bool {
        let found = self.starts_with(text);
        if found {
            self.skip(text.chars().count());
        }
        found
    }

    /// Consumes one token.
    pub(super) fn advance(&mut self) -> Option<Token> {
        let token = self.token(0)?;
        self.next += 1;
        Some(token)
    }

    /// Consumes one character if it is unquoted and satisfies `accept`.
    pub(super) fn take_if(&mut self, accept: impl Fn(char) -> bool) -> Option<char> {
        let ch = self.special(0).filter(|ch| accept(*ch))?;
        self.next += 1;
        Some(ch)
    }

    /// Consumes characters while they are unquoted and satisfy `accept`.
    pub(super) fn take_while(&mut self, accept: impl Fn(char) -> bool) -> String {
        std::iter::from_fn(|| self.take_if(&accept)).collect()
    }

    pub(super) fn skip(&mut self, count: usize) {
        self.next = self.next.saturating_add(count).min(self.tokens.len());
    }

    /// Returns the position of the next token, or one past the last token at the end.
    pub(super) fn position(&self) -> usize {
        let end = self.tokens.last().map_or(1, |last| last.position + 1);
        self.token(0).map_or(end, |token| token.position)
    }

    /// Creates an error at the current position.
    pub(super) fn error(&self, message: impl Into<String>) -> RegexError {
        RegexError::at(self.position(), message)
    }
}

#[cfg(test)]
mod tests {
    use super::tokens;

    fn read(pattern: &str) -> Vec<(char, bool)> {
        tokens(pattern).into_iter().map(|token| (token.ch, token.quoted)).collect()
    }

    #[test]
    fn quoting_ends_at_backslash_e_or_end_of_pattern() {
        assert_eq!(read(r"a\Q.\E*"), [('a', false), ('.', true), ('*', false)]);
        assert_eq!(read(r"\Q.\"), [('.', true), ('\\', true)]);
        assert_eq!(read(r"\Q\E"), []);
    }

    #[test]
    fn escaped_backslash_does_not_start_quoting() {
        assert_eq!(read(r"\\Q"), [('\\', false), ('\\', false), ('Q', false)]);
    }

    #[test]
    fn positions_refer_to_the_original_pattern() {
        let positions: Vec<usize> = tokens(r"é\Qab\E\.").iter().map(|token| token.position).collect();
        assert_eq!(positions, [1, 4, 5, 8, 9]);
    }
}
