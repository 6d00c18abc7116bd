//! Tests exactly-once mode, in which records, dead letters and the checkpoint commit in one Kafka transaction.

use super::*;

fn settings() -> Settings {
    let interval = Duration::from_secs(60);
    let transactions =
        TransactionLimits { interval, max_records: 1000, max_bytes: 1 << 20, timeout: Duration::from_secs(60) };
    Settings { transactions: Some(transactions), ..Settings::default() }
}

fn with_flood_limit(flood_limit: u64) -> Settings {
    Settings { dlq_policy: Policy { flood_limit, ..Policy::default() }, ..settings() }
}

impl Driver {
    /// Polls the session until it has no more actions, and accepts all DLQ writes. Omits status updates.
    fn poll_and_accept(&mut self) -> Vec<Polled> {
        let mut all = Vec::new();
        while let Some(polled) = self.poll() {
            match &polled {
                Polled::Confirm(_) => continue,
                // The request is for a replay. Its row cannot be routed again, so its stored record is sent.
                Polled::Describe(0) => {
                    self.session.described(0, &Description::default());
                    continue;
                }
                Polled::DeadLetter(ticket, _) => self.session.dead_lettered(Ticket(*ticket), true),
                Polled::Conclude(id, _) => self.session.concluded(DeadLetterId(*id)),
                _ => {}
            }
            all.push(polled);
        }
        all
    }

    fn commit_succeeds(&mut self) -> &mut Self {
        self.session.committed(Ok(()), self.now);
        self
    }

    fn mark(&mut self, request: Request) -> &mut Self {
        self.session.replay(marked(request));
        self
    }

    /// Refuses the first replay twice, the second time alone. Checks that it is returned with the next commit.
    #[track_caller]
    fn return_first_replay(&mut self) {
        assert_eq!(self.poll(), Some(Polled::Describe(0)));
        self.session.described(0, &Description::default());
        for _ in 0..2 {
            assert_eq!(self.poll(), Some(Polled::Publish(0)));
            self.refuse(0, refused(Class::Row));
        }
        let returned = Polled::Conclude(DEAD_LETTER.0, Conclusion::Returned(row_cause("refused")));
        assert_eq!(self.poll_and_accept(), [returned, Polled::Commit(START)]);
    }

    fn refuse_dlq_write(&mut self, refusal: Refusal) -> &mut Self {
        self.session.dlq_write_refused(refusal, self.now);
        self
    }
}

fn sent() -> Polled {
    Polled::Conclude(DEAD_LETTER.0, Conclusion::Sent)
}

#[test]
fn next_session_dead_letters_row_that_failed_alone() {
    let mut driver = Driver::with(settings());
    driver.transaction(0x2000, 2).transaction(0x3000, 1).poll_all();
    let end = driver.deliver(0).fail(1, Class::Row).end();
    assert!(matches!(end.cause, Cause::Aborted(Some(identity), _) if identity.ordinal == 1), "{end:?}");
    assert_eq!((end.position, end.needs_reset), (Lsn::new(START), true));

    let mut second = driver.next(&end, 1);
    assert_eq!(second.transaction(0x2000, 2).transaction(0x3000, 1).poll_all(), publications([3]), "the first part");
    assert_eq!(second.deliver(3).poll_all(), publications([4]));
    let end = second.fail(4, Class::Row).end();
    assert!(matches!(end.cause, Cause::Aborted(..)), "{end:?}");

    let mut third = second.next(&end, 1);
    let dead_letter = Polled::DeadLetter(7, row_cause("it failed"));
    assert_eq!(third.transaction(0x2000, 2).poll_and_accept(), [Polled::Publish(6), dead_letter]);
    third.deliver(6).transaction(0x3000, 1);
    let parked = Polled::DeadLetter(8, dlq::Cause::Parked);
    assert_eq!(third.poll_and_accept(), [parked, Polled::Commit(0x3030)], "the next row has the same key");
    third.commit_succeeds().lose_source();
    assert_eq!(*third.end().bisection, Bisection::default(), "committed suspects are forgotten");
}

