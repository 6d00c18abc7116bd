//! Matches walpost's messages by their codes and values, so that tests do not depend on wording.

/// Separates the parts of a pattern.
const GAP: &str = " … ";

/// Text that walpost printed or logged.
pub trait Says {
    /// Returns whether the text matches the pattern.
    ///
    /// - `[slot_busy]` matches that code, in a message or in the `code` field of a text or JSON log event.
    /// - `[slot_busy] … orders … 42` matches one message that has the code, and the other parts in order as whole
    ///   words. A message is one line, together with any `cause:` and `hint:` lines that follow it.
    /// - Any other pattern matches as a substring, but not as part of a longer number: `0 rows` does not match
    ///   `20 rows`.
    fn says(&self, pattern: &str) -> bool;

    /// Returns the number of lines that match the pattern.
    fn count_lines(&self, pattern: &str) -> usize;
}

impl Says for str {
    fn says(&self, pattern: &str) -> bool {
        let text = rejoined(self);
        if pattern.contains(GAP) {
            return text.lines().any(|line| has_parts(line, pattern));
        }
        code_in(pattern).map_or_else(|| has_text(&text, pattern), |code| has_code(self, code))
    }

    fn count_lines(&self, pattern: &str) -> usize {
        let text = rejoined(self);
        text.lines().filter(|line| line.says(pattern)).count()
    }
}

/// Returns whether the line is an error, a warning or a log event from walpost that has no code.
pub(super) fn lacks_code(line: &str) -> bool {
    let is_message = ["error: ", "warning: ", "problem: "].iter().any(|start| line.starts_with(start))
        || [" ERROR walpost", " WARN walpost", " INFO walpost"].iter().any(|level| line.contains(level));
    is_message && !line.contains(" code=\"") && !line.split(' ').any(|word| code_in(word).is_some())
}

/// Puts each message back on one line with its cause and hint.
fn rejoined(text: &str) -> String {
    let mut rejoined = String::with_capacity(text.len());
    for line in text.split_inclusive('\n') {
        let continuations = [("cause: ", ": "), ("hint: ", "; "), ("effect: ", "; "), ("also: ", "; ")];
        let continued =
            continuations.iter().find_map(|(label, separator)| Some((line.strip_prefix(label)?, separator)));
        match continued {
            Some((rest, separator)) if rejoined.pop().is_some() => {
                rejoined += &format!("{separator}{}", rest.trim_start());
            }
            _ => rejoined += line,
        }
    }
    rejoined
}

fn code_in(part: &str) -> Option<&str> {
    let code = part.strip_prefix('[')?.strip_suffix(']')?;
    code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_').then_some(code)
}

fn has_code(text: &str, code: &str) -> bool {
    [format!("[{code}]"), format!(" code=\"{code}\""), format!("\"code\":\"{code}\"")]
        .iter()
        .any(|form| text.contains(form))
}

/// Returns whether the text contains the pattern at a place where it does not cut a number in two.
fn has_text(text: &str, pattern: &str) -> bool {
    let is_digit = |character: char| character.is_ascii_digit();
    let joins = |left: &str, right: &str| left.ends_with(is_digit) && right.starts_with(is_digit);
    text.match_indices(pattern).any(|(at, _)| {
        let (before, rest) = text.split_at(at);
        let (_, after) = rest.split_at(pattern.len());
        !joins(before, pattern) && !joins(pattern, after)
    })
}

fn has_parts(line: &str, pattern: &str) -> bool {
    let mut rest = line;
    pattern.split(GAP).all(|part| match code_in(part) {
        Some(code) => has_code(line, code),
        None => after_word(rest, part).map(|after| rest = after).is_some(),
    })
}

/// Returns the text after the first occurrence of `word` that is not part of a longer word or number.
fn after_word<'a>(text: &'a str, word: &str) -> Option<&'a str> {
    let joins =
        |left: &str, right: &str| left.ends_with(char::is_alphanumeric) && right.starts_with(char::is_alphanumeric);
    text.match_indices(word).find_map(|(at, _)| {
        let (before, after) = (text.get(..at)?, text.get(at + word.len()..)?);
        (!joins(before, word) && !joins(word, after)).then_some(after)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_matches_in_messages_and_both_log_formats() {
        for text in ["error: [slot_busy] text", r#"WARN text code="slot_busy""#, r#"{"code":"slot_busy"}"#] {
            assert!(text.says("[slot_busy]") && !text.says("[slot]"), "{text}");
        }
        assert!(!"slot_busy".says("[slot_busy]"));
    }

    #[test]
    fn detects_message_without_code() {
        assert!(lacks_code("error: text") && lacks_code("2000-01-01T00:00:00Z  WARN walpost::journal: text"));
        assert!(!lacks_code("error: [usage] text") && !lacks_code("slot:  text"));
    }

    #[test]
    fn plain_pattern_matches_whole_numbers() {
        let text = "20 rows to remove, answered 503";
        for pattern in ["20 rows", "answered 503", "ows to rem"] {
            assert!(text.says(pattern), "{pattern}");
        }
        for pattern in ["0 rows", "answered 50"] {
            assert!(!text.says(pattern), "{pattern}");
        }
        assert!("20 rows, then 0 rows".says("0 rows"));
    }

    #[test]
    fn values_match_whole_words_in_order_on_one_line() {
        let text = "[a_code] 12 of 30 rows\n[b_code] 7";
        assert!(text.says("[a_code] … 12 … 30") && text.says("12 … rows"));
        for pattern in ["[a_code] … 30 … 12", "[a_code] … 3", "[a_code] … 7", "[c_code] … 12"] {
            assert!(!text.says(pattern), "{pattern}");
        }
    }
}
