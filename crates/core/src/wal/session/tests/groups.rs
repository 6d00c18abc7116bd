//! Tests exactly-once mode, in which records, dead letters and the checkpoint commit in one Kafka transaction.

use super::*;

fn settings() -> Settings {
    let interval = Duration::from_secs(60);
    let grouping =
        TransactionLimits { interval, max_records: 1000, max_bytes: 1 << 20, timeout: Duration::from_secs(60) };
    Settings { grouping: Some(grouping), ..Settings::default() }
}

fn with_flood_limit(flood_limit: u64) -> Settings {
    Settings { poison: Policy { flood_limit, ..Policy::default() }, ..settings() }
}

impl Desk {
    /// Polls the session until it has no more actions, and accepts all DLQ writes. Omits status updates.
    fn asked_and_taken(&mut self) -> Vec<Asked> {
        let mut all = Vec::new();
        while let Some(asked) = self.next_asked() {
            match &asked {
                Asked::Confirm(_) => continue,
                // The request is for a replay. Its row cannot be routed again, so its stored record is sent.
                Asked::Describe(0) => {
                    self.session.described(0, &Description::default());
                    continue;
                }
                Asked::SetAside(ticket, _) => self.session.dead_lettered(Ticket(*ticket), true),
                Asked::Conclude(letter, _) => self.session.concluded(DeadLetterId(*letter)),
                _ => {}
            }
            all.push(asked);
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
    fn first_letter_comes_back(&mut self) {
        assert_eq!(self.next_asked(), Some(Asked::Describe(0)));
        self.session.described(0, &Description::default());
        for _ in 0..2 {
            assert_eq!(self.next_asked(), Some(Asked::Publish(0)));
            self.refuse(0, refused(Class::Row));
        }
        let returned = Asked::Conclude(LETTER.0, Conclusion::Returned("refused".to_owned()));
        assert_eq!(self.asked_and_taken(), [returned, Asked::Commit(START)]);
    }

    fn letter_refused(&mut self, refusal: Refusal) -> &mut Self {
        self.session.dlq_write_refused(refusal, self.now);
        self
    }
}

fn sent() -> Asked {
    Asked::Conclude(LETTER.0, Conclusion::Sent)
}

#[test]
fn next_session_dead_letters_row_that_failed_alone() {
    let mut desk = Desk::with(settings());
    desk.transaction(0x2000, 2).transaction(0x3000, 1).asked();
    let end = desk.deliver(0).fail(1, Class::Row).end();
    assert!(matches!(end.cause, Cause::Aborted(Some(identity), _) if identity.ordinal == 1), "{end:?}");
    assert_eq!((end.position, end.needs_reset), (Lsn::new(START), true));

    let mut second = desk.next(&end, 1);
    assert_eq!(second.transaction(0x2000, 2).transaction(0x3000, 1).asked(), publications([3]), "the first part");
    assert_eq!(second.deliver(3).asked(), publications([4]));
    let end = second.fail(4, Class::Row).end();
    assert!(matches!(end.cause, Cause::Aborted(..)), "{end:?}");

    let mut third = second.next(&end, 1);
    let judged = Asked::SetAside(7, row_cause("it failed"));
    assert_eq!(third.transaction(0x2000, 2).asked_and_taken(), [Asked::Publish(6), judged]);
    third.deliver(6).transaction(0x3000, 1);
    let parked = Asked::SetAside(8, dlq::Cause::Parked);
    assert_eq!(third.asked_and_taken(), [parked, Asked::Commit(0x3030)], "the next row has the same key");
    third.commit_succeeds().lose_source();
    assert_eq!(*third.end().lessons, Bisection::default(), "committed suspects are forgotten");
}

#[test]
fn publishes_only_suspects_of_large_transaction_alone() {
    let mut desk = Desk::with(settings());
    assert_eq!(desk.transaction(0x2000, 100).asked(), publications(0..100));
    for ticket in 0..96 {
        desk.deliver(ticket);
    }
    let failures = [(96, Class::Row), (97, Class::Row), (98, Class::Withdrawn), (99, Class::Withdrawn)];
    let end = failures.iter().fold(&mut desk, |desk, (ticket, class)| desk.fail(*ticket, *class)).end();

    let mut second = desk.next(&end, 1);
    assert_eq!(second.transaction(0x2000, 100).asked(), publications(100..196), "the rows that were acknowledged");
    for ticket in 100..196 {
        second.deliver(ticket);
    }
    assert_eq!(second.asked(), publications([196]), "alone");
    assert_eq!(second.deliver(196).asked(), publications([197]), "alone");
    assert_eq!(second.deliver(197).asked(), publications([198, 199]), "withdrawn rows are not suspects");
}

#[test]
fn splits_failed_batch_across_sessions() {
    let mut desk = Desk::with(settings());
    assert_eq!(desk.transaction(0x2000, 12).asked(), publications(0..12));
    // Row 5, between the failed rows, belongs to another partition.
    for ticket in [0, 1, 2, 5] {
        desk.deliver(ticket);
    }
    for ticket in [3, 4, 6, 7, 8, 9] {
        desk.fail(ticket, Class::Row);
    }
    let end = desk.end();

    let mut second = desk.next(&end, 1);
    assert_eq!(second.transaction(0x2000, 12).asked(), publications(12..15), "the rows before the suspects");
    second.deliver(12).deliver(13).deliver(14);
    assert_eq!(second.asked(), publications([15, 16]), "the first third of the suspects");
    second.deliver(15).deliver(16);
    assert_eq!(second.asked(), publications([17]), "row 5 belongs to no part");
    assert_eq!(second.deliver(17).asked(), publications([18, 19]));
    second.fail(18, Class::Row).fail(19, Class::Row);
    let end = second.end();

    let mut third = second.next(&end, 1);
    third.transaction(0x2000, 12).asked();
    for ticket in 24..30 {
        third.deliver(ticket).asked();
    }
    let end = third.fail(30, Class::Row).end();
    let row = |ordinal| Identity { timeline: Timeline(1), commit_lsn: Lsn::new(0x2000), ordinal };
    assert_eq!(end.lessons.rejection(row(6)), Some(&row_cause("it failed")), "{end:?}");
}

#[test]
fn unreachable_sink_creates_no_suspects() {
    for class in [Class::Sink, Class::Withdrawn] {
        let mut desk = Desk::with(settings());
        desk.transaction(0x2000, 6).asked();
        for ticket in 0..6 {
            desk.fail(ticket, class);
        }
        let end = desk.end();
        assert_eq!(*end.lessons, Bisection::default());
        assert_eq!(desk.next(&end, 1).transaction(0x2000, 6).asked(), publications(6..12), "{class:?}");
    }
}

#[test]
fn dead_letters_refused_row_in_open_transaction() {
    let mut desk = Desk::with(settings());
    desk.transaction(0x2000, 1);
    for _ in 0..2 {
        assert_eq!(desk.next_asked(), Some(Asked::Publish(0)));
        desk.refuse(0, refused(Class::Row));
    }
    assert_eq!(desk.asked_and_taken(), [Asked::SetAside(0, row_cause("refused")), Asked::Commit(0x2030)]);
}

#[test]
fn commits_replay_without_advancing_position() {
    let mut desk = Desk::at(start_with_a_letter(), settings());
    assert!(desk.session.wants_marked());
    assert_eq!(desk.mark(Request::Replay).asked_and_taken(), publications([0]));
    assert_eq!(desk.deliver(0).asked_and_taken(), [sent(), Asked::Commit(START)]);
    desk.commit_succeeds();
    assert_eq!(desk.asked_and_taken(), []);
    assert_eq!(
        (desk.session.open_dead_letters(), desk.session.parked_keys()),
        (0, 0),
        "the counts are exact without an inventory"
    );
    assert_eq!(desk.transaction(0x2000, 1).asked_and_taken(), publications([1]), "the key is unparked");
}

#[test]
fn row_waits_for_last_replay_of_its_key_and_joins_its_transaction() {
    let mut desk = Desk::at(start_with_a_letter(), settings());
    assert_eq!(desk.mark(Request::Replay).asked_and_taken(), publications([0]));
    desk.begin(0x2000).row_of_key(Some("2")).row_of_key(Some("1")).row_of_key(Some("2"));
    assert_eq!(desk.asked_and_taken(), publications([1]), "the second row waits for the replay");
    desk.commit(0x2000, 0x2030).deliver(1);
    assert_eq!(desk.asked_and_taken(), [], "the replay is still in flight");
    assert_eq!(desk.deliver(0).asked_and_taken(), [sent(), Asked::Publish(2), Asked::Publish(3)]);
    assert_eq!(desk.deliver(2).deliver(3).asked_and_taken(), [Asked::Commit(0x2030)]);
    assert_eq!(desk.commit_succeeds().session.parked_keys(), 0);
}

#[test]
fn waits_for_uncommitted_dead_letters_only_between_source_transactions() {
    let mut desk = Desk::at(start_with_a_letter(), settings());
    let parked = |ticket| Asked::SetAside(ticket, dlq::Cause::Parked);
    desk.begin(0x2000).rows(1);
    assert_eq!(desk.asked_and_taken(), [parked(0)]);
    assert_eq!(desk.mark(Request::Replay).asked_and_taken(), publications([1]));
    desk.rows(1);
    assert_eq!(desk.asked_and_taken(), [parked(2)], "its source transaction is already in the Kafka transaction");
    desk.commit(0x2000, 0x2030).transaction(0x3000, 1);
    assert_eq!(desk.deliver(1).asked_and_taken(), [sent(), Asked::Commit(0x2030)], "the waiting row does not delay the commit");
    assert_eq!(desk.commit_succeeds().asked_and_taken(), []);
    desk.session.replay(followers(&[8, 9]));
    assert_eq!(desk.asked_and_taken(), publications([4, 5]));
    let ended = [8, 9].map(|id| Asked::Conclude(id, Conclusion::Sent));
    let [first, second] = ended;
    assert_eq!(desk.deliver(4).deliver(5).asked_and_taken(), [first, second, Asked::Publish(3)]);
    assert_eq!(desk.deliver(3).asked_and_taken(), [Asked::Commit(0x3030)]);
}

#[test]
fn does_not_count_existing_dead_letter_twice() {
    let mut desk = Desk::at(start_with_a_letter(), settings());
    desk.transaction(0x2000, 1);
    assert_eq!(desk.next_asked(), Some(Asked::SetAside(0, dlq::Cause::Parked)));
    desk.session.dead_lettered(Ticket(0), false);
    assert_eq!(desk.asked_and_taken(), [Asked::Commit(0x2030)]);
    assert_eq!((desk.commit_succeeds().session.open_dead_letters(), desk.session.parked_keys()), (1, 1));
    assert_eq!(desk.mark(Request::Drop).asked_and_taken().len(), 2);
    assert_eq!((desk.commit_succeeds().session.open_dead_letters(), desk.session.parked_keys()), (0, 0));
    assert_eq!(desk.transaction(0x3000, 1).asked_and_taken(), publications([1]), "the DLQ is empty");
}

#[test]
fn ignores_stale_mark_of_closed_dead_letter() {
    for request in [Request::Replay, Request::Drop] {
        let mut desk = Desk::at(start_with_a_letter(), settings());
        desk.mark(request).asked_and_taken();
        desk.deliver(0).asked_and_taken();
        assert_eq!(desk.mark(Request::Replay).asked_and_taken(), [], "before the commit");
        desk.commit_succeeds();
        assert_eq!(desk.mark(Request::Replay).asked_and_taken(), [], "after the commit");
    }
}

#[test]
fn remembers_closed_dead_letters_only_while_marks_may_be_stale() {
    let inventory = Inventory { letters: 9, roots: 9, parked: Vec::new(), ..start_with_a_letter().inventory };
    let mut desk = Desk::at(Start { inventory, ..start() }, settings());
    let from = |first: i64, count: i64| {
        let ids = (first..first + count).map(DeadLetterId);
        ids.flat_map(|id| marked(Request::Drop).into_iter().map(move |one| Marked { id, ..one })).collect()
    };
    for (told, asked, remembered) in [
        (from(1, 4), 5, 4),
        // The store first repeats its marks, and then advances by two.
        (from(1, 2), 0, 4),
        (from(3, 3), 2, 3),
        (from(9, 1), 2, 1),
        (Vec::new(), 0, 0),
    ] {
        desk.session.replay(told);
        assert_eq!(desk.asked_and_taken().len(), asked, "the conclusions and a commit");
        assert_eq!(desk.commit_succeeds().session.dispatcher.dlq.finished_count(), remembered);
    }
}

#[test]
fn returned_replay_can_be_marked_again_after_commit() {
    let mut desk = Desk::at(start_with_a_letter(), settings());
    desk.mark(Request::Replay).first_letter_comes_back();
    assert_eq!(desk.mark(Request::Replay).asked_and_taken(), [], "the mark is stale");
    desk.commit_succeeds();
    assert_eq!(desk.mark(Request::Replay).asked_and_taken(), publications([1]));
}

/// Returns the mark as a stale store would, with the dead letter still parked.
fn marked_as_parked(request: Request) -> Vec<Marked> {
    let parked = |one: Marked| Marked { letter: DeadLetter { cause: dlq::Cause::Parked, ..one.letter }, ..one };
    marked(request).into_iter().map(parked).collect()
}

#[test]
fn returned_replay_counts_as_root_despite_stale_store() {
    let inventory = Inventory { roots: 0, ..start_with_a_letter().inventory };
    let mut desk = Desk::at(Start { inventory, ..start() }, settings());
    desk.session.replay(marked_as_parked(Request::Replay));
    assert_eq!(desk.next_asked(), Some(Asked::Describe(0)));
    desk.session.described(0, &Description::default());
    for _ in 0..2 {
        assert_eq!(desk.next_asked(), Some(Asked::Publish(0)));
        desk.refuse(0, refused(Class::Row));
    }
    assert_eq!(desk.asked_and_taken().len(), 2, "a conclusion and a commit");
    assert_eq!(desk.commit_succeeds().session.dispatcher.dlq.totals(), [1, 1, 0]);
    desk.session.replay(marked_as_parked(Request::Drop));
    let dropped = Asked::Conclude(LETTER.0, Conclusion::Dropped);
    assert_eq!(desk.asked_and_taken(), [dropped, Asked::Commit(START)]);
    assert_eq!(desk.commit_succeeds().session.dispatcher.dlq.totals(), [0, 0, 0]);
}

#[test]
fn commits_replay_whose_source_transaction_is_held() {
    let mut desk = Desk::at(start_with_a_letter(), with_flood_limit(1));
    // The dead letter belongs to this same source transaction, as after an operator moved the checkpoint back.
    desk.begin(0x2000).bad_row("2").commit(0x2000, 0x2030);
    assert_eq!(desk.asked_and_taken(), []);
    let identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(0x2000), ordinal: 1 };
    let of_it = |one: Marked| {
        let record = one.letter.record.map(|record| Record { identity, ..record });
        Marked { letter: DeadLetter { identity, record, ..one.letter }, ..one }
    };
    desk.session.replay(marked(Request::Replay).into_iter().map(of_it).collect());
    assert_eq!(desk.asked_and_taken(), publications([1]));
    desk.wait(Duration::from_secs(10));
    assert_eq!(desk.asked_and_taken(), [], "the session waits for the report instead of aborting");
    let asked = desk.deliver(1).asked_and_taken();
    assert!(matches!(&asked[..], [first, ..] if *first == sent()), "{asked:?}");
    assert!(asked.iter().any(|asked| matches!(asked, Asked::Commit(_))), "{asked:?}");
}

#[test]
fn retries_failed_replay_alone_and_then_returns_it() {
    let of_another_key = Inventory { parked: Vec::new(), ..start_with_a_letter().inventory };
    let again = |desk: &Desk, end: &End| {
        let mut next = desk.next_with(end, of_another_key.clone());
        next.transaction(0x2000, 1).mark(Request::Replay);
        next
    };
    let mut desk = Desk::at(Start { inventory: of_another_key.clone(), ..start() }, settings());
    desk.transaction(0x2000, 1).mark(Request::Replay);
    assert_eq!(desk.asked_and_taken(), publications([0, 1]));
    let end = desk.fail(1, Class::Row).end();

    let mut second = again(&desk, &end);
    assert_eq!(second.asked_and_taken(), publications([2]), "the replay waits for the earlier row");
    assert_eq!(second.deliver(2).asked_and_taken(), publications([3]));
    let end = second.fail(3, Class::Row).end();

    let mut third = again(&second, &end);
    assert_eq!(third.next_asked(), Some(Asked::Publish(4)));
    let returned = Asked::Conclude(LETTER.0, Conclusion::Returned("it failed".to_owned()));
    assert_eq!(third.asked_and_taken(), [returned], "the replay is not published a third time");
    assert_eq!(third.deliver(4).asked_and_taken(), [Asked::Commit(0x2030)]);
}

#[test]
fn pipelines_replays_of_a_key_and_stops_after_a_returned_one() {
    let mut inventory = Inventory { letters: 2, roots: 2, ..start_with_a_letter().inventory };
    inventory.parked[0].letters = 2;
    let both = || {
        let mut both = marked(Request::Replay);
        both.extend(
            marked(Request::Replay).into_iter().map(|other| Marked { id: DeadLetterId(LETTER.0 + 1), ..other }),
        );
        both
    };
    let mut desk = Desk::at(Start { inventory: inventory.clone(), ..start() }, settings());
    desk.session.replay(both());
    assert_eq!(desk.asked_and_taken(), publications([0, 1]), "the second replay does not wait for the first");

    let mut desk = Desk::at(Start { inventory, ..start() }, settings());
    desk.session.replay(both());
    desk.first_letter_comes_back();
    desk.commit_succeeds();
    assert!(desk.session.wants_marked(), "the second replay is no longer active");
}

#[test]
fn reread_row_with_closed_dead_letter_does_not_park_its_key() {
    let mut desk = Desk::with(settings());
    desk.begin(0x2000).bad_row("1");
    assert!(matches!(desk.next_asked(), Some(Asked::SetAside(0, _))));
    assert_eq!((desk.session.open_dead_letters(), desk.session.parked_keys()), (1, 1));
    // The store already has the dead letter, as after an operator moved the checkpoint back.
    desk.session.dead_lettered(Ticket(0), false);
    assert_eq!((desk.session.open_dead_letters(), desk.session.parked_keys()), (0, 0));
    desk.commit(0x2000, 0x2030);
    assert_eq!(desk.asked_and_taken(), [Asked::Commit(0x2030)]);
}

#[test]
fn commit_waits_for_conclusion_of_sent_replay() {
    let mut desk = Desk::at(start_with_a_letter(), settings());
    desk.mark(Request::Replay).asked_and_taken();
    assert_eq!(desk.deliver(0).next_asked(), Some(sent()));
    desk.letter_refused(Refusal::Full);
    assert_eq!(desk.asked_and_taken(), [], "a commit now would let the replay be sent twice");
    assert_eq!(desk.wait_for_deadline(), Duration::from_millis(20));
    assert_eq!(desk.asked_and_taken(), [sent(), Asked::Commit(START)]);
}

#[test]
fn retries_dead_letter_after_short_delay_if_sink_is_full() {
    let mut desk = Desk::with(settings());
    desk.begin(0x2000).bad_row("1").commit(0x2000, 0x2030);
    assert!(matches!(desk.next_asked(), Some(Asked::SetAside(0, _))));
    desk.letter_refused(Refusal::Full);
    assert_eq!(desk.asked_and_taken(), []);
    assert!(desk.session.stall_reason().is_none(), "a full queue is not a stall");
    assert_eq!(desk.wait_for_deadline(), Duration::from_millis(20));
    let asked = desk.asked_and_taken();
    assert!(matches!(&asked[..], [Asked::SetAside(0, _), Asked::Commit(0x2030)]), "{asked:?}");
}

#[test]
fn writes_nothing_to_dlq_during_commit() {
    let mut desk = Desk::at(start_with_a_letter(), Settings { poison: Policy::default(), ..settings() });
    desk.keepalive(0x2000, false).begin(0x2000).rows(1).commit(0x2000, 0x2030);
    assert_eq!(desk.asked_and_taken(), [Asked::SetAside(0, dlq::Cause::Parked), Asked::Commit(0x2030)]);
    desk.begin(0x3000).bad_row("1").commit(0x3000, 0x3030).mark(Request::Drop);
    assert_eq!(desk.asked_and_taken(), []);
    let asked = desk.commit_succeeds().asked_and_taken();
    let dropped = Asked::Conclude(LETTER.0, Conclusion::Dropped);
    assert!(
        matches!(&asked[..], [first, Asked::SetAside(1, _), Asked::Commit(0x3030)] if *first == dropped),
        "{asked:?}"
    );
}

#[test]
fn refusal_with_sink_error_aborts_transaction() {
    let mut desk = Desk::with(settings());
    desk.transaction(0x2000, 2);
    assert_eq!(desk.next_asked(), Some(Asked::Publish(0)));
    desk.deliver(0);
    assert_eq!(desk.next_asked(), Some(Asked::Publish(1)));
    let end = desk.refuse(1, refused(Class::Sink)).end();
    assert!(matches!(end.cause, Cause::Aborted(None, _)), "{end:?}");

    let mut desk = Desk::with(settings());
    desk.begin(0x2000).bad_row("1");
    assert!(matches!(desk.next_asked(), Some(Asked::SetAside(0, _))));
    let end = desk.letter_refused(refused(Class::Sink)).end();
    assert!(matches!(end.cause, Cause::Aborted(None, _)), "{end:?}");
    assert_eq!((end.position, end.needs_reset), (Lsn::new(START), true));
}

#[test]
fn withdrawn_refusal_waits_for_report_of_failed_record() {
    for is_letter in [false, true] {
        let mut desk = Desk::with(settings());
        desk.begin(0x2000).rows(2);
        assert_eq!(desk.next_asked(), Some(Asked::Publish(0)));
        if is_letter {
            assert_eq!(desk.next_asked(), Some(Asked::Publish(1)));
            desk.bad_row("2");
            assert!(matches!(desk.next_asked(), Some(Asked::SetAside(2, _))));
            desk.letter_refused(refused(Class::Withdrawn));
        } else {
            assert_eq!(desk.next_asked(), Some(Asked::Publish(1)));
            desk.refuse(1, refused(Class::Withdrawn));
        }
        assert_eq!(desk.asked_and_taken(), [], "the session neither resets the sink nor ends yet");
        let end = desk.fail(0, Class::Row).end();
        assert!(matches!(end.cause, Cause::Aborted(Some(identity), _) if identity.ordinal == 0), "{end:?}");
        assert_eq!(end.lessons.rows().map(|row| row.ordinal).collect::<Vec<_>>(), [0]);
    }
    let mut desk = Desk::with(settings());
    desk.begin(0x2000).rows(1);
    assert_eq!(desk.next_asked(), Some(Asked::Publish(0)));
    let end = desk.refuse(0, refused(Class::Withdrawn)).end();
    assert!(matches!(end.cause, Cause::Aborted(None, _)), "no record is in flight: {end:?}");
}

#[test]
fn commits_when_row_is_held_between_source_transactions() {
    let mut desk = Desk::with(with_flood_limit(0));
    desk.transaction(0x2000, 1).begin(0x3000).bad_row("1");
    assert_eq!(desk.asked_and_taken(), publications([0]));
    assert_eq!(desk.deliver(0).asked_and_taken(), [Asked::Commit(0x2030)], "commits before the interval is over");
    assert!(desk.session.stall_reason().is_some_and(|trouble| trouble.reason.contains("walpost dlq list")));
    desk.commit_succeeds();
    for _ in 0..100 {
        assert_eq!(desk.keepalive(0x3000, false).asked_and_taken(), [], "the hold has no time limit");
        desk.wait_for_deadline();
    }
}

#[test]
fn aborts_after_grace_period_when_held_inside_source_transaction() {
    let mut desk = Desk::with(with_flood_limit(0));
    desk.begin(0x2000).rows(1).bad_row("1");
    assert_eq!(desk.asked_and_taken(), publications([0]));
    desk.deliver(0).asked_and_taken();
    let mut waited = Duration::ZERO;
    let end = loop {
        waited += desk.wait_for_deadline();
        if let [Asked::End(end)] = &desk.asked_and_taken()[..] {
            break end.clone();
        }
    };
    assert_eq!(waited, Duration::from_secs(5), "{end:?}");
    let Cause::Aborted(None, failure) = end.cause else { panic!("{:?}", end.cause) };
    assert!(failure.reason.contains("[dlq_flood_limit]"), "{failure}");
}

#[test]
fn stall_reason_mentions_uncommitted_dead_letters() {
    let mut desk = Desk::with(with_flood_limit(1));
    desk.begin(0x2000).bad_row("1").bad_row("2");
    desk.asked_and_taken();
    let trouble = desk.session.stall_reason().map(ToString::to_string).unwrap_or_default();
    assert!(trouble.contains("in the same transaction (1 so far)"), "{trouble}");
}

#[test]
fn replay_inside_held_transaction_releases_the_hold() {
    let of_another_key = Inventory { parked: Vec::new(), ..start_with_a_letter().inventory };
    let mut desk = Desk::at(Start { inventory: of_another_key, ..start() }, with_flood_limit(1));
    desk.begin(0x2000).rows(1).bad_row("1").commit(0x2000, 0x2030);
    assert_eq!(desk.asked_and_taken(), publications([0]));
    desk.deliver(0).wait(Duration::from_secs(4)).mark(Request::Replay);
    assert_eq!(desk.asked_and_taken(), publications([2]));
    let asked = desk.deliver(2).asked_and_taken();
    assert!(
        matches!(&asked[..], [first, Asked::SetAside(1, _), Asked::Commit(0x2030)] if *first == sent()),
        "{asked:?}"
    );
}

#[test]
fn waits_for_closed_route_without_open_transaction() {
    let mut desk = Desk::with(settings());
    desk.transaction(0x2000, 1).transaction(0x3000, 2);
    assert_eq!(desk.next_asked(), Some(Asked::Publish(0)));
    desk.deliver(0);
    for _ in 0..2 {
        assert_eq!(desk.next_asked(), Some(Asked::Publish(1)));
        desk.refuse(1, refused(Class::Route));
    }
    assert_eq!(desk.asked_and_taken(), [Asked::Commit(0x2030)], "between transactions");
    assert_eq!(desk.commit_succeeds().wait(Duration::from_millis(100)).asked_and_taken(), publications([1]));
    desk.deliver(1);
    let refused_at = desk.now;
    let end = loop {
        match desk.next_asked() {
            Some(Asked::Publish(2)) => drop(desk.refuse(2, refused(Class::Route))),
            Some(Asked::End(end)) => break end,
            Some(_) => {}
            None => drop(desk.wait_for_deadline()),
        }
    };
    assert!(matches!(&end.cause, Cause::Aborted(None, failure) if failure.class == Class::Route), "{end:?}");
    assert_eq!(desk.now.since(refused_at), Duration::from_secs(5), "aborts inside a source transaction");
}

#[test]
fn stop_waits_for_commit_of_replay() {
    let mut desk = Desk::at(start_with_a_letter(), settings());
    desk.mark(Request::Replay).asked_and_taken();
    assert_eq!(desk.stop().asked_and_taken(), []);
    assert_eq!(desk.deliver(0).asked_and_taken(), [sent(), Asked::Commit(START)]);
    let end = desk.commit_succeeds().end();
    assert_eq!((end.cause, end.needs_reset), (Cause::Stopped, false));
}

#[test]
fn warns_once_at_half_of_transaction_timeout() {
    let timeout = Duration::from_secs(10);
    let grouping = settings().grouping.map(|grouping| TransactionLimits { timeout, ..grouping });
    let mut desk = Desk::with(Settings { grouping, ..settings() });
    let old = |age| vec![Asked::Notice(Notice::GroupOld(age, timeout))];
    let told = |desk: &mut Desk, wait: Duration| -> Vec<Asked> {
        let asked = desk.wait(wait).asked().into_iter();
        asked.filter(|asked| matches!(asked, Asked::Notice(_))).collect()
    };
    let moment = Duration::from_millis(1);
    for (ticket, commit_lsn) in [(0, 0x2000), (1, 0x3000)] {
        assert_eq!(desk.transaction(commit_lsn, 1).asked_and_taken(), publications([ticket]));
        assert!(desk.session.deadline(desk.now) <= desk.now.after(timeout / 2), "the warning would be late");
        assert_eq!(told(&mut desk, timeout / 2 - moment), []);
        assert_eq!(told(&mut desk, moment), old(timeout / 2));
        assert_eq!(told(&mut desk, timeout / 4), []);
        assert_eq!(desk.deliver(ticket).asked_and_taken(), [Asked::Commit(commit_lsn + 0x30)]);
        desk.commit_succeeds();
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
        let grouping = settings().grouping.map(|grouping| TransactionLimits {
            interval: ms(interval),
            timeout: ms(timeout),
            ..grouping
        });
        let mut desk = Desk::with(Settings { grouping, ..settings() });
        // The frames' server time is 0.
        let commit_time = Timestamp::from_postgres_micros(-delay_ms * 1_000);
        let mut is_added_after = |wait, commit_lsn| {
            desk.wait(ms(wait)).receive(&Message::Begin(Begin {
                final_lsn: Lsn::new(commit_lsn),
                commit_time,
                xid: 1,
            }));
            let asked = desk.rows(1).commit(commit_lsn, commit_lsn + 0x30).asked();
            asked.iter().any(|asked| matches!(asked, Asked::Publish(_)))
        };
        let added = [is_added_after(0, 0x2000), is_added_after(lasts - 1, 0x3000), is_added_after(1, 0x4000)];
        assert_eq!(added, [true, true, false], "{interval} ms, {delay_ms} ms late");
    }
}