#[test]
fn publishes_only_suspects_of_large_transaction_alone() {
    let mut driver = Driver::with(settings());
    assert_eq!(driver.transaction(0x2000, 100).poll_all(), publications(0..100));
    for ticket in 0..96 {
        driver.deliver(ticket);
    }
    let failures = [(96, Class::Row), (97, Class::Row), (98, Class::Withdrawn), (99, Class::Withdrawn)];
    let end = failures.iter().fold(&mut driver, |driver, (ticket, class)| driver.fail(*ticket, *class)).end();

    let mut second = driver.next(&end, 1);
    assert_eq!(second.transaction(0x2000, 100).poll_all(), publications(100..196), "the rows that were acknowledged");
    for ticket in 100..196 {
        second.deliver(ticket);
    }
    assert_eq!(second.poll_all(), publications([196]), "alone");
    assert_eq!(second.deliver(196).poll_all(), publications([197]), "alone");
    assert_eq!(second.deliver(197).poll_all(), publications([198, 199]), "withdrawn rows are not suspects");
}

#[test]
fn splits_failed_batch_across_sessions() {
    let mut driver = Driver::with(settings());
    assert_eq!(driver.transaction(0x2000, 12).poll_all(), publications(0..12));
    // Row 5, between the failed rows, belongs to another partition.
    for ticket in [0, 1, 2, 5] {
        driver.deliver(ticket);
    }
    for ticket in [3, 4, 6, 7, 8, 9] {
        driver.fail(ticket, Class::Row);
    }
    let end = driver.end();

    let mut second = driver.next(&end, 1);
    assert_eq!(second.transaction(0x2000, 12).poll_all(), publications(12..15), "the rows before the suspects");
    second.deliver(12).deliver(13).deliver(14);
    assert_eq!(second.poll_all(), publications([15, 16]), "the first third of the suspects");
    second.deliver(15).deliver(16);
    assert_eq!(second.poll_all(), publications([17]), "row 5 belongs to no part");
    assert_eq!(second.deliver(17).poll_all(), publications([18, 19]));
    second.fail(18, Class::Row).fail(19, Class::Row);
    let end = second.end();

    let mut third = second.next(&end, 1);
    third.transaction(0x2000, 12).poll_all();
    for ticket in 24..30 {
        third.deliver(ticket).poll_all();
    }
    let end = third.fail(30, Class::Row).end();
    let row = |ordinal| Identity { timeline: Timeline(1), commit_lsn: Lsn::new(0x2000), ordinal };
    assert_eq!(end.bisection.rejection(row(6)), Some(&row_cause("it failed")), "{end:?}");
}

#[test]
fn unreachable_sink_creates_no_suspects() {
    for class in [Class::Sink, Class::Withdrawn] {
        let mut driver = Driver::with(settings());
        driver.transaction(0x2000, 6).poll_all();
        for ticket in 0..6 {
            driver.fail(ticket, class);
        }
        let end = driver.end();
        assert_eq!(*end.bisection, Bisection::default());
        assert_eq!(driver.next(&end, 1).transaction(0x2000, 6).poll_all(), publications(6..12), "{class:?}");
    }
}

#[test]
fn dead_letters_refused_row_in_open_transaction() {
    let mut driver = Driver::with(settings());
    driver.transaction(0x2000, 1);
    for _ in 0..2 {
        assert_eq!(driver.poll(), Some(Polled::Publish(0)));
        driver.refuse(0, refused(Class::Row));
    }
    assert_eq!(driver.poll_and_accept(), [Polled::DeadLetter(0, row_cause("refused")), Polled::Commit(0x2030)]);
}

#[test]
fn commits_replay_without_advancing_position() {
    let mut driver = Driver::at(start_with_dead_letter(), settings());
    assert!(driver.session.wants_marked());
    assert_eq!(driver.mark(Request::Replay).poll_and_accept(), publications([0]));
    assert_eq!(driver.deliver(0).poll_and_accept(), [sent(), Polled::Commit(START)]);
    driver.commit_succeeds();
    assert_eq!(driver.poll_and_accept(), []);
    assert_eq!(
        (driver.session.open_dead_letters(), driver.session.parked_keys()),
        (0, 0),
        "the counts are exact without an inventory"
    );
    assert_eq!(driver.transaction(0x2000, 1).poll_and_accept(), publications([1]), "the key is unparked");
}

