//! Tests dead-lettering, parking and replays in at-least-once mode, where the DLQ has a separate store.

use super::*;
use crate::delivery::dispatcher::{REPLAY_SPAN, SPAN};

fn with_policy(poison: Policy) -> Settings {
    Settings { poison, ..Settings::default() }
}

fn parked() -> dlq::Cause {
    dlq::Cause::Parked
}

/// Returns whether the action dead-letters this ticket with a row error, as for [`Driver::bad_row`].
fn is_row_fault(asked: &Asked, ticket: u64) -> bool {
    matches!(asked, Asked::SetAside(number, dlq::Cause::Row(_)) if *number == ticket)
}

impl Desk {
    fn set_aside(&mut self, ticket: u64) -> &mut Self {
        self.session.dead_lettered(Ticket(ticket), true);
        self
    }

    fn trouble(&self) -> String {
        self.session.stall_reason().map(ToString::to_string).unwrap_or_default()
    }
}

#[test]
fn parks_rows_of_parked_key_and_publishes_other_keys() {
    let mut desk = Desk::at(start_with_a_letter(), Settings::default());
    desk.begin(0x2000).row_of_key(Some("1")).row_of_key(Some("2")).row_of_key(None).commit(0x2000, 0x2030);
    let expected = [Asked::Publish(1), Asked::Publish(2), Asked::SetAside(0, parked())];
    assert_eq!(desk.asked_besides(START), expected);
    desk.deliver(1).deliver(2);
    assert_eq!(desk.watermark(), START, "the dead letter is not durable yet");
    assert_eq!(desk.set_aside(0).watermark(), 0x2030);
}

#[test]
fn dead_letters_only_the_row_that_fails_alone() {
    let mut desk = Desk::with(Settings::default());
    desk.begin(0x2000).row_of_key(Some("1")).row_of_key(Some("2")).row_of_key(Some("3")).commit(0x2000, 0x2030);
    assert_eq!(desk.asked_besides(START), publications([0, 1, 2]));
    desk.fail(0, Class::Row).fail(1, Class::Row).fail(2, Class::Row);
    assert_eq!(desk.asked_besides(START), [Asked::Reset]);
    desk.reset_succeeds().wait(Duration::from_secs(1));
    assert_eq!(desk.asked_besides(START), publications([0]));
    assert_eq!(desk.deliver(0).asked_besides(START), publications([1]));
    assert_eq!(
        desk.fail(1, Class::Row).asked_besides(START),
        [Asked::Reset, Asked::SetAside(1, row_cause("it failed"))]
    );
    desk.set_aside(1).reset_succeeds().wait(Duration::from_secs(1));
    assert_eq!(desk.asked_besides(START), publications([2]));
    assert_eq!(desk.deliver(2).watermark(), 0x2030);
}

#[test]
fn parks_nothing_without_key_or_if_overtaking_is_allowed() {
    let mut desk = Desk::with(Settings::default());
    desk.begin(0x2000).row_of_key(None);
    assert_eq!(desk.next_asked(), Some(Asked::Publish(0)));
    desk.refuse(0, refused(Class::Row));
    assert_eq!(desk.next_asked(), Some(Asked::Publish(0)), "alone");
    desk.refuse(0, refused(Class::Row)).row_of_key(None);
    assert_eq!(desk.asked_besides(START), [Asked::Publish(1), Asked::SetAside(0, row_cause("refused"))]);

    let overtaking = Policy { on_bad_row: OnBadRow::DeadLetter, ..Policy::default() };
    let mut desk = Desk::at(start_with_a_letter(), with_policy(overtaking));
    assert_eq!(desk.transaction(0x2000, 1).asked_besides(START), publications([0]));
}

#[test]
fn bad_row_waits_for_earlier_rows_but_parked_row_does_not() {
    let mut desk = Desk::at(start_with_a_letter(), Settings::default());
    desk.begin(0x2000).row_of_key(Some("2")).rows(1).bad_row("3").rows(1);
    assert_eq!(desk.asked_besides(START), [Asked::Publish(0), Asked::SetAside(1, parked())]);
    let asked = desk.set_aside(1).deliver(0).asked_besides(START);
    assert!(is_row_fault(&asked[0], 2), "{asked:?}");
    assert_eq!(asked[1..], [Asked::SetAside(3, parked())], "in WAL order");
}

