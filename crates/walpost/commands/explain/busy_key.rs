//! Chooses which events of a busy key `walpost explain` prints.

use std::collections::BTreeMap;

use walpost_core::rows::Name;

use super::answer::Answer;

/// The newest events are printed, and also the oldest that are not published, because those hold up the rest.
const NEWEST: usize = 15;
const OLDEST_UNPUBLISHED: usize = 5;

/// Removes the other answers, and returns a sentence about them if there are any.
pub(super) fn shorten(answers: &mut Vec<Answer>) -> Option<String> {
    if answers.len() <= NEWEST + OLDEST_UNPUBLISHED {
        return None;
    }
    let newest = answers.split_off(answers.len() - NEWEST);
    let mut omitted: BTreeMap<Name, u64> = BTreeMap::new();
    for answer in std::mem::take(answers) {
        // No state that needs a decision may be left out altogether.
        let is_first_failure = answer.name == Name::Failed && answers.iter().all(|kept| kept.name != Name::Failed);
        if is_first_failure || (answer.name != Name::Published && answers.len() < OLDEST_UNPUBLISHED) {
            answers.push(answer);
        } else {
            *omitted.entry(answer.name).or_default() += 1;
        }
    }
    answers.extend(newest);
    let counts = Vec::from_iter(omitted.iter().map(|(name, count)| format!("{count} {name}")));
    (!counts.is_empty()).then(|| format!("older events are left out ({}); to see them, add --all", counts.join(", ")))
}

#[cfg(test)]
mod tests {
    use walpost_core::rows::Reason;

    use super::*;

    fn answers(runs: &[(Reason, usize)]) -> Vec<Answer> {
        let reasons = runs.iter().flat_map(|(reason, count)| std::iter::repeat_n(*reason, *count));
        reasons.map(|reason| Answer::new("id", reason)).collect()
    }

    #[test]
    fn failed_event_among_thousands_is_shown() {
        let runs = [(Reason::Settled, 900), (Reason::Excluded, 9), (Reason::Failed, 1), (Reason::BehindFailedRow, 99)];
        let mut answers = answers(&runs);
        let note = shorten(&mut answers).unwrap();
        assert_eq!(note, "older events are left out (900 published, 84 parked, 4 filtered); to see them, add --all");
        assert_eq!((answers.len(), answers[5].name), (21, Name::Failed));
    }

    #[test]
    fn few_events_are_all_shown() {
        let mut answers = answers(&[(Reason::Settled, 20)]);
        assert_eq!((shorten(&mut answers), answers.len()), (None, 20));
    }
}
