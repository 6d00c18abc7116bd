//! Tests retries after a failure. Suspects are split into parts until the bad row fails alone, and all other rows are
//! retried at full speed.

use super::*;
use crate::delivery::attempts::RetryLimits;

/// The result of draining rows into a sink that fails a whole batch for one bad row.
#[derive(Debug, Default)]
struct Outcome {
    resets: usize,
    batches: Vec<Vec<u64>>,
    delivered: Vec<u64>,
    dead_lettered: Vec<u64>,
}

impl Outcome {
    fn singles(&self) -> usize {
        self.batches.iter().filter(|batch| batch.len() == 1).count()
    }
}

impl Driver {
    /// Creates a session with a transaction of `count` rows. The rows have no key, so none can be parked.
    fn keyless(count: u64) -> Self {
        let mut driver = Self::with(Settings::default());
        driver.begin(0x2000).keyless_rows(count).commit(0x2000, 0x2030);
        driver
    }

    fn keyless_rows(&mut self, count: u64) -> &mut Self {
        for _ in 0..count {
            self.row_of_key(None);
        }
        self
    }

    fn deliver_all(&mut self, tickets: impl IntoIterator<Item = u64>) -> &mut Self {
        for ticket in tickets {
            self.deliver(ticket);
        }
        self
    }

    fn fail_all(&mut self, tickets: impl IntoIterator<Item = u64>, class: Class) -> &mut Self {
        for ticket in tickets {
            self.fail(ticket, class);
        }
        self
    }

    fn describe_replays(&mut self) {
        assert_eq!(self.poll(), Some(Polled::Describe(0)));
        self.session.described(0, &Description::default());
    }

    /// Drives the session until no row is pending. Treats all records in flight as one batch.
    fn drain(&mut self, is_bad: impl Fn(u64) -> bool) -> Outcome {
        let mut outcome = Outcome::default();
        while self.session.pending().records > 0 {
            let mut batch = Vec::new();
            for polled in self.poll_all() {
                match polled {
                    Polled::Publish(ticket) => batch.push(ticket),
                    Polled::Reset => {
                        outcome.resets += 1;
                        self.reset_succeeds();
                    }
                    Polled::DeadLetter(ticket, cause) => {
                        assert_eq!(cause, row_cause("it failed"));
                        outcome.dead_lettered.push(ticket);
                        self.session.dead_lettered(Ticket(ticket), true);
                    }
                    Polled::Confirm(_) => {}
                    other => panic!("{other:?}"),
                }
            }
            if batch.is_empty() {
                self.keepalive(START, false).wait(Duration::from_secs(1));
            } else if batch.iter().any(|ticket| is_bad(*ticket)) {
                self.fail_all(batch.iter().copied(), Class::Row);
            } else {
                self.deliver_all(batch.iter().copied());
                outcome.delivered.extend(&batch);
            }
            outcome.batches.extend((!batch.is_empty()).then_some(batch));
        }
        outcome
    }

    fn reset(&mut self) -> &mut Self {
        assert_eq!(self.poll_all_except(START), [Polled::Reset]);
        self.reset_succeeds().wait(Duration::from_secs(1))
    }
}

#[test]
fn finds_one_bad_row_among_a_thousand_in_few_steps() {
    for bad in [0, 617, 999] {
        let outcome = Driver::keyless(1000).drain(|ticket| ticket == bad);
        assert_eq!(outcome.dead_lettered, [bad]);
        let others: Vec<u64> = (0..1000).filter(|ticket| *ticket != bad).collect();
        assert_eq!(outcome.delivered, others, "each once, and in order");
        // Seven splits into thirds narrow a thousand rows down to one.
        assert!(outcome.resets <= 8, "{} resets", outcome.resets);
        assert!(outcome.singles() <= 8, "{} rows were published alone", outcome.singles());
        assert!(outcome.batches.len() <= 8 * 3, "{} batches", outcome.batches.len());
    }
}

#[test]
fn finds_two_bad_rows_without_duplicates() {
    for bad in [[3, 4], [100, 900], [0, 999]] {
        let outcome = Driver::keyless(1000).drain(|ticket| bad.contains(&ticket));
        assert_eq!(outcome.dead_lettered, bad);
        let others: Vec<u64> = (0..1000).filter(|ticket| !bad.contains(ticket)).collect();
        assert_eq!(outcome.delivered, others, "each once, and in order");
        assert!(
            outcome.resets <= 16 && outcome.singles() <= 16,
            "{} resets, {} alone",
            outcome.resets,
            outcome.singles()
        );
    }
}

