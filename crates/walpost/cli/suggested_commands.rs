//! Tests that every `walpost …` command suggested in a message or in the help is accepted by the real parser.

use std::fs;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{ArgAction, Command, CommandFactory as _, Parser as _};

use super::Cli;

/// Punctuation that ends a command inside a message.
const PUNCTUATION: &[char] = &[',', ';', ':', '.', ')', '`', '\'', '"'];

/// The calls whose first literal holds the arguments of a walpost command.
const CALLS: [&str; 3] = [".walpost(", "Hint::run(", "command("];

/// Returns the product's source files, without their tests.
fn sources() -> Vec<(PathBuf, String)> {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates");
    let mut found = Vec::new();
    for part in ["core", "postgres", "kafka", "walpost"] {
        read_into(&crates.join(part), &mut found);
    }
    found
}

fn read_into(directory: &Path, found: &mut Vec<(PathBuf, String)>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap();
        if ["tests", "tests.rs", "benches", "suggested_commands.rs"].contains(&name) {
            continue;
        }
        if path.is_dir() {
            read_into(&path, found);
        } else if name.ends_with(".rs") {
            let source = fs::read_to_string(&path).unwrap();
            let shipped = source.split("#[cfg(test)]\nmod tests {").next().unwrap().to_owned();
            found.push((path, shipped));
        }
    }
}

/// Returns the unescaped string literals of a source file.
fn literals(source: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut rest = source;
    while let Some(first) = rest.chars().next() {
        let raw = rest.strip_prefix('r').map(|rest| (rest, rest.trim_start_matches('#')));
        if rest.starts_with("//") {
            rest = rest.split_once('\n').map_or("", |(_, rest)| rest);
        } else if let Some((hashes, body)) = raw.filter(|(_, body)| body.starts_with('"')) {
            let end = format!("\"{}", "#".repeat(hashes.len() - body.len()));
            let (literal, after) = body[1..].split_once(&end).unwrap();
            found.push(literal.to_owned());
            rest = after;
        } else if first == '"' {
            let length = length_of_literal(&rest[1..]);
            let program = if is_in_call(&source[..source.len() - rest.len()]) { "walpost " } else { "" };
            found.push(format!("{program}{}", unescaped(&rest[1..=length])));
            rest = &rest[length + 2..];
        } else if first == '\'' {
            rest = skip_character(rest);
        } else {
            rest = &rest[first.len_utf8()..];
        }
    }
    found
}

/// Returns whether the literal after `code` is the argument of one of [`CALLS`].
fn is_in_call(code: &str) -> bool {
    let code = code.trim_end().trim_end_matches("format!(").trim_end_matches('&');
    CALLS.iter().any(|call| code.ends_with(call))
}

fn length_of_literal(rest: &str) -> usize {
    let mut is_escaped = false;
    let end = rest.find(|c: char| {
        let is_end = c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_end
    });
    end.unwrap()
}

/// Skips a character literal, or only the quote of a lifetime.
fn skip_character(rest: &str) -> &str {
    let inner = &rest[1..];
    let length = match inner.strip_prefix('\\') {
        Some(escape) => 1 + escape.char_indices().skip(1).find(|(_, c)| *c == '\'').map_or(0, |(at, _)| at),
        None => inner.chars().next().map_or(0, char::len_utf8),
    };
    inner.get(length..).and_then(|after| after.strip_prefix('\'')).unwrap_or(inner)
}

fn unescaped(literal: &str) -> String {
    let mut text = String::new();
    let mut rest = literal;
    while let Some((before, escape)) = rest.split_once('\\') {
        text += before;
        rest = escape.get(1..).unwrap_or_default();
        match escape.chars().next() {
            Some('\n') => rest = rest.trim_start(),
            Some('n') => text.push('\n'),
            Some(other) => {
                text.push(other);
                rest = &escape[other.len_utf8()..];
            }
            None => {}
        }
    }
    text + rest
}

/// Returns the command lines that a text mentions.
fn commands(text: &str) -> Vec<Vec<String>> {
    let is_examples = text.lines().any(|line| line.starts_with("Examples:"));
    let starts = text.match_indices("walpost ").filter(|(at, _)| {
        let before = text[..*at].chars().next_back();
        before.is_none_or(|c| !c.is_alphanumeric() && !"-_./\"".contains(c))
    });
    let rests = starts.map(|(at, name)| (&text[at + name.len()..], text[..at].ends_with("\n  ")));
    let named = rests.filter_map(|(rest, begins_a_line)| match is_examples && begins_a_line {
        true => Some(arguments_in_example(rest)),
        false => arguments_in_message(rest),
    });
    named.collect()
}

