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
    let mut desk = Desk::new();
    desk.keepalive(0x2000, false);
    assert_eq!(desk.watermark(), 0x2000);
    desk.transaction(0x2000, 1).keepalive(0x3000, false);
    assert_eq!(desk.watermark(), 0x2000);
    desk.asked();
    desk.deliver(0);
    assert_eq!(desk.watermark(), 0x2030, "the keepalive arrived while the row was pending");
    desk.keepalive(0x3000, false);
    assert_eq!(desk.watermark(), 0x3000);
}

#[test]
fn keepalive_inside_transaction_moves_nothing() {
    let mut desk = Desk::new();
    desk.begin(0x2000).keepalive(0x2000, false);
    assert_eq!((desk.watermark(), desk.session.received().get()), (START, START));
    desk.rows(1).asked();
    desk.deliver(0).keepalive(0x2030, false);
    assert_eq!(desk.watermark(), START, "the transaction may have more rows");
    desk.rows(1).commit(0x2000, 0x2030);
    assert_eq!(desk.watermark(), START);
}

#[test]
fn keepalive_before_start_moves_nothing_back() {
    let mut desk = Desk::new();
    desk.keepalive(0x10, true);
    assert_eq!(desk.asked(), [Asked::Confirm(START)]);
    assert_eq!((desk.watermark(), desk.session.received().get()), (START, START));
}

#[test]
fn checkpoints_and_confirms_exact_commit_end() {
    let mut desk = Desk::new();
    assert_eq!(desk.transaction(0x2000, 1).asked(), publications([0]));
    desk.deliver(0).wait(Duration::from_secs(1));
    assert_eq!(desk.asked(), [Asked::Checkpoint(0x2030), Asked::Confirm(START)]);
    desk.checkpoint_succeeds();
    assert_eq!(desk.asked(), [Asked::Confirm(0x2030)]);
}

#[test]
fn confirms_only_checkpointed_positions() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 1).asked();
    desk.deliver(0).wait(Duration::from_secs(1)).asked();
    for _ in 0..30 {
        desk.wait(Duration::from_secs(1)).keepalive(0x3000, true);
        assert_eq!(desk.asked(), [Asked::Confirm(START)]);
    }
    desk.session.checkpoint_failed(desk.now);
    assert_eq!(desk.asked(), []);
    desk.wait_for_deadline();
    assert_eq!(desk.asked(), [Asked::Checkpoint(0x3000)], "the checkpoint is retried");
}

#[test]
fn failing_checkpoints_back_off_while_status_updates_continue() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 1).asked();
    desk.deliver(0).wait(Duration::from_secs(1));
    let mut tries = 0;
    let mut told_at = desk.now;
    let stop_at = desk.now.after(Duration::from_secs(120));
    while desk.now < stop_at {
        for asked in desk.asked() {
            match asked {
                Asked::Checkpoint(_) => {
                    tries += 1;
                    desk.session.checkpoint_failed(desk.now);
                }
                _ => told_at = desk.now,
            }
        }
        assert!(desk.now.since(told_at) <= Duration::from_secs(1));
        // Without keepalives, the silence timeout would end the session.
        desk.keepalive(0x2030, false).wait_for_deadline();
    }
    assert!((8..16).contains(&tries), "{tries} tries in two minutes");
}

#[test]
fn transaction_settles_with_its_last_pending_row() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 3).asked();
    desk.deliver(2).deliver(0);
    assert_eq!(desk.watermark(), START);
    desk.deliver(1);
    assert_eq!(desk.watermark(), 0x2030);
}

#[test]
fn watermark_never_passes_pending_record() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 1).transaction(0x3000, 1).transaction(0x4000, 0).asked();
    desk.deliver(1);
    assert_eq!(desk.watermark(), START);
    desk.deliver(0);
    assert_eq!(desk.watermark(), 0x4030);
}

#[test]
fn open_transaction_does_not_move_watermark() {
    let mut desk = Desk::new();
    desk.transaction(0x2000, 1).begin(0x3000).rows(2).asked();
    desk.deliver(0).deliver(1).deliver(2);
    assert_eq!(desk.watermark(), 0x2030);
    desk.wait(Duration::from_secs(1));
    assert_eq!(desk.asked_besides(START), [Asked::Checkpoint(0x2030)]);
}

