//! The kinds of outbox, backfills and retention.

use super::*;

#[test]
fn rejects_invalid_sections() {
    for (sections, part) in [
        ("message_prefix = \"a\"", "only one of"),
        ("[[outbox]]\nmessage_prefix = \"\"", "is empty"),
        ("[[outbox]]\nmessage_prefix = \"a\"\n[dead_letter]\nkeep = \"reference\"", "no row"),
        ("[[outbox]]\ntable_pattern = \"tenant_.*.outbox\"", "not a regex"),
        ("[[outbox]]\ntable_pattern = \"*.a\"\nbackfill.order_by = \"id\"", "needs an outbox with `table`"),
        ("[outbox.backfill]", "order_by is missing"),
        ("[outbox.backfill]\norderby = \"id\"", "order_by, where"),
        ("[outbox.backfill]\norder_by = []", "empty column"),
        ("[outbox.regex_router]\nregex = \"(\"\nreplacement = \"a\"", "regex"),
        ("headers_column = \"\"", "is empty"),
        ("schema_header = \"id\"", "event ID"),
        ("[retention]\nolder_than = \"7\"", "such as 7d"),
        ("[retention]\nolder_than = \"7d\"\n[checkpoint]\nstore = \"slot\"", "cannot prove"),
        ("[retention]\nbatch_rows = 0", "1 to 100000"),
        ("[limits]\nevents_per_second = 0", "for no limit"),
        ("[guard]\nwarn_percent = 101", "1 to 100"),
        ("[guard]\ndrop_slot = true\nmax_retained_wal = \"1GiB\"", "rows_are_kept = true"),
        ("[guard]\ndrop_slot = true\nrows_are_kept = true\nmax_retained_wal = 50", "at least 64MiB"),
        ("[guard]\ndrop_slot = true\nrows_are_kept = true\n[checkpoint]\nstore = \"slot\"", "cannot be filled"),
        ("[[outbox]]\nmessage_prefix = \"a\"\n[guard]\ndrop_slot = true\nrows_are_kept = true", "only in the WAL"),
        ("[sink]\ntype = \"null\"\n[sink.topic_creation]", "does not apply"),
    ] {
        let errors = parse_fake(&with("", sections)).map(drop).unwrap_err();
        assert!(errors.len() == 1 && errors[0].reason.contains(part), "{sections}: {errors:?}");
    }
}

#[test]
fn matching_tables_become_outboxes_unless_they_have_their_own() {
    let settings =
        parse_fake(&with("", "[[outbox]]\ntable_pattern = '*.\"outbox\"'\ntime_column = \"at\"")).unwrap().settings;
    let tables = ["public.outbox", "a.outbox", "a.orders"].map(|name| parse_table(name).unwrap());
    let expanded = settings.with_matching(&tables);
    assert_eq!(expanded.outboxes().iter().map(|outbox| outbox.table.clone()).collect::<Vec<_>>(), tables[..2]);
    assert_eq!((expanded.time_column(&tables[0]), expanded.time_column(&tables[1])), (None, Some("at")));
}
