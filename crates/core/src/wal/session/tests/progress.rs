//! Tests the watermark, checkpoints and status updates.

use super::*;

#[test]
fn first_status_update_confirms_start_immediately() {
    let now = Moment::default();
    let mut session = Session::new(Settings::default(), outboxes(), start(), now);
    let first = session.poll(now);
    assert!(matches!(first, Some(Action::Confirm(status)) if status.confirmed == Lsn::new(START)), "{first:?}");
}

#[test]
fn keepalive_moves_watermark_only_if_nothing_is_pending() {
    let mut driver = Driver::new();
    driver.keepalive(0x2000, false);
    assert_eq!(driver.watermark(), 0x2000);
    driver.transaction(0x2000, 1).keepalive(0x3000, false);
    assert_eq!(driver.watermark(), 0x2000);
    driver.poll_all();
    driver.deliver(0);
    assert_eq!(driver.watermark(), 0x2030, "the keepalive arrived while the row was pending");
    driver.keepalive(0x3000, false);
    assert_eq!(driver.watermark(), 0x3000);
}

#[test]
fn keepalive_inside_transaction_moves_nothing() {
    let mut driver = Driver::new();
    driver.begin(0x2000).keepalive(0x2000, false);
    assert_eq!((driver.watermark(), driver.session.received().get()), (START, START));
    driver.rows(1).poll_all();
    driver.deliver(0).keepalive(0x2030, false);
    assert_eq!(driver.watermark(), START, "the transaction may have more rows");
    driver.rows(1).commit(0x2000, 0x2030);
    assert_eq!(driver.watermark(), START);
}

#[test]
fn keepalive_before_start_moves_nothing_back() {
    let mut driver = Driver::new();
    driver.keepalive(0x10, true);
    assert_eq!(driver.poll_all(), [Polled::Confirm(START)]);
    assert_eq!((driver.watermark(), driver.session.received().get()), (START, START));
}

#[test]
fn checkpoints_and_confirms_exact_commit_end() {
    let mut driver = Driver::new();
    assert_eq!(driver.transaction(0x2000, 1).poll_all(), publications([0]));
    driver.deliver(0).wait(Duration::from_secs(1));
    assert_eq!(driver.poll_all(), [Polled::Checkpoint(0x2030), Polled::Confirm(START)]);
    driver.checkpoint_succeeds();
    assert_eq!(driver.poll_all(), [Polled::Confirm(0x2030)]);
}

#[test]
fn confirms_only_checkpointed_positions() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 1).poll_all();
    driver.deliver(0).wait(Duration::from_secs(1)).poll_all();
    for _ in 0..30 {
        driver.wait(Duration::from_secs(1)).keepalive(0x3000, true);
        assert_eq!(driver.poll_all(), [Polled::Confirm(START)]);
    }
    driver.session.checkpoint_failed(driver.now);
    assert_eq!(driver.poll_all(), []);
    driver.wait_for_deadline();
    assert_eq!(driver.poll_all(), [Polled::Checkpoint(0x3000)], "the checkpoint is retried");
}

#[test]
fn failing_checkpoints_back_off_while_status_updates_continue() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 1).poll_all();
    driver.deliver(0).wait(Duration::from_secs(1));
    let mut tries = 0;
    let mut status_sent_at = driver.now;
    let stop_at = driver.now.after(Duration::from_secs(120));
    while driver.now < stop_at {
        for polled in driver.poll_all() {
            match polled {
                Polled::Checkpoint(_) => {
                    tries += 1;
                    driver.session.checkpoint_failed(driver.now);
                }
                _ => status_sent_at = driver.now,
            }
        }
        assert!(driver.now.since(status_sent_at) <= Duration::from_secs(1));
        // Without keepalives, the silence timeout would end the session.
        driver.keepalive(0x2030, false).wait_for_deadline();
    }
    assert!((8..16).contains(&tries), "{tries} tries in two minutes");
}

#[test]
fn transaction_settles_with_its_last_pending_row() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 3).poll_all();
    driver.deliver(2).deliver(0);
    assert_eq!(driver.watermark(), START);
    driver.deliver(1);
    assert_eq!(driver.watermark(), 0x2030);
}

#[test]
fn watermark_never_passes_pending_record() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 1).transaction(0x3000, 1).transaction(0x4000, 0).poll_all();
    driver.deliver(1);
    assert_eq!(driver.watermark(), START);
    driver.deliver(0);
    assert_eq!(driver.watermark(), 0x4030);
}

#[test]
fn open_transaction_does_not_move_watermark() {
    let mut driver = Driver::new();
    driver.transaction(0x2000, 1).begin(0x3000).rows(2).poll_all();
    driver.deliver(0).deliver(1).deliver(2);
    assert_eq!(driver.watermark(), 0x2030);
    driver.wait(Duration::from_secs(1));
    assert_eq!(driver.poll_all_except(START), [Polled::Checkpoint(0x2030)]);
}

