//! What the usual values of a status column mean.

use serde::Deserialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Meaning {
    Pending,
    Processing,
    Sent,
    Dead,
    /// The application does not want the row published.
    Skipped,
    Unknown,
}

/// The usual values, in lower case and without separators.
const WORDS: [(Meaning, &str); 5] = [
    (
        Meaning::Pending,
        "pending new created ready waiting unpublished notpublished unsent notsent unprocessed notprocessed init \
         initial started todo open scheduled readytosend readytopublish",
    ),
    (
        Meaning::Processing,
        "processing inprogress inflight sending publishing dispatching claimed locked retry retrying",
    ),
    (
        Meaning::Sent,
        "sent published processed completed complete done delivered dispatched succeeded success successful relayed \
         acked acknowledged finished sendsuccess",
    ),
    (
        Meaning::Dead,
        "dead failed failure error errored deadletter deadlettered dlq publishedfailed sendfail sendfailed",
    ),
    (Meaning::Skipped, "cancelled canceled skipped ignored discarded expired"),
];

/// The values of a column with a name such as `published`.
const FLAG_WORDS: [(Meaning, &str); 2] = [(Meaning::Pending, "0 n no f false"), (Meaning::Sent, "1 y yes t true")];

/// Returns the meaning of a value. `is_flag` means that the name of its column asks a question, as `published` does.
pub(crate) fn meaning_of(value: &str, is_flag: bool) -> Meaning {
    let word = value.replace(['_', ' '], "").to_lowercase();
    // A hyphen is a separator, except in a negative number.
    let word = if word.starts_with('-') { word } else { word.replace('-', "") };
    let mut lists = WORDS.iter().chain(FLAG_WORDS.iter().filter(|_| is_flag));
    let found = lists.find(|(_, words)| words.split(' ').any(|known| known == word));
    found.map_or(Meaning::Unknown, |(meaning, _)| *meaning)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_has_a_meaning_only_in_a_flag() {
        assert_eq!(meaning_of("1", false), Meaning::Unknown);
        assert_eq!(meaning_of("1", true), Meaning::Sent);
        assert_eq!(meaning_of("-1", true), Meaning::Unknown);
        assert_eq!(meaning_of("IN_PROGRESS", false), Meaning::Processing);
    }
}