#[test]
fn row_waits_for_last_replay_of_its_key_and_joins_its_transaction() {
    let mut driver = Driver::at(start_with_dead_letter(), settings());
    assert_eq!(driver.mark(Request::Replay).poll_and_accept(), publications([0]));
    driver.begin(0x2000).row_of_key(Some("2")).row_of_key(Some("1")).row_of_key(Some("2"));
    assert_eq!(driver.poll_and_accept(), publications([1]), "the second row waits for the replay");
    driver.commit(0x2000, 0x2030).deliver(1);
    assert_eq!(driver.poll_and_accept(), [], "the replay is still in flight");
    assert_eq!(driver.deliver(0).poll_and_accept(), [sent(), Polled::Publish(2), Polled::Publish(3)]);
    assert_eq!(driver.deliver(2).deliver(3).poll_and_accept(), [Polled::Commit(0x2030)]);
    assert_eq!(driver.commit_succeeds().session.parked_keys(), 0);
}

#[test]
fn waits_for_uncommitted_dead_letters_only_between_source_transactions() {
    let mut driver = Driver::at(start_with_dead_letter(), settings());
    let parked = |ticket| Polled::DeadLetter(ticket, dlq::Cause::Parked);
    driver.begin(0x2000).rows(1);
    assert_eq!(driver.poll_and_accept(), [parked(0)]);
    assert_eq!(driver.mark(Request::Replay).poll_and_accept(), publications([1]));
    driver.rows(1);
    assert_eq!(driver.poll_and_accept(), [parked(2)], "its source transaction is already in the Kafka transaction");
    driver.commit(0x2000, 0x2030).transaction(0x3000, 1);
    assert_eq!(
        driver.deliver(1).poll_and_accept(),
        [sent(), Polled::Commit(0x2030)],
        "the waiting row does not delay the commit"
    );
    assert_eq!(driver.commit_succeeds().poll_and_accept(), []);
    driver.session.replay(parked_replays(&[8, 9]));
    assert_eq!(driver.poll_and_accept(), publications([4, 5]));
    let ended = [8, 9].map(|id| Polled::Conclude(id, Conclusion::Sent));
    let [first, second] = ended;
    assert_eq!(driver.deliver(4).deliver(5).poll_and_accept(), [first, second, Polled::Publish(3)]);
    assert_eq!(driver.deliver(3).poll_and_accept(), [Polled::Commit(0x3030)]);
}

#[test]
fn does_not_count_existing_dead_letter_twice() {
    let mut driver = Driver::at(start_with_dead_letter(), settings());
    driver.transaction(0x2000, 1);
    assert_eq!(driver.poll(), Some(Polled::DeadLetter(0, dlq::Cause::Parked)));
    driver.session.dead_lettered(Ticket(0), false);
    assert_eq!(driver.poll_and_accept(), [Polled::Commit(0x2030)]);
    assert_eq!((driver.commit_succeeds().session.open_dead_letters(), driver.session.parked_keys()), (1, 1));
    assert_eq!(driver.mark(Request::Drop).poll_and_accept().len(), 2);
    assert_eq!((driver.commit_succeeds().session.open_dead_letters(), driver.session.parked_keys()), (0, 0));
    assert_eq!(driver.transaction(0x3000, 1).poll_and_accept(), publications([1]), "the DLQ is empty");
}

#[test]
fn ignores_stale_mark_of_closed_dead_letter() {
    for request in [Request::Replay, Request::Drop] {
        let mut driver = Driver::at(start_with_dead_letter(), settings());
        driver.mark(request).poll_and_accept();
        driver.deliver(0).poll_and_accept();
        assert_eq!(driver.mark(Request::Replay).poll_and_accept(), [], "before the commit");
        driver.commit_succeeds();
        assert_eq!(driver.mark(Request::Replay).poll_and_accept(), [], "after the commit");
    }
}

