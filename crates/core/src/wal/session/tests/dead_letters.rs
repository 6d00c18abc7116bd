//! Tests dead-lettering, parking and replays in at-least-once mode, where the DLQ has a separate store.

use super::*;
use crate::delivery::dispatcher::{REPLAY_SPAN, SPAN};

fn with_policy(dlq_policy: Policy) -> Settings {
    Settings { dlq_policy, ..Settings::default() }
}

fn parked() -> dlq::Cause {
    dlq::Cause::Parked
}

/// Returns whether the action dead-letters this ticket with a row error, as for [`Driver::bad_row`].
fn is_bad_row(polled: &Polled, ticket: u64) -> bool {
    matches!(polled, Polled::DeadLetter(number, dlq::Cause::Row(_)) if *number == ticket)
}

impl Driver {
    fn dead_lettered(&mut self, ticket: u64) -> &mut Self {
        self.session.dead_lettered(Ticket(ticket), true);
        self
    }

    fn stall_reason(&self) -> String {
        self.session.stall_reason().map(ToString::to_string).unwrap_or_default()
    }
}

/// Reads rows again that precede a dead letter of the route `order`, and returns how many are published.
fn repeated_rows(routes: &[&str]) -> usize {
    // This outbox gives the routes `order` and `purchase` one topic.
    const MERGING: usize = 1;
    let table = outboxes()[MERGING].table.clone();
    let mut start = start_with_dead_letter();
    start.inventory.parked[0].key.table = table.clone();
    start.inventory.parked[0].first.commit_lsn = Lsn::new(0x3000);
    start.deferral.in_wal_order.insert(table);
    let mut driver = Driver::at(start, Settings::default());
    driver.receive(&relation(MERGING, 0));
    driver.session.described(TABLES[MERGING].0, &description(MERGING, 0));
    driver.begin(0x2000);
    let payload = Bytes::from_static(b"x");
    for route in routes {
        let new = row(0, "00000000-0000-4000-8000-000000000001", route, "1", &payload);
        driver.receive(&Message::Insert(Insert { relation: TABLES[MERGING].0, new }));
    }
    driver.commit(0x2000, 0x2030).poll_all().iter().filter(|polled| matches!(polled, Polled::Publish(_))).count()
}

#[test]
fn no_settled_row_is_skipped_after_a_duplicate_of_its_key_and_topic() {
    assert_eq!(repeated_rows(&["order", "order"]), 0);
    assert_eq!(repeated_rows(&["customer", "order"]), 1);
    assert_eq!(repeated_rows(&["order", "purchase", "order"]), 2);
}

#[test]
fn parks_rows_of_parked_key_and_publishes_other_keys() {
    let mut driver = Driver::at(start_with_dead_letter(), Settings::default());
    driver.begin(0x2000).row_of_key(Some("1")).row_of_key(Some("2")).row_of_key(None).commit(0x2000, 0x2030);
    let expected = [Polled::Publish(1), Polled::Publish(2), Polled::DeadLetter(0, parked())];
    assert_eq!(driver.poll_all_except(START), expected);
    driver.deliver(1).deliver(2);
    assert_eq!(driver.watermark(), START, "the dead letter is not durable yet");
    assert_eq!(driver.dead_lettered(0).watermark(), 0x2030);
}

#[test]
fn dead_letters_only_the_row_that_fails_alone() {
    let mut driver = Driver::with(Settings::default());
    driver.begin(0x2000).row_of_key(Some("1")).row_of_key(Some("2")).row_of_key(Some("3")).commit(0x2000, 0x2030);
    assert_eq!(driver.poll_all_except(START), publications([0, 1, 2]));
    driver.fail(0, Class::Row).fail(1, Class::Row).fail(2, Class::Row);
    assert_eq!(driver.poll_all_except(START), [Polled::Reset]);
    driver.reset_succeeds().wait(Duration::from_secs(1));
    assert_eq!(driver.poll_all_except(START), publications([0]));
    assert_eq!(driver.deliver(0).poll_all_except(START), publications([1]));
    assert_eq!(
        driver.fail(1, Class::Row).poll_all_except(START),
        [Polled::Reset, Polled::DeadLetter(1, row_cause("it failed"))]
    );
    driver.dead_lettered(1).reset_succeeds().wait(Duration::from_secs(1));
    assert_eq!(driver.poll_all_except(START), publications([2]));
    assert_eq!(driver.deliver(2).watermark(), 0x2030);
}