#[test]
fn checkpoints_early_after_many_events() {
    let feedback = feedback::Settings { checkpoint_events: 3, ..feedback::Settings::default() };
    let mut driver = Driver::with(Settings { feedback, ..Settings::default() });
    driver.transaction(0x2000, 2).poll_all();
    driver.deliver(0).deliver(1);
    assert_eq!(driver.poll_all(), []);
    driver.transaction(0x3000, 1).poll_all();
    driver.deliver(2);
    assert_eq!(driver.poll_all(), [Polled::Checkpoint(0x3030)]);
}

#[test]
fn unrelated_wal_advances_slot_with_few_checkpoints() {
    let mut driver = Driver::new();
    let mut checkpoints = 0;
    // Writes a megabyte every three seconds for one minute.
    for second in 1..=60 {
        driver.wait(Duration::from_secs(1)).keepalive(START + second * 350_000, false);
        for polled in driver.poll_all() {
            if matches!(polled, Polled::Checkpoint(_)) {
                checkpoints += 1;
                driver.checkpoint_succeeds();
            }
        }
    }
    assert!((4..=6).contains(&checkpoints), "{checkpoints} in a minute");
    driver.poll_all();
    assert!(driver.session.confirmed().get() > START + 40 * 350_000);
}

#[test]
fn checkpoints_trickle_of_unrelated_wal_every_few_minutes() {
    let mut driver = Driver::new();
    let mut checkpoints = 0;
    for second in 1..=900 {
        driver.wait(Duration::from_secs(1)).keepalive(START + second * 8, false);
        for polled in driver.poll_all() {
            if matches!(polled, Polled::Checkpoint(_)) {
                checkpoints += 1;
                driver.checkpoint_succeeds();
            }
        }
    }
    assert_eq!(checkpoints, 3);
}

#[test]
fn answers_reply_request_immediately() {
    let mut driver = Driver::new();
    assert_eq!(driver.poll_all(), []);
    assert_eq!(driver.keepalive(START, true).poll_all(), [Polled::Confirm(START)]);
    assert_eq!(driver.keepalive(START, false).poll_all(), []);
}

#[test]
fn sends_status_updates_while_sink_is_stalled() {
    let mut driver = Driver::with(Settings { max_records: 2, ..Settings::default() });
    driver.begin(0x2000).rows(2).poll_all();
    assert!(!driver.session.wants_frames());
    for _ in 0..100 {
        driver.wait(Duration::from_secs(1));
        assert_eq!(driver.poll_all(), [Polled::Confirm(START)]);
    }
}

#[test]
fn requests_reply_at_half_of_silence_timeout_and_then_ends() {
    let mut driver = Driver::new();
    driver.wait(Duration::from_secs(30) - Duration::from_millis(1));
    assert_eq!(driver.poll_all(), [Polled::Confirm(START)]);
    driver.wait(Duration::from_millis(1));
    assert_eq!(driver.poll_all(), [Polled::RequestReply(START)]);
    driver.wait(Duration::from_millis(29_999));
    assert_eq!(driver.poll_all(), [Polled::Confirm(START)]);
    driver.wait(Duration::from_millis(1));
    assert_eq!(driver.end().cause, Cause::Silent);
}

#[test]
fn keepalive_restarts_silence_timeout() {
    let mut driver = Driver::new();
    for _ in 0..5 {
        driver.wait(Duration::from_secs(30));
        assert_eq!(driver.poll_all(), [Polled::RequestReply(START)]);
        driver.wait(Duration::from_secs(29)).keepalive(START, false);
        assert_eq!(driver.poll_all(), [Polled::Confirm(START)]);
    }
}

#[test]
fn silence_timeout_does_not_run_while_reading_is_paused() {
    let mut driver = Driver::with(Settings { max_records: 1, ..Settings::default() });
    driver.begin(0x2000).rows(1).poll_all();
    for _ in 0..600 {
        driver.wait(Duration::from_secs(1));
        assert_eq!(driver.poll_all(), [Polled::Confirm(START)]);
    }
    driver.deliver(0).wait(Duration::from_secs(1));
    assert_eq!(driver.poll_all(), [Polled::Confirm(START)]);
}

#[test]
fn checkpoints_unsaved_start_position_immediately() {
    let unsaved = Start { position: Lsn::new(0x2030), ..start() };
    let mut session = Session::new(Settings::default(), outboxes(), unsaved, Moment::default());
    let first = session.poll(Moment::default());
    assert!(matches!(first, Some(Action::Checkpoint(progress)) if progress.position == Lsn::new(0x2030)), "{first:?}");
    let second = session.poll(Moment::default());
    assert!(matches!(second, Some(Action::Confirm(status)) if status.confirmed == Lsn::new(START)), "{second:?}");
}