#[test]
fn remembers_closed_dead_letters_only_while_marks_may_be_stale() {
    let inventory = Inventory { entries: 9, roots: 9, parked: Vec::new(), ..start_with_dead_letter().inventory };
    let mut driver = Driver::at(Start { inventory, ..start() }, settings());
    let from = |first: i64, count: i64| {
        let ids = (first..first + count).map(DeadLetterId);
        ids.flat_map(|id| marked(Request::Drop).into_iter().map(move |one| Marked { id, ..one })).collect()
    };
    for (marks, action_count, remembered) in [
        (from(1, 4), 5, 4),
        // The store first repeats its marks, and then advances by two.
        (from(1, 2), 0, 4),
        (from(3, 3), 2, 3),
        (from(9, 1), 2, 1),
        (Vec::new(), 0, 0),
    ] {
        driver.session.replay(marks);
        assert_eq!(driver.poll_and_accept().len(), action_count, "the conclusions and a commit");
        assert_eq!(driver.commit_succeeds().session.dispatcher.dlq.finished_count(), remembered);
    }
}

#[test]
fn returned_replay_can_be_marked_again_after_commit() {
    let mut driver = Driver::at(start_with_dead_letter(), settings());
    driver.mark(Request::Replay).return_first_replay();
    assert_eq!(driver.mark(Request::Replay).poll_and_accept(), [], "the mark is stale");
    driver.commit_succeeds();
    assert_eq!(driver.mark(Request::Replay).poll_and_accept(), publications([1]));
}

/// Returns the mark as a stale store would, with the dead letter still parked.
fn marked_as_parked(request: Request) -> Vec<Marked> {
    let parked = |one: Marked| Marked { letter: DeadLetter { cause: dlq::Cause::Parked, ..one.letter }, ..one };
    marked(request).into_iter().map(parked).collect()
}

#[test]
fn returned_replay_counts_as_root_despite_stale_store() {
    let inventory = Inventory { roots: 0, ..start_with_dead_letter().inventory };
    let mut driver = Driver::at(Start { inventory, ..start() }, settings());
    driver.session.replay(marked_as_parked(Request::Replay));
    assert_eq!(driver.poll(), Some(Polled::Describe(0)));
    driver.session.described(0, &Description::default());
    for _ in 0..2 {
        assert_eq!(driver.poll(), Some(Polled::Publish(0)));
        driver.refuse(0, refused(Class::Row));
    }
    assert_eq!(driver.poll_and_accept().len(), 2, "a conclusion and a commit");
    assert_eq!(driver.commit_succeeds().session.dispatcher.dlq.totals(), [1, 1, 0]);
    driver.session.replay(marked_as_parked(Request::Drop));
    let dropped = Polled::Conclude(DEAD_LETTER.0, Conclusion::Dropped);
    assert_eq!(driver.poll_and_accept(), [dropped, Polled::Commit(START)]);
    assert_eq!(driver.commit_succeeds().session.dispatcher.dlq.totals(), [0, 0, 0]);
}

#[test]
fn commits_replay_whose_source_transaction_is_held() {
    let mut driver = Driver::at(start_with_dead_letter(), with_flood_limit(1));
    // The dead letter belongs to this same source transaction, as after an operator moved the checkpoint back.
    driver.begin(0x2000).bad_row("2").commit(0x2000, 0x2030);
    assert_eq!(driver.poll_and_accept(), []);
    let identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(0x2000), ordinal: 1 };
    let from_this_transaction = |one: Marked| {
        let record = one.letter.record.map(|record| Record { identity, ..record });
        Marked { letter: DeadLetter { identity, record, ..one.letter }, ..one }
    };
    driver.session.replay(marked(Request::Replay).into_iter().map(from_this_transaction).collect());
    assert_eq!(driver.poll_and_accept(), publications([1]));
    driver.wait(Duration::from_secs(10));
    assert_eq!(driver.poll_and_accept(), [], "the session waits for the report instead of aborting");
    let polled = driver.deliver(1).poll_and_accept();
    assert!(matches!(&polled[..], [first, ..] if *first == sent()), "{polled:?}");
    assert!(polled.iter().any(|polled| matches!(polled, Polled::Commit(_))), "{polled:?}");
}