#[test]
fn flood_limit_counts_only_roots_and_holds_next_bad_row() {
    let mut desk = Desk::at(start_with_a_letter(), with_policy(Policy { flood_limit: 1, ..Policy::default() }));
    desk.begin(0x2000).rows(2).bad_row("3").row_of_key(Some("4")).commit(0x2000, 0x2030);
    let expected = [Asked::SetAside(0, parked()), Asked::SetAside(1, parked())];
    assert_eq!(desk.asked_besides(START), expected, "parked rows do not count");
    assert!(desk.trouble().contains("[dlq_flood_limit]"), "{}", desk.trouble());
    desk.set_aside(0).set_aside(1);
    assert_eq!(desk.wait(Duration::from_secs(10)).asked_besides(START), [], "the hold has no time limit");

    desk.session.replay(marked(Request::Drop));
    assert_eq!(desk.asked_besides(START), [Asked::Conclude(LETTER.0, Conclusion::Dropped)]);
    desk.session.concluded(LETTER);
    let asked = desk.asked_besides(START);
    assert_eq!(asked[0], Asked::Publish(3), "{asked:?}");
    assert!(is_row_fault(&asked[1], 2), "{asked:?}");
    assert_eq!(desk.trouble(), "");
}

#[test]
fn failing_inventory_does_not_block_dead_lettering() {
    let mut desk = Desk::at(start_with_a_letter(), Settings::default());
    desk.session.replay(marked(Request::Drop));
    assert_eq!(desk.asked_besides(START), [Asked::Conclude(LETTER.0, Conclusion::Dropped)]);
    desk.session.concluded(LETTER);
    assert_eq!(desk.asked_besides(START), [Asked::TakeInventory]);
    for ticket in 0..2 {
        desk.session.dlq_failed("a dead letter was edited by hand", desk.now);
        desk.begin(0x2000 + 0x1000 * ticket).rows(1).commit(0x2000 + 0x1000 * ticket, 0x2030 + 0x1000 * ticket);
        let asked = desk.wait(Duration::from_secs(5)).asked_besides(START);
        assert_eq!(asked[..2], [Asked::SetAside(ticket, parked()), Asked::TakeInventory], "{asked:?}");
        desk.set_aside(ticket);
    }
}

#[test]
fn holds_stream_at_parked_bytes_limit() {
    let mut desk = Desk::at(start_with_a_letter(), with_policy(Policy { parked_bytes: 1, ..Policy::default() }));
    desk.begin(0x2000).rows(2).row_of_key(Some("2"));
    assert_eq!(desk.asked_besides(START), [Asked::SetAside(0, parked())], "the first row may have any size");
    assert!(desk.trouble().contains("[dlq_parked_limit]"), "{}", desk.trouble());
    assert_eq!(desk.set_aside(0).asked_besides(START), []);
}

#[test]
fn unparks_key_only_after_inventory() {
    let mut desk = Desk::at(start_with_a_letter(), Settings::default());
    desk.session.replay(marked(Request::Replay));
    assert_eq!(desk.asked_besides(START), [Asked::Describe(0)]);
    desk.session.described(0, &Description::default());
    assert_eq!(desk.asked_besides(START), publications([0]));
    assert_eq!(desk.deliver(0).asked_besides(START), [Asked::Conclude(LETTER.0, Conclusion::Sent)]);
    desk.session.concluded(LETTER);
    assert_eq!(desk.asked_besides(START), [Asked::TakeInventory]);
    assert_eq!(desk.session.parked_keys(), 1, "the key may have uncounted dead letters");
    desk.session.inventoried(Inventory::default());
    assert_eq!(desk.session.parked_keys(), 0);
    assert_eq!(desk.transaction(0x2000, 1).asked_besides(START), publications([1]));
}

/// Returns a session whose parked key is about to be unparked. The root dead letter was sent, and the remaining dead
/// letters 8 and 9 are in flight as tickets 3 and 4.
fn leaving() -> Desk {
    let mut desk = Desk::at(start_with_a_letter(), Settings::default());
    assert_eq!(desk.transaction(0x2000, 1).asked_besides(START), [Asked::SetAside(0, parked())]);
    desk.set_aside(0).checkpoint(0x2030);
    desk.session.replay(marked(Request::Replay));
    let routed = |desk: &mut Desk, tickets: &[u64]| {
        assert_eq!(desk.asked_besides(0x2030), [Asked::Describe(0)]);
        desk.session.described(0, &Description::default());
        assert_eq!(desk.asked_besides(0x2030), publications(tickets.iter().copied()));
    };
    routed(&mut desk, &[1]);
    desk.transaction(0x3000, 1);
    assert_eq!(desk.asked_besides(0x2030), [Asked::SetAside(2, parked())], "the root may fail again");
    desk.set_aside(2).deliver(1);
    assert_eq!(desk.asked_besides(0x2030), [Asked::Conclude(LETTER.0, Conclusion::Sent)]);
    desk.session.concluded(LETTER);
    desk.session.replay(followers(&[8, 9]));
    routed(&mut desk, &[3, 4]);
    desk
}