#[test]
fn checkpoints_early_after_many_events() {
    let feedback = feedback::Settings { checkpoint_events: 3, ..feedback::Settings::default() };
    let mut desk = Desk::with(Settings { feedback, ..Settings::default() });
    desk.transaction(0x2000, 2).asked();
    desk.deliver(0).deliver(1);
    assert_eq!(desk.asked(), []);
    desk.transaction(0x3000, 1).asked();
    desk.deliver(2);
    assert_eq!(desk.asked(), [Asked::Checkpoint(0x3030)]);
}

#[test]
fn unrelated_wal_advances_slot_with_few_checkpoints() {
    let mut desk = Desk::new();
    let mut checkpoints = 0;
    // Writes a megabyte every three seconds for one minute.
    for second in 1..=60 {
        desk.wait(Duration::from_secs(1)).keepalive(START + second * 350_000, false);
        for asked in desk.asked() {
            if matches!(asked, Asked::Checkpoint(_)) {
                checkpoints += 1;
                desk.checkpoint_succeeds();
            }
        }
    }
    assert!((4..=6).contains(&checkpoints), "{checkpoints} in a minute");
    desk.asked();
    assert!(desk.session.confirmed().get() > START + 40 * 350_000);
}

#[test]
fn checkpoints_trickle_of_unrelated_wal_every_few_minutes() {
    let mut desk = Desk::new();
    let mut checkpoints = 0;
    for second in 1..=900 {
        desk.wait(Duration::from_secs(1)).keepalive(START + second * 8, false);
        for asked in desk.asked() {
            if matches!(asked, Asked::Checkpoint(_)) {
                checkpoints += 1;
                desk.checkpoint_succeeds();
            }
        }
    }
    assert_eq!(checkpoints, 3);
}

#[test]
fn answers_reply_request_immediately() {
    let mut desk = Desk::new();
    assert_eq!(desk.asked(), []);
    assert_eq!(desk.keepalive(START, true).asked(), [Asked::Confirm(START)]);
    assert_eq!(desk.keepalive(START, false).asked(), []);
}

#[test]
fn sends_status_updates_while_sink_is_stalled() {
    let mut desk = Desk::with(Settings { max_records: 2, ..Settings::default() });
    desk.begin(0x2000).rows(2).asked();
    assert!(!desk.session.wants_frames());
    for _ in 0..100 {
        desk.wait(Duration::from_secs(1));
        assert_eq!(desk.asked(), [Asked::Confirm(START)]);
    }
}

#[test]
fn requests_reply_at_half_of_silence_timeout_and_then_ends() {
    let mut desk = Desk::new();
    desk.wait(Duration::from_secs(30) - Duration::from_millis(1));
    assert_eq!(desk.asked(), [Asked::Confirm(START)]);
    desk.wait(Duration::from_millis(1));
    assert_eq!(desk.asked(), [Asked::AskForLife(START)]);
    desk.wait(Duration::from_millis(29_999));
    assert_eq!(desk.asked(), [Asked::Confirm(START)]);
    desk.wait(Duration::from_millis(1));
    assert_eq!(desk.end().cause, Cause::Silent);
}

#[test]
fn keepalive_restarts_silence_timeout() {
    let mut desk = Desk::new();
    for _ in 0..5 {
        desk.wait(Duration::from_secs(30));
        assert_eq!(desk.asked(), [Asked::AskForLife(START)]);
        desk.wait(Duration::from_secs(29)).keepalive(START, false);
        assert_eq!(desk.asked(), [Asked::Confirm(START)]);
    }
}

#[test]
fn silence_timeout_does_not_run_while_reading_is_paused() {
    let mut desk = Desk::with(Settings { max_records: 1, ..Settings::default() });
    desk.begin(0x2000).rows(1).asked();
    for _ in 0..600 {
        desk.wait(Duration::from_secs(1));
        assert_eq!(desk.asked(), [Asked::Confirm(START)]);
    }
    desk.deliver(0).wait(Duration::from_secs(1));
    assert_eq!(desk.asked(), [Asked::Confirm(START)]);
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