#[test]
fn retries_failed_replay_alone_and_then_returns_it() {
    let without_parked_keys = Inventory { parked: Vec::new(), ..start_with_dead_letter().inventory };
    let again = |driver: &Driver, end: &End| {
        let mut next = driver.next_with(end, without_parked_keys.clone());
        next.transaction(0x2000, 1).mark(Request::Replay);
        next
    };
    let mut driver = Driver::at(Start { inventory: without_parked_keys.clone(), ..start() }, settings());
    driver.transaction(0x2000, 1).mark(Request::Replay);
    assert_eq!(driver.poll_and_accept(), publications([0, 1]));
    let end = driver.fail(1, Class::Row).end();

    let mut second = again(&driver, &end);
    assert_eq!(second.poll_and_accept(), publications([2]), "the replay waits for the earlier row");
    assert_eq!(second.deliver(2).poll_and_accept(), publications([3]));
    let end = second.fail(3, Class::Row).end();

    let mut third = again(&second, &end);
    assert_eq!(third.poll(), Some(Polled::Publish(4)));
    let returned = Polled::Conclude(DEAD_LETTER.0, Conclusion::Returned(row_cause("it failed")));
    assert_eq!(third.poll_and_accept(), [returned], "the replay is not published a third time");
    assert_eq!(third.deliver(4).poll_and_accept(), [Polled::Commit(0x2030)]);
}

/// Fails the only replay, which ends the session, and returns the next session.
#[track_caller]
fn after_failed_replay(mut driver: Driver, request: Request) -> Driver {
    let polled = driver.mark(request).poll_and_accept();
    let [Polled::Publish(ticket)] = polled[..] else { panic!("{polled:?}") };
    let end = driver.fail(ticket, Class::Row).end();
    driver.next_with(&end, start_with_dead_letter().inventory)
}

/// Returns a session that knows the error of a plain replay, and has not stored it yet.
fn with_rejected_replay() -> Driver {
    let suspecting = after_failed_replay(Driver::at(start_with_dead_letter(), settings()), Request::Replay);
    let next = after_failed_replay(suspecting, Request::Replay);
    assert!(next.session.dispatcher.bisection_for_next_session().replay_error(DEAD_LETTER).is_some());
    next
}

#[test]
fn error_of_a_cancelled_replay_does_not_fail_a_later_one() {
    let mut driver = with_rejected_replay();
    driver.session.replay(Vec::new());
    assert_eq!(driver.mark(Request::Replay).poll_and_accept(), publications([2]));
}

#[test]
fn changed_row_is_sent_once_although_its_old_values_were_rejected() {
    let mut driver = after_failed_replay(with_rejected_replay(), Request::ReplayChanged);
    let returned = Polled::Conclude(DEAD_LETTER.0, Conclusion::Returned(row_cause("it failed")));
    assert_eq!(driver.mark(Request::ReplayChanged).poll_and_accept(), [returned, Polled::Commit(START)]);
}

#[test]
fn pipelines_replays_of_a_key_and_stops_after_a_returned_one() {
    let mut inventory = Inventory { entries: 2, roots: 2, ..start_with_dead_letter().inventory };
    inventory.parked[0].entries = 2;
    let both = || {
        let mut both = marked(Request::Replay);
        both.extend(
            marked(Request::Replay).into_iter().map(|other| Marked { id: DeadLetterId(DEAD_LETTER.0 + 1), ..other }),
        );
        both
    };
    let mut driver = Driver::at(Start { inventory: inventory.clone(), ..start() }, settings());
    driver.session.replay(both());
    assert_eq!(driver.poll_and_accept(), publications([0, 1]), "the second replay does not wait for the first");

    let mut driver = Driver::at(Start { inventory, ..start() }, settings());
    driver.session.replay(both());
    driver.return_first_replay();
    driver.commit_succeeds();
    assert!(driver.session.wants_marked(), "the second replay is no longer active");
}

#[test]
fn reread_row_with_closed_dead_letter_does_not_park_its_key() {
    let mut driver = Driver::with(settings());
    driver.begin(0x2000).bad_row("1");
    assert!(matches!(driver.poll(), Some(Polled::DeadLetter(0, _))));
    assert_eq!((driver.session.open_dead_letters(), driver.session.parked_keys()), (1, 1));
    // The store already has the dead letter, as after an operator moved the checkpoint back.
    driver.session.dead_lettered(Ticket(0), false);
    assert_eq!((driver.session.open_dead_letters(), driver.session.parked_keys()), (0, 0));
    driver.commit(0x2000, 0x2030);
    assert_eq!(driver.poll_and_accept(), [Polled::Commit(0x2030)]);
}