impl Desk {
    /// Waits for the next checkpoint, checks its position, and completes it.
    fn checkpoint(&mut self, position: u64) {
        self.wait(Duration::from_secs(1));
        assert_eq!(self.asked_besides(START), [Asked::Checkpoint(position)]);
        self.checkpoint_succeeds();
    }
}

#[test]
fn next_row_waits_for_key_that_is_about_to_be_unparked() {
    let mut desk = leaving();
    desk.transaction(0x4000, 1).begin(0x5000).row_of_key(Some("2"));
    let besides = |desk: &mut Desk| {
        let of_row = |asked: &Asked| !matches!(asked, Asked::Confirm(_) | Asked::Checkpoint(_));
        desk.asked().into_iter().filter(of_row).collect::<Vec<_>>()
    };
    assert_eq!(besides(&mut desk), [], "the whole stream waits");
    let ended = [8, 9].map(|id| Asked::Conclude(id, Conclusion::Sent));
    assert_eq!(besides(desk.deliver(3).deliver(4)), ended);
    desk.session.concluded(DeadLetterId(8));
    assert_eq!(besides(&mut desk), []);
    desk.session.concluded(DeadLetterId(9));
    assert_eq!(besides(&mut desk), [Asked::TakeInventory]);
    desk.session.inventoried(Inventory::default());
    assert_eq!(besides(&mut desk), publications([5, 6]));
}

