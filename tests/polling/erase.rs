//! `walpost dlq erase` in poll mode.

use crate::support::polling::Polling;

#[test]
fn erases_the_blocking_rows_of_one_key_and_unblocks_it() {
    let rig = Polling::ready("poll_erase");
    rig.write(1, 9, 3);
    rig.sql(
        "UPDATE outbox SET headers = '1' WHERE id IN (4, 8); \
         INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, attempt_count, next_attempt_at) \
         VALUES ('invoice', 'k1', 'Changed', '10', 1, now() + interval '1 day')",
    );
    let _relay = rig.start_polling();
    rig.wait_for_count("status = 'sent'", 6);
    rig.wait_for_count("status = 'dead' OR next_attempt_at = 'infinity'", 3);
    let erase = |more: &[&str]| rig.call(&[&["dlq", "erase", "--key", "k1"], more].concat());
    erase(&[]).assert_said(0, &["route invoice: 1 open", "route order: 2 open … to be dropped", "dry run"]);
    erase(&["--outbox", "public.other", "--yes"]).assert_said(2, &["[outbox_not_configured]"]);
    rig.sql(
        "CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'; \
         CREATE TRIGGER keep BEFORE DELETE ON outbox FOR EACH ROW EXECUTE FUNCTION keep()",
    );
    erase(&["--yes"]).assert_said(12, &["[dlq_erase_incomplete] … 3 rows"]);
    rig.sql("DROP TRIGGER keep ON outbox");
    erase(&["--yes"]).assert_said(0, &["erased 3 rows"]);
    assert_eq!(rig.value("SELECT string_agg(id::text, ' ' ORDER BY id) FROM outbox"), "1 2 3 5 6 8 9");
    rig.write(13, 13, 3);
    rig.wait_for_count("status = 'sent'", 7);
    rig.assert_in_order([1, 2, 3, 5, 6, 9, 13]);
}
