//! Reads the predicate of an index, as `pg_get_expr` prints it.
//!
//! The server could evaluate it, but would then run the functions in it with the privileges of the role of `init`.

use std::iter::Peekable;
use std::str::Chars;

/// One of the conditions that a predicate joins with `AND`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Condition {
    /// The names in it, of columns and of functions.
    pub(super) names: Vec<String>,
    /// What it asks of its only column, if it has one of the usual forms.
    pub(super) test: Option<Test>,
}

/// A comparison of a column with constants. A boolean has the values `true` and `false`.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Test {
    IsNull,
    IsNotNull,
    In(Vec<String>),
    NotIn(Vec<String>),
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Name(String),
    Constant(String),
    /// A keyword or an operator.
    Syntax(String),
    Open,
    Close,
}

/// Splits a predicate into its conditions.
pub(super) fn conditions(predicate: &str) -> Vec<Condition> {
    let tokens = tokens(predicate);
    // Each `AND` has its own parentheses, so those of the whole predicate come first.
    let may_split = tokens.first() == Some(&Token::Open);
    let mut conditions = Vec::new();
    let mut current = Vec::new();
    let mut depth = 0;
    for token in tokens {
        match token {
            Token::Open => depth += 1,
            Token::Close => depth -= 1,
            Token::Syntax(word) if word == "AND" && depth == 1 && may_split => {
                conditions.push(Condition::of(std::mem::take(&mut current)));
            }
            token => current.push(token),
        }
    }
    conditions.push(Condition::of(current));
    conditions
}

/// Returns the value of an expression that is only a constant, such as `'new'::text`.
pub(super) fn constant(expression: &str) -> Option<String> {
    let mut tokens = tokens(expression);
    tokens.retain(|token| !matches!(token, Token::Open | Token::Close));
    match tokens.as_slice() {
        [Token::Constant(value)] => Some(value.clone()),
        _ => None,
    }
}

/// Returns the names of the functions that an expression calls. A cast is none.
pub(super) fn functions(expression: &str) -> Vec<String> {
    let mut names = Vec::new();
    for pair in tokens(expression).windows(2) {
        if let [Token::Name(name), Token::Open] = pair {
            names.push(name.clone());
        }
    }
    names
}

/// Returns whether a condition, as a person has written it, names a column.
pub(super) fn mentions(condition: &str, column: &str) -> bool {
    tokens(condition).iter().any(|token| match token {
        Token::Name(word) | Token::Syntax(word) => word.eq_ignore_ascii_case(column),
        _ => false,
    })
}

impl Condition {
    fn of(tokens: Vec<Token>) -> Self {
        let mut names = Vec::new();
        let mut values = Vec::new();
        let mut syntax = Vec::new();
        for token in tokens {
            match token {
                Token::Name(name) => names.push(name),
                Token::Constant(value) => values.push(value),
                Token::Syntax(word) => syntax.push(word),
                Token::Open | Token::Close => {}
            }
        }
        let test = if names.len() == 1 { Test::of(&syntax.join(" "), values) } else { None };
        Self { names, test }
    }

    pub(super) fn reads(&self, column: &str) -> bool {
        self.names.iter().any(|name| name == column)
    }
}

impl Test {
    fn of(syntax: &str, values: Vec<String>) -> Option<Self> {
        let only = |value: &str| vec![value.to_owned()];
        match syntax {
            "IS NULL" | "NOT IS NOT NULL" => Some(Self::IsNull),
            "IS NOT NULL" | "NOT IS NULL" => Some(Self::IsNotNull),
            "" | "IS TRUE" => Some(Self::In(only("true"))),
            "NOT" | "IS FALSE" => Some(Self::In(only("false"))),
            "IS NOT TRUE" => Some(Self::NotIn(only("true"))),
            "IS NOT FALSE" => Some(Self::NotIn(only("false"))),
            "=" | "= ANY ARRAY" => Some(Self::In(values)),
            "<>" | "<> ALL ARRAY" | "IS DISTINCT FROM" => Some(Self::NotIn(values)),
            _ => None,
        }
    }
}

/// Splits an expression into tokens, and leaves out the casts. The server prints keywords in upper case, and quotes
/// each name that is not in lower case.
fn tokens(expression: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    let mut characters = expression.chars().peekable();
    let mut is_in_cast = false;
    while let Some(first) = characters.next() {
        let token = match first {
            ' ' | '\n' | '.' | '[' | ']' => continue,
            ':' | ',' => {
                is_in_cast = first == ':';
                continue;
            }
            '(' => Token::Open,
            ')' => Token::Close,
            '\'' => Token::Constant(quoted(&mut characters, first)),
            '"' => Token::Name(quoted(&mut characters, first)),
            _ if is_word_character(first) => word(run_of(&mut characters, first, is_word_character)),
            _ => Token::Syntax(run_of(&mut characters, first, |next| "<=>".contains(next))),
        };
        // The name of a type can have several words.
        is_in_cast = is_in_cast && matches!(token, Token::Name(_));
        if !is_in_cast {
            tokens.push(token);
        }
    }
    tokens
}

fn word(text: String) -> Token {
    if text == "true" || text == "false" || text.starts_with(|first: char| first.is_ascii_digit()) {
        Token::Constant(text)
    } else if text.starts_with(char::is_uppercase) {
        Token::Syntax(text)
    } else {
        Token::Name(text)
    }
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

fn run_of(characters: &mut Peekable<Chars<'_>>, first: char, belongs: fn(char) -> bool) -> String {
    let mut text = String::from(first);
    while let Some(next) = characters.next_if(|next| belongs(*next)) {
        text.push(next);
    }
    text
}

/// Reads up to the closing quote. Two quotes stand for one.
fn quoted(characters: &mut Peekable<Chars<'_>>, quote: char) -> String {
    let mut text = String::new();
    while let Some(next) = characters.next() {
        if next == quote && characters.next_if_eq(&quote).is_none() {
            break;
        }
        text.push(next);
    }
    text
}