/// A named event that ends a row's wait for its key to be unparked.
type Event = (&'static str, fn(&mut Desk));

#[test]
fn wait_for_unparking_ends_on_failure_timeout_or_stop() {
    let cases: [Event; 4] = [
        ("the replay fails", |desk| {
            desk.session.dispatcher.dlq.fail_replay(DeadLetterId(8), "still bad".to_owned());
            let asked = desk.asked();
            assert!(asked.contains(&Asked::Conclude(8, Conclusion::Returned("still bad".to_owned()))), "{asked:?}");
            desk.session.concluded(DeadLetterId(8));
        }),
        ("time passes", |desk| {
            desk.wait(Duration::from_secs(2));
        }),
        ("the store fails", |desk| {
            desk.session.dlq_failed("the store is down", desk.now);
            desk.wait(Duration::from_secs(1));
        }),
        ("a stop", |desk| {
            desk.stop();
        }),
    ];
    for (what, happens) in cases {
        let mut desk = leaving();
        desk.transaction(0x4000, 1);
        assert!(!desk.asked().contains(&Asked::SetAside(5, parked())), "{what}");
        assert!(desk.session.deadline(desk.now) <= desk.now.after(Duration::from_secs(2)), "{what}");
        happens(&mut desk);
        let asked = desk.asked();
        assert!(asked.contains(&Asked::SetAside(5, parked())), "{what}: {asked:?}");
    }
}

#[test]
fn resubmits_commands_in_order_after_store_failure_and_ignores_late_answers() {
    let mut desk = Desk::at(start_with_a_letter(), Settings::default());
    let expected = [Asked::SetAside(0, parked()), Asked::SetAside(1, parked())];
    assert_eq!(desk.transaction(0x2000, 2).asked_besides(START), expected);
    desk.session.dlq_failed("the store is down", desk.now);
    assert_eq!(desk.asked_besides(START), [], "the session backs off first");
    assert!(desk.trouble().contains("the store is down"), "{}", desk.trouble());
    assert_eq!(desk.set_aside(0).set_aside(1).watermark(), START);
    assert_eq!(desk.wait(Duration::from_secs(1)).asked_besides(START), expected);
    assert_eq!(desk.set_aside(0).set_aside(1).watermark(), 0x2030);
    assert_eq!(desk.trouble(), "");
}

#[test]
fn counts_existing_dead_letter_twice_until_inventory() {
    let mut desk = Desk::at(start_with_a_letter(), Settings::default());
    desk.transaction(0x2000, 1).asked();
    desk.session.dead_lettered(Ticket(0), false);
    assert_eq!(desk.session.open_dead_letters(), 2, "overcounting is safe, but undercounting breaks order");
    assert!(desk.asked_besides(START).contains(&Asked::TakeInventory));
    desk.session.inventoried(start_with_a_letter().inventory);
    assert_eq!(desk.session.open_dead_letters(), 1);
}

/// Returns a start from which the dead letter's row is read again. It is the second row of transaction 0/2000.
fn start_before_the_letter(of_a_log: impl FnOnce(&mut Place)) -> Start {
    let mut start = start_with_a_letter();
    let first = &mut start.inventory.parked[0].first;
    *first = Place { commit_lsn: Lsn::new(0x2000), ordinal: 1, ..*first };
    of_a_log(first);
    start
}

#[test]
fn publishes_reread_rows_that_precede_first_dead_letter() {
    let mut desk = Desk::at(start_before_the_letter(|_| {}), Settings::default());
    desk.transaction(0x1800, 1).transaction(0x2000, 3);
    let expected = [Asked::Publish(0), Asked::Publish(1), Asked::SetAside(2, parked()), Asked::SetAside(3, parked())];
    assert_eq!(desk.asked_besides(START), expected);
}

#[test]
fn parks_row_with_later_commit_time_despite_lower_lsn() {
    let of_another_log = |first: &mut Place| first.commit_time = Timestamp::from_postgres_micros(-1);
    let mut desk = Desk::at(start_before_the_letter(of_another_log), Settings::default());
    assert_eq!(desk.transaction(0x1800, 1).asked_besides(START), [Asked::SetAside(0, parked())]);
}

#[test]
fn reread_row_that_now_fails_parks_later_rows() {
    let mut desk = Desk::at(start_before_the_letter(|_| {}), Settings::default());
    desk.begin(0x1800).row_of_key(Some("1"));
    assert_eq!(desk.next_asked(), Some(Asked::Publish(0)));
    desk.refuse(0, refused(Class::Row));
    assert_eq!(desk.next_asked(), Some(Asked::Publish(0)), "alone");
    desk.refuse(0, refused(Class::Row)).row_of_key(Some("1"));
    assert_eq!(desk.asked_besides(START), [Asked::SetAside(0, row_cause("refused")), Asked::SetAside(1, parked())]);
}

#[test]
fn damaged_dead_letter_is_returned_on_replay_and_can_be_dropped() {
    for (request, expected) in [
        (Request::Replay, Conclusion::Returned("it is damaged".to_owned())),
        (Request::ReplayChanged, Conclusion::Returned("it is damaged".to_owned())),
        (Request::Drop, Conclusion::Dropped),
    ] {
        let mut desk = Desk::at(start_with_a_letter(), Settings::default());
        let damaged =
            marked(request).into_iter().map(|one| Marked { fetched: Some(Err("it is damaged".to_owned())), ..one });
        desk.session.replay(damaged.collect());
        let concluded = Asked::Conclude(LETTER.0, expected);
        // A damaged dead letter may have lost its key, so dropping it requires an inventory.
        let is_dropped = matches!(request, Request::Drop);
        let asked = if is_dropped { vec![concluded, Asked::TakeInventory] } else { vec![concluded] };
        assert_eq!(desk.asked_besides(START), asked);
    }
}

#[test]
fn unparks_key_after_dropping_dead_letter_that_lost_its_key() {
    let mut desk = Desk::at(start_with_a_letter(), Settings::default());
    let keyless = |one: Marked| Marked {
        fetched: Some(Err("it is damaged".to_owned())),
        letter: DeadLetter { parking_key: None, ..one.letter },
        ..one
    };
    desk.session.replay(marked(Request::Drop).into_iter().map(keyless).collect());
    assert_eq!(desk.asked_besides(START), [Asked::Conclude(LETTER.0, Conclusion::Dropped), Asked::TakeInventory]);
    desk.session.concluded(LETTER);
    assert_eq!(desk.session.parked_keys(), 1, "only an inventory can unpark the key");
    desk.session.inventoried(Inventory::default());
    assert_eq!(desk.session.parked_keys(), 0);
    assert_eq!(desk.transaction(0x2000, 1).asked_besides(START), publications([0]));
}

#[test]
fn replays_can_fail_repeatedly_while_row_is_held() {
    let held = with_policy(Policy { flood_limit: 1, ..Policy::default() });
    let settings = Settings { max_records: 4, ..held };
    let places = settings.max_records * SPAN + REPLAY_SPAN;
    let mut desk = Desk::at(start_with_a_letter(), settings);
    desk.begin(0x2000).bad_row("3");
    assert_eq!(desk.asked_besides(START), []);
    for ticket in 1..places as u64 + 10 {
        desk.session.replay(marked(Request::Replay));
        assert_eq!(desk.next_asked(), Some(Asked::Describe(0)), "{ticket}");
        desk.session.described(0, &Description::default());
        let returned = Asked::Conclude(LETTER.0, Conclusion::Returned("refused".to_owned()));
        let mut asked = desk.next_asked();
        while asked == Some(Asked::Publish(ticket)) {
            asked = desk.refuse(ticket, refused(Class::Row)).next_asked();
        }
        assert_eq!(asked, Some(returned), "{ticket}");
        desk.session.concluded(LETTER);
    }
}