#[test]
fn parks_nothing_without_key_or_if_overtaking_is_allowed() {
    let mut driver = Driver::with(Settings::default());
    driver.begin(0x2000).row_of_key(None);
    assert_eq!(driver.poll(), Some(Polled::Publish(0)));
    driver.refuse(0, refused(Class::Row));
    assert_eq!(driver.poll(), Some(Polled::Publish(0)), "alone");
    driver.refuse(0, refused(Class::Row)).row_of_key(None);
    assert_eq!(driver.poll_all_except(START), [Polled::Publish(1), Polled::DeadLetter(0, row_cause("refused"))]);

    let overtaking = Policy { on_bad_row: OnBadRow::DeadLetter, ..Policy::default() };
    let mut driver = Driver::at(start_with_dead_letter(), with_policy(overtaking));
    assert_eq!(driver.transaction(0x2000, 1).poll_all_except(START), publications([0]));
}

#[test]
fn bad_row_waits_for_earlier_rows_but_parked_row_does_not() {
    let mut driver = Driver::at(start_with_dead_letter(), Settings::default());
    driver.begin(0x2000).row_of_key(Some("2")).rows(1).bad_row("3").rows(1);
    assert_eq!(driver.poll_all_except(START), [Polled::Publish(0), Polled::DeadLetter(1, parked())]);
    let polled = driver.dead_lettered(1).deliver(0).poll_all_except(START);
    assert!(is_bad_row(&polled[0], 2), "{polled:?}");
    assert_eq!(polled[1..], [Polled::DeadLetter(3, parked())], "in WAL order");
}

#[test]
fn flood_limit_counts_only_roots_and_holds_next_bad_row() {
    let mut driver = Driver::at(start_with_dead_letter(), with_policy(Policy { flood_limit: 1, ..Policy::default() }));
    driver.begin(0x2000).rows(2).bad_row("3").row_of_key(Some("4")).commit(0x2000, 0x2030);
    let expected = [Polled::DeadLetter(0, parked()), Polled::DeadLetter(1, parked())];
    assert_eq!(driver.poll_all_except(START), expected, "parked rows do not count");
    assert!(driver.stall_reason().contains("[dlq_flood_limit]"), "{}", driver.stall_reason());
    driver.dead_lettered(0).dead_lettered(1);
    assert_eq!(driver.wait(Duration::from_secs(10)).poll_all_except(START), [], "the hold has no time limit");

    driver.session.replay(marked(Request::Drop));
    assert_eq!(driver.poll_all_except(START), [Polled::Conclude(DEAD_LETTER.0, Conclusion::Dropped)]);
    driver.session.concluded(DEAD_LETTER);
    let polled = driver.poll_all_except(START);
    assert_eq!(polled[0], Polled::Publish(3), "{polled:?}");
    assert!(is_bad_row(&polled[1], 2), "{polled:?}");
    assert_eq!(driver.stall_reason(), "");
}

#[test]
fn failing_inventory_does_not_block_dead_lettering() {
    let mut driver = Driver::at(start_with_dead_letter(), Settings::default());
    driver.session.replay(marked(Request::Drop));
    assert_eq!(driver.poll_all_except(START), [Polled::Conclude(DEAD_LETTER.0, Conclusion::Dropped)]);
    driver.session.concluded(DEAD_LETTER);
    assert_eq!(driver.poll_all_except(START), [Polled::TakeInventory]);
    for ticket in 0..2 {
        driver.session.dlq_failed(Problem::new(codes::UNEXPECTED, "a dead letter was edited by hand"), driver.now);
        driver.begin(0x2000 + 0x1000 * ticket).rows(1).commit(0x2000 + 0x1000 * ticket, 0x2030 + 0x1000 * ticket);
        let polled = driver.wait(Duration::from_secs(5)).poll_all_except(START);
        assert_eq!(polled[..2], [Polled::DeadLetter(ticket, parked()), Polled::TakeInventory], "{polled:?}");
        driver.dead_lettered(ticket);
    }
}