/// Splits an example line into arguments, up to its explanation or a redirection.
fn arguments_in_example(rest: &str) -> Vec<String> {
    let line = rest.lines().next().unwrap_or_default();
    let typed = line.split("  ").next().and_then(|typed| typed.split(" > ").next()).unwrap_or_default();
    let parts = typed.split('\'').enumerate();
    let words = parts.flat_map(|(place, part)| match place % 2 {
        0 => part.split_whitespace().map(str::to_owned).collect(),
        _ => vec![part.to_owned()],
    });
    words.collect()
}

/// Extracts the subcommands, positional arguments and options from a message. Returns `None` if "walpost" is not
/// followed by a subcommand.
fn arguments_in_message(rest: &str) -> Option<Vec<String>> {
    let mut command = Cli::command();
    let mut words: Vec<String> = Vec::new();
    let mut tokens = rest.split_whitespace().peekable();
    while let Some(token) = tokens.peek() {
        let word = token.trim_end_matches(PUNCTUATION);
        let is_last = word != *token;
        if let Some(sub) = command.find_subcommand(word).cloned() {
            command = sub;
            words.push(word.to_owned());
        } else if words.is_empty() {
            return None;
        } else if word.starts_with("--") {
            words.push(word.to_owned());
            if takes_value(&command, word) && !is_last {
                tokens.next();
                words.push(value(word, tokens.peek()?));
            }
        } else if word.starts_with('{') && command.get_positionals().next().is_some() {
            words.push(value("", word));
        } else {
            break;
        }
        if is_last {
            break;
        }
        tokens.next();
    }
    Some(words)
}

fn takes_value(command: &Command, flag: &str) -> bool {
    let argument = command.get_arguments().find(|argument| argument.get_long().is_some_and(|long| flag[2..] == *long));
    argument.is_some_and(|argument| matches!(argument.get_action(), ArgAction::Set | ArgAction::Append))
}

/// Replaces a placeholder with a sample value for this option.
fn value(option: &str, token: &str) -> String {
    let word = token.trim_end_matches(PUNCTUATION);
    if !word.starts_with('{') && !["TIME", "ID", "TABLE"].contains(&word) {
        return word.to_owned();
    }
    let sample = match option {
        "--since" | "--until" => "2026-01-31T12:00:00Z",
        "--older-than" => "7d",
        "--outbox" | "--retire" | "--accept-gap" | "--table" => "outbox",
        _ => "1",
    };
    sample.to_owned()
}

/// Parses a command. A message may omit a command's required arguments, but not an option that another option requires.
fn try_parse(words: &[String]) -> Result<(), clap::Error> {
    let Err(error) = Cli::try_parse_from(std::iter::once("walpost").chain(words.iter().map(String::as_str))) else {
        return Ok(());
    };
    let has_options = words.iter().any(|word| word.starts_with('-'));
    match error.kind() {
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            if !has_options =>
        {
            Ok(())
        }
        _ => Err(error),
    }
}

#[test]
fn every_suggested_command_parses() {
    let mut count = 0;
    let mut invalid = Vec::new();
    for (path, source) in sources() {
        for words in literals(&source).iter().flat_map(|literal| commands(literal)) {
            count += 1;
            let typed = words.join(" ");
            if let Err(error) = try_parse(&words) {
                invalid.push(format!("{}: walpost {typed}\n{error}", path.display()));
            }
        }
    }
    assert!(invalid.is_empty(), "{}", invalid.join("\n"));
    assert!(count > 150, "only {count} commands are named");
}

#[test]
fn detects_suggestions_that_do_not_parse() {
    for (text, typed) in [
        ("gone; run: walpost init", &["init"][..]),
        ("walpost init again, it takes what is there", &["init"]),
        ("run `walpost dlq list --state waiting`, then", &["dlq", "list", "--state", "waiting"]),
        ("walpost dlq show {id} --payload", &["dlq", "show", "1", "--payload"]),
        ("run: walpost repair --fill --since TIME, or", &["repair", "--fill", "--since", "2026-01-31T12:00:00Z"]),
    ] {
        let found = commands(text);
        assert_eq!(found, [typed.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>()], "{text}");
        try_parse(&found[0]).unwrap();
    }
    assert_eq!(commands("walpost reads pgoutput; see /etc/walpost init"), Vec::<Vec<String>>::new());
    for text in ["run: walpost repair --refill", "walpost repair --recreate --yes", "walpost dlq list --state gone"] {
        try_parse(&commands(text)[0]).unwrap_err();
    }
    let source = "// \"no\"\nlet a: &'static str = \"one \\\"two\\\" \\\n    three\"; let b = ['\"', '\\'']; let c = \
                  r#\"four \"five\"\"#;";
    assert_eq!(literals(source), ["one \"two\" three", "four \"five\""]);
    assert_eq!(literals(r#"Hint::new("a").walpost(format!("init {b}"))"#), ["a", "walpost init {b}"]);
}