#[test]
fn commit_waits_for_conclusion_of_sent_replay() {
    let mut driver = Driver::at(start_with_dead_letter(), settings());
    driver.mark(Request::Replay).poll_and_accept();
    assert_eq!(driver.deliver(0).poll(), Some(sent()));
    driver.refuse_dlq_write(Refusal::Full);
    assert_eq!(driver.poll_and_accept(), [], "a commit now would let the replay be sent twice");
    assert_eq!(driver.wait_for_deadline(), Duration::from_millis(20));
    assert_eq!(driver.poll_and_accept(), [sent(), Polled::Commit(START)]);
}

#[test]
fn retries_dead_letter_after_short_delay_if_sink_is_full() {
    let mut driver = Driver::with(settings());
    driver.begin(0x2000).bad_row("1").commit(0x2000, 0x2030);
    assert!(matches!(driver.poll(), Some(Polled::DeadLetter(0, _))));
    driver.refuse_dlq_write(Refusal::Full);
    assert_eq!(driver.poll_and_accept(), []);
    assert!(driver.session.stall_reason().is_none(), "a full queue is not a stall");
    assert_eq!(driver.wait_for_deadline(), Duration::from_millis(20));
    let polled = driver.poll_and_accept();
    assert!(matches!(&polled[..], [Polled::DeadLetter(0, _), Polled::Commit(0x2030)]), "{polled:?}");
}

#[test]
fn writes_nothing_to_dlq_during_commit() {
    let mut driver = Driver::at(start_with_dead_letter(), Settings { dlq_policy: Policy::default(), ..settings() });
    driver.keepalive(0x2000, false).begin(0x2000).rows(1).commit(0x2000, 0x2030);
    assert_eq!(driver.poll_and_accept(), [Polled::DeadLetter(0, dlq::Cause::Parked), Polled::Commit(0x2030)]);
    driver.begin(0x3000).bad_row("1").commit(0x3000, 0x3030).mark(Request::Drop);
    assert_eq!(driver.poll_and_accept(), []);
    let polled = driver.commit_succeeds().poll_and_accept();
    let dropped = Polled::Conclude(DEAD_LETTER.0, Conclusion::Dropped);
    assert!(
        matches!(&polled[..], [first, Polled::DeadLetter(1, _), Polled::Commit(0x3030)] if *first == dropped),
        "{polled:?}"
    );
}

#[test]
fn refusal_with_sink_error_aborts_transaction() {
    let mut driver = Driver::with(settings());
    driver.transaction(0x2000, 2);
    assert_eq!(driver.poll(), Some(Polled::Publish(0)));
    driver.deliver(0);
    assert_eq!(driver.poll(), Some(Polled::Publish(1)));
    let end = driver.refuse(1, refused(Class::Sink)).end();
    assert!(matches!(end.cause, Cause::Aborted(None, _)), "{end:?}");

    let mut driver = Driver::with(settings());
    driver.begin(0x2000).bad_row("1");
    assert!(matches!(driver.poll(), Some(Polled::DeadLetter(0, _))));
    let end = driver.refuse_dlq_write(refused(Class::Sink)).end();
    assert!(matches!(end.cause, Cause::Aborted(None, _)), "{end:?}");
    assert_eq!((end.position, end.needs_reset), (Lsn::new(START), true));
}