#[test]
fn holds_stream_at_parked_bytes_limit() {
    let mut driver = Driver::at(start_with_dead_letter(), with_policy(Policy { parked_bytes: 1, ..Policy::default() }));
    driver.begin(0x2000).rows(2).row_of_key(Some("2"));
    assert_eq!(driver.poll_all_except(START), [Polled::DeadLetter(0, parked())], "the first row may have any size");
    assert!(driver.stall_reason().contains("[dlq_parked_limit]"), "{}", driver.stall_reason());
    assert_eq!(driver.dead_lettered(0).poll_all_except(START), []);
}

#[test]
fn unparks_key_only_after_inventory() {
    let mut driver = Driver::at(start_with_dead_letter(), Settings::default());
    driver.session.replay(marked(Request::Replay));
    assert_eq!(driver.poll_all_except(START), [Polled::Describe(0)]);
    driver.session.described(0, &Description::default());
    assert_eq!(driver.poll_all_except(START), publications([0]));
    assert_eq!(driver.deliver(0).poll_all_except(START), [Polled::Conclude(DEAD_LETTER.0, Conclusion::Sent)]);
    driver.session.concluded(DEAD_LETTER);
    assert_eq!(driver.poll_all_except(START), [Polled::TakeInventory]);
    assert_eq!(driver.session.parked_keys(), 1, "the key may have uncounted dead letters");
    driver.session.inventoried(Inventory::default());
    assert_eq!(driver.session.parked_keys(), 0);
    assert_eq!(driver.transaction(0x2000, 1).poll_all_except(START), publications([1]));
}

/// Returns a session whose parked key is about to be unparked. The root dead letter was sent, and the remaining dead
/// letters 8 and 9 are in flight as tickets 3 and 4.
fn unparking() -> Driver {
    let mut driver = Driver::at(start_with_dead_letter(), Settings::default());
    assert_eq!(driver.transaction(0x2000, 1).poll_all_except(START), [Polled::DeadLetter(0, parked())]);
    driver.dead_lettered(0).checkpoint(0x2030);
    driver.session.replay(marked(Request::Replay));
    let routed = |driver: &mut Driver, tickets: &[u64]| {
        assert_eq!(driver.poll_all_except(0x2030), [Polled::Describe(0)]);
        driver.session.described(0, &Description::default());
        assert_eq!(driver.poll_all_except(0x2030), publications(tickets.iter().copied()));
    };
    routed(&mut driver, &[1]);
    driver.transaction(0x3000, 1);
    assert_eq!(driver.poll_all_except(0x2030), [Polled::DeadLetter(2, parked())], "the root may fail again");
    driver.dead_lettered(2).deliver(1);
    assert_eq!(driver.poll_all_except(0x2030), [Polled::Conclude(DEAD_LETTER.0, Conclusion::Sent)]);
    driver.session.concluded(DEAD_LETTER);
    driver.session.replay(parked_replays(&[8, 9]));
    routed(&mut driver, &[3, 4]);
    driver
}

impl Driver {
    /// Waits for the next checkpoint, checks its position, and completes it.
    fn checkpoint(&mut self, position: u64) {
        self.wait(Duration::from_secs(1));
        assert_eq!(self.poll_all_except(START), [Polled::Checkpoint(position)]);
        self.checkpoint_succeeds();
    }
}

#[test]
fn next_row_waits_for_key_that_is_about_to_be_unparked() {
    let mut driver = unparking();
    driver.transaction(0x4000, 1).begin(0x5000).row_of_key(Some("2"));
    let row_actions = |driver: &mut Driver| {
        let is_row_action = |polled: &Polled| !matches!(polled, Polled::Confirm(_) | Polled::Checkpoint(_));
        driver.poll_all().into_iter().filter(is_row_action).collect::<Vec<_>>()
    };
    assert_eq!(row_actions(&mut driver), [], "the whole stream waits");
    let ended = [8, 9].map(|id| Polled::Conclude(id, Conclusion::Sent));
    assert_eq!(row_actions(driver.deliver(3).deliver(4)), ended);
    driver.session.concluded(DeadLetterId(8));
    assert_eq!(row_actions(&mut driver), []);
    driver.session.concluded(DeadLetterId(9));
    assert_eq!(row_actions(&mut driver), [Polled::TakeInventory]);
    driver.session.inventoried(Inventory::default());
    assert_eq!(row_actions(&mut driver), publications([5, 6]));
}

