//! Tests retries after a failure. Suspects are split into parts until the bad row fails alone, and all other rows are
//! retried at full speed.

use super::*;

/// The result of draining rows into a sink that fails a whole batch for one bad row.
#[derive(Debug, Default)]
struct Course {
    resets: usize,
    batches: Vec<Vec<u64>>,
    delivered: Vec<u64>,
    aside: Vec<u64>,
}

impl Course {
    fn singles(&self) -> usize {
        self.batches.iter().filter(|batch| batch.len() == 1).count()
    }
}

impl Desk {
    /// Creates a session with a transaction of `count` rows. The rows have no key, so none can be parked.
    fn keyless(count: u64) -> Self {
        let mut desk = Self::with(Settings::default());
        desk.begin(0x2000).keyless_rows(count).commit(0x2000, 0x2030);
        desk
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

    fn describe_letters(&mut self) {
        assert_eq!(self.next_asked(), Some(Asked::Describe(0)));
        self.session.described(0, &Description::default());
    }

    /// Drives the session until no row is pending. Treats all records in flight as one batch.
    fn work_off(&mut self, is_bad: impl Fn(u64) -> bool) -> Course {
        let mut course = Course::default();
        while self.session.pending().records > 0 {
            let mut batch = Vec::new();
            for asked in self.asked() {
                match asked {
                    Asked::Publish(ticket) => batch.push(ticket),
                    Asked::Reset => {
                        course.resets += 1;
                        self.reset_succeeds();
                    }
                    Asked::SetAside(ticket, cause) => {
                        assert_eq!(cause, row_cause("it failed"));
                        course.aside.push(ticket);
                        self.session.dead_lettered(Ticket(ticket), true);
                    }
                    Asked::Confirm(_) => {}
                    other => panic!("{other:?}"),
                }
            }
            if batch.is_empty() {
                self.keepalive(START, false).wait(Duration::from_secs(1));
            } else if batch.iter().any(|ticket| is_bad(*ticket)) {
                self.fail_all(batch.iter().copied(), Class::Row);
            } else {
                self.deliver_all(batch.iter().copied());
                course.delivered.extend(&batch);
            }
            course.batches.extend((!batch.is_empty()).then_some(batch));
        }
        course
    }

    fn reset(&mut self) -> &mut Self {
        assert_eq!(self.asked_besides(START), [Asked::Reset]);
        self.reset_succeeds().wait(Duration::from_secs(1))
    }
}

#[test]
fn finds_one_bad_row_among_a_thousand_in_few_steps() {
    for bad in [0, 617, 999] {
        let course = Desk::keyless(1000).work_off(|ticket| ticket == bad);
        assert_eq!(course.aside, [bad]);
        let others: Vec<u64> = (0..1000).filter(|ticket| *ticket != bad).collect();
        assert_eq!(course.delivered, others, "each once, and in order");
        // Seven splits into thirds narrow a thousand rows down to one.
        assert!(course.resets <= 8, "{} resets", course.resets);
        assert!(course.singles() <= 8, "{} rows were published alone", course.singles());
        assert!(course.batches.len() <= 8 * 3, "{} batches", course.batches.len());
    }
}

#[test]
fn finds_two_bad_rows_without_duplicates() {
    for bad in [[3, 4], [100, 900], [0, 999]] {
        let course = Desk::keyless(1000).work_off(|ticket| bad.contains(&ticket));
        assert_eq!(course.aside, bad);
        let others: Vec<u64> = (0..1000).filter(|ticket| !bad.contains(ticket)).collect();
        assert_eq!(course.delivered, others, "each once, and in order");
        assert!(course.resets <= 16 && course.singles() <= 16, "{} resets, {} alone", course.resets, course.singles());
    }
}

#[test]
fn splits_only_suspects_into_parts() {
    let mut desk = Desk::keyless(12);
    assert_eq!(desk.asked_besides(START), publications(0..12));
    // Rows 0, 1 and 5 belong to another partition.
    desk.fail_all([2, 3, 4, 6, 7, 8], Class::Row).fail_all([0, 1, 5, 9, 10, 11], Class::Withdrawn).reset();
    assert_eq!(desk.asked_besides(START), publications([0, 1]), "the rows before the suspects");
    assert_eq!(desk.deliver(1).asked_besides(START), [], "row 0 is still in flight");
    assert_eq!(desk.deliver(0).asked_besides(START), publications([2, 3]), "the first third of the suspects");
    assert_eq!(desk.deliver(3).asked_besides(START), [], "row 2 is still in flight");
    assert_eq!(desk.deliver(2).asked_besides(START), publications([4, 5, 6]), "includes the row between suspects");
    desk.deliver(4).deliver(5).deliver(6);
    assert_eq!(desk.asked_besides(START), publications([7, 8]));
    desk.begin(0x3000).row_of_key(None);
    assert_eq!(desk.asked_besides(START), [], "later rows wait for the last part");
    assert_eq!(desk.deliver(7).deliver(8).asked_besides(START), publications(9..13), "all remaining rows");
    assert_eq!(desk.session.dispatcher.bisection, Bisection::default(), "delivered suspects are forgotten");
}

#[test]
fn splits_failed_part_again_and_keeps_other_parts() {
    let mut desk = Desk::keyless(12);
    desk.asked();
    desk.fail_all(0..12, Class::Row).reset();
    assert_eq!(desk.asked_besides(START), publications(0..4));
    desk.fail_all(0..4, Class::Row).reset();
    assert_eq!(desk.asked_besides(START), publications([0, 1]));
    desk.fail_all([0, 1], Class::Row).reset();
    assert_eq!(desk.asked_besides(START), publications([0]));
    assert_eq!(desk.deliver(0).asked_besides(START), publications([1]));
    let judged = Asked::SetAside(1, row_cause("it failed"));
    assert_eq!(desk.fail(1, Class::Row).asked_besides(START), [Asked::Reset, judged]);
    desk.reset_succeeds().wait(Duration::from_secs(1));
    for part in [2..4, 4..8, 8..12] {
        assert_eq!(desk.asked_besides(START), publications(part.clone()));
        desk.deliver_all(part);
    }
}

#[test]
fn sink_failure_retries_all_rows_and_replays_together() {
    let mut desk = Desk::at(start_with_a_letter(), Settings::default());
    desk.begin(0x2000).keyless_rows(3);
    desk.session.replay(marked(Request::Replay));
    desk.describe_letters();
    assert_eq!(desk.asked_besides(START), publications(0..4));
    desk.fail(1, Class::Sink).fail_all([0, 2, 3], Class::Withdrawn).reset();
    assert_eq!(desk.asked_besides(START), publications(0..4));
    desk.fail_all(0..4, Class::Sink).reset();
    assert_eq!(desk.asked_besides(START), publications(0..4));
}

#[test]
fn returns_replay_only_after_it_fails_alone() {
    let mut desk = Desk::at(start_with_a_letter(), Settings::default());
    desk.begin(0x2000).keyless_rows(2);
    desk.session.replay(marked(Request::Replay));
    desk.describe_letters();
    assert_eq!(desk.asked_besides(START), publications(0..3));
    desk.row_of_key(None);
    assert_eq!(desk.asked_besides(START), publications([3]));
    desk.fail(2, Class::Row).fail_all([0, 1, 3], Class::Withdrawn).reset();
    assert_eq!(desk.asked_besides(START), publications([0, 1]));
    assert_eq!(desk.deliver(0).asked_besides(START), [], "the replay waits for earlier rows");
    assert_eq!(desk.deliver(1).asked_besides(START), publications([2]), "alone");
    let returned = Asked::Conclude(LETTER.0, Conclusion::Returned("it failed".to_owned()));
    assert_eq!(desk.fail(2, Class::Row).asked_besides(START), [Asked::Reset, returned]);
    desk.session.concluded(LETTER);
    desk.reset_succeeds().wait(Duration::from_secs(1));
    assert_eq!(desk.asked_besides(START), publications([3]));

    desk.session.replay(marked(Request::Replay));
    desk.describe_letters();
    assert_eq!(desk.asked_besides(START), [], "a second replay must be alone from the start");
    assert_eq!(desk.deliver(3).asked_besides(START), publications([4]));
    assert_eq!(desk.deliver(4).asked_besides(START), [Asked::Conclude(LETTER.0, Conclusion::Sent)]);
    assert_eq!(desk.session.dispatcher.bisection, Bisection::default());
}

#[test]
fn closed_route_blocks_with_backoff_then_resumes_in_parts() {
    let mut desk = Desk::keyless(9);
    desk.asked();
    desk.fail_all(0..9, Class::Route).reset();
    assert_eq!(desk.asked_besides(START), publications(0..3));
    desk.fail_all(0..3, Class::Route);
    let mut longest = Duration::ZERO;
    for _ in 0..12 {
        assert_eq!(desk.asked_besides(START), [Asked::Reset]);
        let failed_at = desk.reset_succeeds().now;
        let mut asked = desk.asked_besides(START);
        while asked.is_empty() {
            assert!(desk.session.stall_reason().is_some_and(|trouble| trouble.class == Class::Route));
            desk.keepalive(START, false).wait_for_deadline();
            asked = desk.asked_besides(START);
        }
        longest = longest.max(desk.now.since(failed_at));
        assert_eq!(asked, publications([0]), "only the first row is retried");
        desk.fail(0, Class::Route);
    }
    assert!(longest > Duration::from_secs(15) && longest <= Duration::from_secs(30), "{longest:?}");
    assert_eq!(desk.asked_besides(START), [Asked::Reset]);
    desk.reset_succeeds().wait(Duration::from_secs(30)).keepalive(START, false);
    for part in [0..1, 1..2, 2..3, 3..6, 6..9] {
        assert_eq!(desk.asked_besides(START), publications(part.clone()));
        desk.deliver_all(part);
    }
    assert!(desk.session.stall_reason().is_none());
}

#[test]
fn backoff_grows_for_failing_record_while_later_records_succeed() {
    let mut desk = Desk::keyless(1);
    desk.asked();
    let mut longest = Duration::ZERO;
    for ticket in 1..13 {
        assert_eq!(desk.fail(0, Class::Sink).asked_besides(START), [Asked::Reset]);
        let failed_at = desk.reset_succeeds().now;
        desk.begin(0x2000 + 0x1000 * ticket).row_of_key(None);
        desk.commit(0x2000 + 0x1000 * ticket, 0x2030 + 0x1000 * ticket);
        let mut asked = desk.asked_besides(START);
        while asked.is_empty() {
            desk.keepalive(START, false).wait_for_deadline();
            asked = desk.asked_besides(START);
        }
        longest = longest.max(desk.now.since(failed_at));
        assert_eq!(asked, publications([0, ticket]));
        desk.deliver(ticket);
        assert!(desk.session.stall_reason().is_some(), "row 0 is still stalled");
    }
    assert!(longest > Duration::from_secs(15) && longest <= Duration::from_secs(30), "{longest:?}");
}