#[test]
fn withdrawn_refusal_waits_for_report_of_failed_record() {
    for is_dead_letter in [false, true] {
        let mut driver = Driver::with(settings());
        driver.begin(0x2000).rows(2);
        assert_eq!(driver.poll(), Some(Polled::Publish(0)));
        if is_dead_letter {
            assert_eq!(driver.poll(), Some(Polled::Publish(1)));
            driver.bad_row("2");
            assert!(matches!(driver.poll(), Some(Polled::DeadLetter(2, _))));
            driver.refuse_dlq_write(refused(Class::Withdrawn));
        } else {
            assert_eq!(driver.poll(), Some(Polled::Publish(1)));
            driver.refuse(1, refused(Class::Withdrawn));
        }
        assert_eq!(driver.poll_and_accept(), [], "the session neither resets the sink nor ends yet");
        let end = driver.fail(0, Class::Row).end();
        assert!(matches!(end.cause, Cause::Aborted(Some(identity), _) if identity.ordinal == 0), "{end:?}");
        assert_eq!(end.bisection.rows().map(|row| row.ordinal).collect::<Vec<_>>(), [0]);
    }
    let mut driver = Driver::with(settings());
    driver.begin(0x2000).rows(1);
    assert_eq!(driver.poll(), Some(Polled::Publish(0)));
    let end = driver.refuse(0, refused(Class::Withdrawn)).end();
    assert!(matches!(end.cause, Cause::Aborted(None, _)), "no record is in flight: {end:?}");
}

#[test]
fn commits_when_row_is_held_between_source_transactions() {
    let mut driver = Driver::with(with_flood_limit(0));
    driver.transaction(0x2000, 1).begin(0x3000).bad_row("1");
    assert_eq!(driver.poll_and_accept(), publications([0]));
    assert_eq!(driver.deliver(0).poll_and_accept(), [Polled::Commit(0x2030)], "commits before the interval is over");
    assert!(driver.session.stall_reason().is_some_and(|stall| stall.to_string().contains("walpost dlq list")));
    driver.commit_succeeds();
    for _ in 0..100 {
        assert_eq!(driver.keepalive(0x3000, false).poll_and_accept(), [], "the hold has no time limit");
        driver.wait_for_deadline();
    }
}

#[test]
fn aborts_after_grace_period_when_held_inside_source_transaction() {
    let mut driver = Driver::with(with_flood_limit(0));
    driver.begin(0x2000).rows(1).bad_row("1");
    assert_eq!(driver.poll_and_accept(), publications([0]));
    driver.deliver(0).poll_and_accept();
    let mut waited = Duration::ZERO;
    let end = loop {
        waited += driver.wait_for_deadline();
        if let [Polled::End(end)] = &driver.poll_and_accept()[..] {
            break end.clone();
        }
    };
    assert_eq!(waited, Duration::from_secs(5), "{end:?}");
    let Cause::Aborted(None, failure) = end.cause else { panic!("{:?}", end.cause) };
    assert!(failure.to_string().contains("[dlq_flood_limit]"), "{failure}");
}

#[test]
fn stall_reason_mentions_uncommitted_dead_letters() {
    let mut driver = Driver::with(with_flood_limit(1));
    driver.begin(0x2000).bad_row("1").bad_row("2");
    driver.poll_and_accept();
    let reason = driver.session.stall_reason().map(ToString::to_string).unwrap_or_default();
    assert!(reason.contains("in the same transaction (1 so far)"), "{reason}");
}

#[test]
fn replay_inside_held_transaction_releases_the_hold() {
    let without_parked_keys = Inventory { parked: Vec::new(), ..start_with_dead_letter().inventory };
    let mut driver = Driver::at(Start { inventory: without_parked_keys, ..start() }, with_flood_limit(1));
    driver.begin(0x2000).rows(1).bad_row("1").commit(0x2000, 0x2030);
    assert_eq!(driver.poll_and_accept(), publications([0]));
    driver.deliver(0).wait(Duration::from_secs(4)).mark(Request::Replay);
    assert_eq!(driver.poll_and_accept(), publications([2]));
    let polled = driver.deliver(2).poll_and_accept();
    assert!(
        matches!(&polled[..], [first, Polled::DeadLetter(1, _), Polled::Commit(0x2030)] if *first == sent()),
        "{polled:?}"
    );
}