#[test]
fn splits_only_suspects_into_parts() {
    let mut driver = Driver::keyless(12);
    assert_eq!(driver.poll_all_except(START), publications(0..12));
    // Rows 0, 1 and 5 belong to another partition.
    driver.fail_all([2, 3, 4, 6, 7, 8], Class::Row).fail_all([0, 1, 5, 9, 10, 11], Class::Withdrawn).reset();
    assert_eq!(driver.poll_all_except(START), publications([0, 1]), "the rows before the suspects");
    assert_eq!(driver.deliver(1).poll_all_except(START), [], "row 0 is still in flight");
    assert_eq!(driver.deliver(0).poll_all_except(START), publications([2, 3]), "the first third of the suspects");
    assert_eq!(driver.deliver(3).poll_all_except(START), [], "row 2 is still in flight");
    assert_eq!(driver.deliver(2).poll_all_except(START), publications([4, 5, 6]), "includes the row between suspects");
    driver.deliver(4).deliver(5).deliver(6);
    assert_eq!(driver.poll_all_except(START), publications([7, 8]));
    driver.begin(0x3000).row_of_key(None);
    assert_eq!(driver.poll_all_except(START), [], "later rows wait for the last part");
    assert_eq!(driver.deliver(7).deliver(8).poll_all_except(START), publications(9..13), "all remaining rows");
    assert_eq!(driver.session.dispatcher.bisection, Bisection::default(), "delivered suspects are forgotten");
}

#[test]
fn splits_failed_part_again_and_keeps_other_parts() {
    let mut driver = Driver::keyless(12);
    driver.poll_all();
    driver.fail_all(0..12, Class::Row).reset();
    assert_eq!(driver.poll_all_except(START), publications(0..4));
    driver.fail_all(0..4, Class::Row).reset();
    assert_eq!(driver.poll_all_except(START), publications([0, 1]));
    driver.fail_all([0, 1], Class::Row).reset();
    assert_eq!(driver.poll_all_except(START), publications([0]));
    assert_eq!(driver.deliver(0).poll_all_except(START), publications([1]));
    let dead_letter = Polled::DeadLetter(1, row_cause("it failed"));
    assert_eq!(driver.fail(1, Class::Row).poll_all_except(START), [Polled::Reset, dead_letter]);
    driver.reset_succeeds().wait(Duration::from_secs(1));
    for part in [2..4, 4..8, 8..12] {
        assert_eq!(driver.poll_all_except(START), publications(part.clone()));
        driver.deliver_all(part);
    }
}

#[test]
fn sink_failure_retries_all_rows_and_replays_together() {
    let mut driver = Driver::at(start_with_dead_letter(), Settings::default());
    driver.begin(0x2000).keyless_rows(3);
    driver.session.replay(marked(Request::Replay));
    driver.describe_replays();
    assert_eq!(driver.poll_all_except(START), publications(0..4));
    driver.fail(1, Class::Sink).fail_all([0, 2, 3], Class::Withdrawn).reset();
    assert_eq!(driver.poll_all_except(START), publications(0..4));
    driver.fail_all(0..4, Class::Sink).reset();
    assert_eq!(driver.poll_all_except(START), publications(0..4));
}