/// A named event that ends a row's wait for its key to be unparked.
type Event = (&'static str, fn(&mut Driver));

#[test]
fn wait_for_unparking_ends_on_failure_timeout_or_stop() {
    let cases: [Event; 4] = [
        ("the replay fails", |driver| {
            driver.session.dispatcher.dlq.fail_replay(DeadLetterId(8), row_cause("still bad"));
            let polled = driver.poll_all();
            assert!(polled.contains(&Polled::Conclude(8, Conclusion::Returned(row_cause("still bad")))), "{polled:?}");
            driver.session.concluded(DeadLetterId(8));
        }),
        ("time passes", |driver| {
            driver.wait(Duration::from_secs(2));
        }),
        ("the store fails", |driver| {
            driver.session.dlq_failed(Problem::new(codes::UNEXPECTED, "the store is down"), driver.now);
            driver.wait(Duration::from_secs(1));
        }),
        ("a stop", |driver| {
            driver.stop();
        }),
    ];
    for (what, trigger) in cases {
        let mut driver = unparking();
        driver.transaction(0x4000, 1);
        assert!(!driver.poll_all().contains(&Polled::DeadLetter(5, parked())), "{what}");
        assert!(driver.session.deadline(driver.now) <= driver.now.after(Duration::from_secs(2)), "{what}");
        trigger(&mut driver);
        let polled = driver.poll_all();
        assert!(polled.contains(&Polled::DeadLetter(5, parked())), "{what}: {polled:?}");
    }
}

#[test]
fn resubmits_commands_in_order_after_store_failure_and_ignores_late_answers() {
    let mut driver = Driver::at(start_with_dead_letter(), Settings::default());
    let expected = [Polled::DeadLetter(0, parked()), Polled::DeadLetter(1, parked())];
    assert_eq!(driver.transaction(0x2000, 2).poll_all_except(START), expected);
    driver.session.dlq_failed(Problem::new(codes::UNEXPECTED, "the store is down"), driver.now);
    assert_eq!(driver.poll_all_except(START), [], "the session backs off first");
    assert!(driver.stall_reason().contains("the store is down"), "{}", driver.stall_reason());
    assert_eq!(driver.dead_lettered(0).dead_lettered(1).watermark(), START);
    assert_eq!(driver.wait(Duration::from_secs(1)).poll_all_except(START), expected);
    assert_eq!(driver.dead_lettered(0).dead_lettered(1).watermark(), 0x2030);
    assert_eq!(driver.stall_reason(), "");
}

#[test]
fn counts_existing_dead_letter_twice_until_inventory() {
    let mut driver = Driver::at(start_with_dead_letter(), Settings::default());
    driver.transaction(0x2000, 1).poll_all();
    driver.session.dead_lettered(Ticket(0), false);
    assert_eq!(driver.session.open_dead_letters(), 2, "overcounting is safe, but undercounting breaks order");
    assert!(driver.poll_all_except(START).contains(&Polled::TakeInventory));
    driver.session.inventoried(start_with_dead_letter().inventory);
    assert_eq!(driver.session.open_dead_letters(), 1);
}

/// Returns a start from which the dead letter's row is read again. It is the second row of transaction 0/2000.
fn start_before_dead_letter(adjust: impl FnOnce(&mut Place)) -> Start {
    let mut start = start_with_dead_letter();
    let first = &mut start.inventory.parked[0].first;
    *first = Place { commit_lsn: Lsn::new(0x2000), ordinal: 1, ..*first };
    adjust(first);
    start
}

#[test]
fn publishes_reread_rows_that_precede_first_dead_letter() {
    let mut driver = Driver::at(start_before_dead_letter(|_| {}), Settings::default());
    driver.transaction(0x1800, 1).transaction(0x2000, 3);
    let expected =
        [Polled::Publish(0), Polled::Publish(1), Polled::DeadLetter(2, parked()), Polled::DeadLetter(3, parked())];
    assert_eq!(driver.poll_all_except(START), expected);
}

#[test]
fn parks_row_with_later_commit_time_despite_lower_lsn() {
    let from_older_wal = |first: &mut Place| first.commit_time = Timestamp::from_postgres_micros(-1);
    let mut driver = Driver::at(start_before_dead_letter(from_older_wal), Settings::default());
    assert_eq!(driver.transaction(0x1800, 1).poll_all_except(START), [Polled::DeadLetter(0, parked())]);
}

#[test]
fn reread_row_that_now_fails_parks_later_rows() {
    let mut driver = Driver::at(start_before_dead_letter(|_| {}), Settings::default());
    driver.begin(0x1800).row_of_key(Some("1"));
    assert_eq!(driver.poll(), Some(Polled::Publish(0)));
    driver.refuse(0, refused(Class::Row));
    assert_eq!(driver.poll(), Some(Polled::Publish(0)), "alone");
    driver.refuse(0, refused(Class::Row)).row_of_key(Some("1"));
    assert_eq!(
        driver.poll_all_except(START),
        [Polled::DeadLetter(0, row_cause("refused")), Polled::DeadLetter(1, parked())]
    );
}

#[test]
fn damaged_dead_letter_is_returned_on_replay_and_can_be_dropped() {
    for (request, expected) in [
        (Request::Replay, Conclusion::Returned(row_cause("it is damaged"))),
        (Request::ReplayChanged, Conclusion::Returned(row_cause("it is damaged"))),
        (Request::Drop, Conclusion::Dropped),
    ] {
        let mut driver = Driver::at(start_with_dead_letter(), Settings::default());
        let damaged = marked(request)
            .into_iter()
            .map(|one| Marked { fetched: Some(Err(Problem::new(codes::UNEXPECTED, "it is damaged"))), ..one });
        driver.session.replay(damaged.collect());
        let concluded = Polled::Conclude(DEAD_LETTER.0, expected);
        // A damaged dead letter may have lost its key, so dropping it requires an inventory.
        let is_dropped = matches!(request, Request::Drop);
        let polled = if is_dropped { vec![concluded, Polled::TakeInventory] } else { vec![concluded] };
        assert_eq!(driver.poll_all_except(START), polled);
    }
}

#[test]
fn unparks_key_after_dropping_dead_letter_that_lost_its_key() {
    let mut driver = Driver::at(start_with_dead_letter(), Settings::default());
    let keyless = |one: Marked| Marked {
        fetched: Some(Err(Problem::new(codes::UNEXPECTED, "it is damaged"))),
        letter: DeadLetter { parking_key: None, ..one.letter },
        ..one
    };
    driver.session.replay(marked(Request::Drop).into_iter().map(keyless).collect());
    assert_eq!(
        driver.poll_all_except(START),
        [Polled::Conclude(DEAD_LETTER.0, Conclusion::Dropped), Polled::TakeInventory]
    );
    driver.session.concluded(DEAD_LETTER);
    assert_eq!(driver.session.parked_keys(), 1, "only an inventory can unpark the key");
    driver.session.inventoried(Inventory::default());
    assert_eq!(driver.session.parked_keys(), 0);
    assert_eq!(driver.transaction(0x2000, 1).poll_all_except(START), publications([0]));
}

#[test]
fn replays_can_fail_repeatedly_while_row_is_held() {
    let held = with_policy(Policy { flood_limit: 1, ..Policy::default() });
    let settings = Settings { max_records: 4, ..held };
    let capacity = settings.max_records * SPAN + REPLAY_SPAN;
    let mut driver = Driver::at(start_with_dead_letter(), settings);
    driver.begin(0x2000).bad_row("3");
    assert_eq!(driver.poll_all_except(START), []);
    for ticket in 1..capacity as u64 + 10 {
        driver.session.replay(marked(Request::Replay));
        assert_eq!(driver.poll(), Some(Polled::Describe(0)), "{ticket}");
        driver.session.described(0, &Description::default());
        let returned = Polled::Conclude(DEAD_LETTER.0, Conclusion::Returned(row_cause("refused")));
        let mut polled = driver.poll();
        while polled == Some(Polled::Publish(ticket)) {
            polled = driver.refuse(ticket, refused(Class::Row)).poll();
        }
        assert_eq!(polled, Some(returned), "{ticket}");
        driver.session.concluded(DEAD_LETTER);
    }
}