#[test]
fn waits_for_closed_route_without_open_transaction() {
    let mut driver = Driver::with(settings());
    driver.transaction(0x2000, 1).transaction(0x3000, 2);
    assert_eq!(driver.poll(), Some(Polled::Publish(0)));
    driver.deliver(0);
    for _ in 0..2 {
        assert_eq!(driver.poll(), Some(Polled::Publish(1)));
        driver.refuse(1, refused(Class::Route));
    }
    assert_eq!(driver.poll_and_accept(), [Polled::Commit(0x2030)], "between transactions");
    assert_eq!(driver.commit_succeeds().wait(Duration::from_millis(100)).poll_and_accept(), publications([1]));
    driver.deliver(1);
    let refused_at = driver.now;
    let end = loop {
        match driver.poll() {
            Some(Polled::Publish(2)) => drop(driver.refuse(2, refused(Class::Route))),
            Some(Polled::End(end)) => break end,
            Some(_) => {}
            None => drop(driver.wait_for_deadline()),
        }
    };
    assert!(matches!(&end.cause, Cause::Aborted(None, failure) if failure.class == Class::Route), "{end:?}");
    assert_eq!(driver.now.since(refused_at), Duration::from_secs(5), "aborts inside a source transaction");
}

#[test]
fn stop_waits_for_commit_of_replay() {
    let mut driver = Driver::at(start_with_dead_letter(), settings());
    driver.mark(Request::Replay).poll_and_accept();
    assert_eq!(driver.stop().poll_and_accept(), []);
    assert_eq!(driver.deliver(0).poll_and_accept(), [sent(), Polled::Commit(START)]);
    let end = driver.commit_succeeds().end();
    assert_eq!((end.cause, end.needs_reset), (Cause::Stopped, false));
}

#[test]
fn warns_once_at_half_of_transaction_timeout() {
    let timeout = Duration::from_secs(10);
    let transactions = settings().transactions.map(|transactions| TransactionLimits { timeout, ..transactions });
    let mut driver = Driver::with(Settings { transactions, ..settings() });
    let old = |age| vec![Polled::Notice(Notice::GroupOld(age, timeout))];
    let notices_after = |driver: &mut Driver, wait: Duration| -> Vec<Polled> {
        let polled = driver.wait(wait).poll_all().into_iter();
        polled.filter(|polled| matches!(polled, Polled::Notice(_))).collect()
    };
    let moment = Duration::from_millis(1);
    for (ticket, commit_lsn) in [(0, 0x2000), (1, 0x3000)] {
        assert_eq!(driver.transaction(commit_lsn, 1).poll_and_accept(), publications([ticket]));
        assert!(driver.session.deadline(driver.now) <= driver.now.after(timeout / 2), "the warning would be late");
        assert_eq!(notices_after(&mut driver, timeout / 2 - moment), []);
        assert_eq!(notices_after(&mut driver, moment), old(timeout / 2));
        assert_eq!(notices_after(&mut driver, timeout / 4), []);
        assert_eq!(driver.deliver(ticket).poll_and_accept(), [Polled::Commit(commit_lsn + 0x30)]);
        driver.commit_succeeds();
    }
}

#[test]
fn backlog_transaction_grows_for_tenth_of_lag_but_stays_below_timeout() {
    let ms = Duration::from_millis;
    for (interval, timeout, delay_ms, lasts) in [
        (100, 60_000, -5_000, 100),
        (100, 60_000, 900, 100),
        (100, 60_000, 3_000, 300),
        (100, 60_000, 3_600_000, 1_000),
        (100, 2_000, 3_600_000, 500),
        (5_000, 60_000, 3_600_000, 5_000),
    ] {
        let transactions = settings().transactions.map(|transactions| TransactionLimits {
            interval: ms(interval),
            timeout: ms(timeout),
            ..transactions
        });
        let mut driver = Driver::with(Settings { transactions, ..settings() });
        // The frames' server time is 0.
        let commit_time = Timestamp::from_postgres_micros(-delay_ms * 1_000);
        let mut is_added_after = |wait, commit_lsn| {
            driver.wait(ms(wait)).receive(&Message::Begin(Begin {
                final_lsn: Lsn::new(commit_lsn),
                commit_time,
                xid: 1,
            }));
            let polled = driver.rows(1).commit(commit_lsn, commit_lsn + 0x30).poll_all();
            polled.iter().any(|polled| matches!(polled, Polled::Publish(_)))
        };
        let added = [is_added_after(0, 0x2000), is_added_after(lasts - 1, 0x3000), is_added_after(1, 0x4000)];
        assert_eq!(added, [true, true, false], "{interval} ms, {delay_ms} ms late");
    }
}