#[test]
fn returns_replay_only_after_it_fails_alone() {
    let mut driver = Driver::at(start_with_dead_letter(), Settings::default());
    driver.begin(0x2000).keyless_rows(2);
    driver.session.replay(marked(Request::Replay));
    driver.describe_replays();
    assert_eq!(driver.poll_all_except(START), publications(0..3));
    driver.row_of_key(None);
    assert_eq!(driver.poll_all_except(START), publications([3]));
    driver.fail(2, Class::Row).fail_all([0, 1, 3], Class::Withdrawn).reset();
    assert_eq!(driver.poll_all_except(START), publications([0, 1]));
    assert_eq!(driver.deliver(0).poll_all_except(START), [], "the replay waits for earlier rows");
    assert_eq!(driver.deliver(1).poll_all_except(START), publications([2]), "alone");
    let returned = Polled::Conclude(DEAD_LETTER.0, Conclusion::Returned(row_cause("it failed")));
    assert_eq!(driver.fail(2, Class::Row).poll_all_except(START), [Polled::Reset, returned]);
    driver.session.concluded(DEAD_LETTER);
    driver.reset_succeeds().wait(Duration::from_secs(1));
    assert_eq!(driver.poll_all_except(START), publications([3]));

    driver.session.replay(marked(Request::Replay));
    driver.describe_replays();
    assert_eq!(driver.poll_all_except(START), [], "a second replay must be alone from the start");
    assert_eq!(driver.deliver(3).poll_all_except(START), publications([4]));
    assert_eq!(driver.deliver(4).poll_all_except(START), [Polled::Conclude(DEAD_LETTER.0, Conclusion::Sent)]);
    assert_eq!(driver.session.dispatcher.bisection, Bisection::default());
}

#[test]
fn closed_route_blocks_with_backoff_then_resumes_in_parts() {
    let mut driver = Driver::keyless(9);
    driver.poll_all();
    driver.fail_all(0..9, Class::Route).reset();
    assert_eq!(driver.poll_all_except(START), publications(0..3));
    driver.fail_all(0..3, Class::Route);
    let mut longest = Duration::ZERO;
    for _ in 0..12 {
        assert_eq!(driver.poll_all_except(START), [Polled::Reset]);
        let failed_at = driver.reset_succeeds().now;
        let mut polled = driver.poll_all_except(START);
        while polled.is_empty() {
            assert!(driver.session.stall_reason().is_some_and(|stall| stall.class == Class::Route));
            driver.keepalive(START, false).wait_for_deadline();
            polled = driver.poll_all_except(START);
        }
        longest = longest.max(driver.now.since(failed_at));
        assert_eq!(polled, publications([0]), "only the first row is retried");
        driver.fail(0, Class::Route);
    }
    assert!(longest > Duration::from_secs(15) && longest <= Duration::from_secs(30), "{longest:?}");
    assert_eq!(driver.poll_all_except(START), [Polled::Reset]);
    driver.reset_succeeds().wait(Duration::from_secs(30)).keepalive(START, false);
    for part in [0..1, 1..2, 2..3, 3..6, 6..9] {
        assert_eq!(driver.poll_all_except(START), publications(part.clone()));
        driver.deliver_all(part);
    }
    assert!(driver.session.stall_reason().is_none());
}

#[test]
fn backoff_grows_for_failing_record_while_later_records_succeed() {
    let mut driver = Driver::keyless(1);
    driver.poll_all();
    let mut longest = Duration::ZERO;
    for ticket in 1..13 {
        assert_eq!(driver.fail(0, Class::Sink).poll_all_except(START), [Polled::Reset]);
        let failed_at = driver.reset_succeeds().now;
        driver.begin(0x2000 + 0x1000 * ticket).row_of_key(None);
        driver.commit(0x2000 + 0x1000 * ticket, 0x2030 + 0x1000 * ticket);
        let mut polled = driver.poll_all_except(START);
        while polled.is_empty() {
            driver.keepalive(START, false).wait_for_deadline();
            polled = driver.poll_all_except(START);
        }
        longest = longest.max(driver.now.since(failed_at));
        assert_eq!(polled, publications([0, ticket]));
        driver.deliver(ticket);
        assert!(driver.session.stall_reason().is_some(), "row 0 is still stalled");
    }
    assert!(longest > Duration::from_secs(15) && longest <= Duration::from_secs(30), "{longest:?}");
}

#[test]
fn each_bad_row_is_sent_alone_as_often_as_its_limit_allows() {
    let mut driver = Driver::keyless(9);
    let row = crate::delivery::attempts::RetryLimit { attempts: Some(3), time: None };
    driver.session.dispatcher.retry_limits = RetryLimits { row, ..RetryLimits::default() };
    let outcome = driver.drain(|ticket| ticket % 4 == 2);
    let attempts = |ticket| outcome.batches.iter().filter(|batch| **batch == [ticket]).count();
    assert_eq!([attempts(2), attempts(6)], [3, 3]);
    assert_eq!(outcome.dead_lettered, [2, 6]);
    assert_eq!(outcome.delivered, [0, 1, 3, 4, 5, 7, 8]);
}
