use super::model::Step::{self, *};
use super::model::{World, table};
use super::*;
use crate::protocol::lsn::Lsn;

const STEPS: [Step; 12] =
    [Membership, Inserts, Logging, NewOwner, NewColumnType, OwnSql, Relay, RelayCrashes, Kill, Replay, Delete, Accept];

const INSPECTION: Occasion<'_> = Occasion::Inspection { is_watched: false };

fn explore(world: &World, steps: &mut Vec<Step>, remaining: usize) {
    if remaining == 0 {
        return;
    }
    for step in STEPS {
        steps.push(step);
        let next = world.clone().after(&[step]);
        assert_eq!(next.violation(step), None, "after {steps:?}");
        explore(&next, steps, remaining - 1);
        steps.pop();
    }
}

#[test]
fn no_sequence_of_five_steps_proves_an_unsent_row_or_hides_a_gap() {
    explore(&World::new(), &mut Vec::new(), 5);
}

#[test]
fn no_four_steps_during_a_replay_close_a_gap_without_its_rows() {
    for change in [Membership, Inserts, Logging] {
        let mut steps = vec![change, change, Relay, Replay];
        explore(&World::new().after(&steps), &mut steps, 4);
    }
}

#[test]
fn no_sequence_of_five_steps_hides_a_gap_from_before_the_first_records() {
    explore(&World::without_records(), &mut Vec::new(), 5);
    explore(&World::with_old_instance(), &mut Vec::new(), 5);
}

#[test]
fn no_four_steps_hide_a_gap_after_another_reader_has_passed_a_change() {
    for change in [Membership, Inserts, Logging] {
        let mut steps = vec![change, change, OtherReader];
        explore(&World::without_records().after(&steps), &mut steps, 4);
    }
}

#[test]
fn an_adopted_backlog_has_a_gap_only_if_it_may_be_older_than_its_entry() {
    let cases: &[(&[Step], Option<Change>)] = &[
        (&[Relay], None),
        (&[OwnSql, OtherReader, Relay], None),
        (&[Membership, Membership, Logging, Logging, OtherReader, Relay], None),
        (&[OwnSql, Relay], Some(Change::NewerThanBacklog)),
        (&[OtherReader, Membership, Membership, Relay], Some(Change::NewerThanBacklog)),
        (&[Logging, Logging, Relay], Some(Change::Rewritten)),
        (&[OwnSql, Relay, Replay, Replay, Kill, Relay], None),
        (&[OwnSql, RelayCrashes, Accept, Relay], None),
    ];
    for (steps, expected) in cases {
        let details = World::without_records().after(steps).gap().map(|open| open.gap.details);
        assert_eq!(details.as_ref().map(|details| details.change), *expected, "{steps:?}");
        assert!(details.is_none_or(|details| details.certainty == Certainty::Possible), "{steps:?}");
    }
}

#[test]
fn the_gap_of_an_adopted_backlog_begins_with_that_backlog() {
    let world = World::without_records().after(&[Kill, Kill, OtherReader, OwnSql]);
    let backlog_xid = world.catalog().backlog.unwrap().xid;
    assert_eq!(world.after(&[Relay]).gap().unwrap().gap.details.from_xid, backlog_xid);
}

#[test]
fn a_command_only_gives_notice_while_another_program_reads_the_slot() {
    let mut world = World::without_records().after(&[OwnSql]);
    world.records.entries = Some(Entries::new());
    let planned = plan(&world.records, &world.catalog(), Occasion::Inspection { is_watched: true });
    assert_eq!(planned.notices, [PlanNotice::Adopted { table: table(), change: Change::NewerThanBacklog }]);
    assert_eq!(planned.writes, []);
}

#[test]
fn an_upgrade_only_warns_of_a_late_entry() {
    let mut world = World::without_records().after(&[Membership, Membership]);
    world.records.last_commit = Some(world.catalog().read_at.time);
    let start = Occasion::Start { position: Lsn::new(1), has_checkpoint: true };
    let planned = plan(&world.records, &world.catalog(), start);
    assert_eq!(planned.notices, [PlanNotice::Late { table: table(), entry: LateEntry::Joined, has_gap: false }]);
    assert_eq!(planned.gaps, []);
}

#[test]
fn a_new_slot_has_no_backlog_to_lose() {
    let world = World::without_records().after(&[OwnSql]);
    let planned = plan(&world.records, &world.catalog(), Occasion::NewSlot);
    let entries = Entries::from([(table().to_string(), world.catalog().outboxes[0].entries.clone())]);
    assert_eq!(planned.writes, [Write::StoreEntries(entries)]);
}

#[test]
fn an_outbox_that_the_last_instance_lacked_has_a_gap_unless_it_is_empty_or_renamed() {
    let world = World::with_old_instance();
    let details = world.clone().after(&[Relay]).gap().unwrap().gap.details;
    assert_eq!((details.change, details.certainty), (Change::Unlisted, Certainty::Probable));

    let mut empty = world.catalog();
    empty.outboxes[0].details.never_had_rows = true;
    assert_eq!(plan(&world.records, &empty, Occasion::Takeover).writes, [Write::AddRecord(table())]);

    let mut renamed = world.records.clone();
    renamed.entries = Some(Entries::from([("public.old".to_owned(), empty.outboxes[0].entries.clone())]));
    assert_eq!(plan(&renamed, &world.catalog(), Occasion::Takeover).writes, [Write::AddRecord(table())]);
}

#[test]
fn another_publication_takes_over_without_a_gap_only_if_it_is_older_than_the_backlog() {
    let world = World::new();
    let change_with = |created_xid: i64, has_old_publication: bool| {
        let mut records = world.records.clone();
        records.horizon = Some(200);
        let mut catalog = world.catalog();
        let outbox = &mut catalog.outboxes[0];
        if has_old_publication {
            outbox.details.entries_of_former_publications = outbox.entries.clone();
        }
        outbox.entries[0].publication = 2;
        let publications = [(2, created_xid)].into();
        catalog.backlog = Some(Backlog { xid: 100, time: None, publications, members: [(1, created_xid)].into() });
        plan(&records, &catalog, INSPECTION).gaps.pop().map(|open| open.gap.details.change)
    };
    assert_eq!(change_with(99, true), None);
    assert_eq!(change_with(100, true), Some(Change::NewerThanBacklog));
    assert_eq!(change_with(200, true), Some(Change::PublicationReplaced));
    assert_eq!(change_with(99, false), Some(Change::PublicationReplaced));
}

fn certainty_after(steps: &[Step]) -> Option<Certainty> {
    World::new().after(steps).gap().map(|open| open.gap.details.certainty)
}

#[test]
fn each_change_gets_the_result_that_walpost_can_know() {
    let warning = Some(Certainty::Possible);
    let error = Some(Certainty::Probable);
    let cases: &[(&[Step], Option<Certainty>)] = &[
        (&[Kill, OwnSql, Relay], None),
        (&[NewOwner, NewColumnType, Relay], None),
        (&[NewColumnType, RelayCrashes, Relay], None),
        (&[NewColumnType, Replay, Relay], None),
        (&[Kill, NewOwner, Relay], warning),
        (&[NewColumnType, Kill, Relay], warning),
        (&[Inserts, Inserts, Relay], warning),
        (&[Logging, Logging, NewOwner, Relay], warning),
        (&[Kill, Logging, Logging, OwnSql, Relay], warning),
        (&[Membership, Membership, NewOwner, Relay], error),
        (&[Inserts, Relay, Inserts, Relay], error),
        (&[Kill, Logging, Relay, Logging, Relay], error),
        (&[Inserts, Inserts, Relay, Membership, Membership, Relay], error),
        (&[Membership, Membership, Relay, NewOwner, Relay, Inserts, Inserts, Relay], error),
    ];
    for (steps, expected) in cases {
        assert_eq!(certainty_after(steps), *expected, "{steps:?}");
    }
}

#[test]
fn a_closed_gap_does_not_return() {
    for change in [Membership, Inserts, Logging] {
        for relay in [Relay, RelayCrashes, Kill] {
            for closing in [&[Accept][..], &[Replay, Replay]] {
                let steps = [&[change, relay, change], closing, &[Relay, Kill, Relay]].concat();
                assert_eq!(certainty_after(&steps), None, "{steps:?}");
            }
        }
    }
}

#[test]
fn only_deletes_since_the_gap_keep_it_open() {
    assert_eq!(certainty_after(&[Delete, Relay, Inserts, Inserts, Replay, Replay]), None);
    assert!(certainty_after(&[Inserts, Inserts, Delete, Replay, Replay]).is_some());
}

#[test]
fn own_sql_keeps_every_row_proven() {
    assert_eq!(World::new().after(&[OwnSql, Relay]).proven_rows().len(), 4);
}

#[test]
fn a_table_that_never_had_a_row_has_no_gap() {
    let world = World::new().after(&[Membership, Membership]);
    let mut catalog = world.catalog();
    catalog.outboxes[0].details.never_had_rows = true;
    assert_eq!(plan(&world.records, &catalog, INSPECTION).gaps, []);
}

#[test]
fn a_file_with_another_publication_sees_no_gap() {
    let world = World::new();
    let mut catalog = CatalogFacts { publications: vec!["mistyped".to_owned()], ..world.catalog() };
    catalog.outboxes[0].entries.clear();
    assert_eq!(plan(&world.records, &catalog, INSPECTION).writes, []);
}

#[test]
fn an_incomplete_reading_names_its_obstacle() {
    let world = World::new().after(&[Membership, Membership, Relay]);
    let whole = Reading {
        before: world.gap().unwrap(),
        began_at: world.catalog().read_at.time,
        had_open_writer: false,
        remaining_rows: 0,
        shows_removal: false,
    };
    let cases = [
        (Reading { remaining_rows: 2, ..whole.clone() }, PlanNotice::StillOpen(table(), Obstacle::RowsRemain(2))),
        (Reading { had_open_writer: true, ..whole.clone() }, PlanNotice::StillOpen(table(), Obstacle::OpenWriter)),
        (whole, PlanNotice::Closed(table())),
    ];
    for (reading, expected) in cases {
        let event = Occasion::Delivery { readings: &[reading], is_watched: true };
        assert_eq!(plan(&world.records, &world.catalog(), event).notices, [expected]);
    }
}

#[test]
fn a_skip_records_the_evidence_that_it_erases() {
    let world = World::new().after(&[Kill, Logging, Logging]);
    let writes = plan(&world.records, &world.catalog(), Occasion::Skip).writes;
    assert!(matches!(writes[..], [Write::EndPeriod(_), Write::StoreGap { .. }]), "{writes:?}");
}

#[test]
fn a_gap_follows_its_renamed_table_and_no_other() {
    for has_details in [true, false] {
        let mut world = World::new().after(&[Membership, Membership, Relay]);
        if !has_details {
            world.records.outboxes[0].gap.as_mut().unwrap().details = None;
        }
        let mut catalog = world.catalog();
        let renamed = crate::table::TableName { table: "renamed".to_owned(), ..table() };
        catalog.outboxes[0].table = renamed.clone();
        let planned = plan(&world.records, &catalog, INSPECTION);
        let gap = world.gap().unwrap().gap;
        assert_eq!(planned.writes[0], Write::CloseGap(table()));
        assert!(planned.writes.contains(&Write::StoreGap { table: renamed, gap }), "{:?}", planned.writes);

        catalog.outboxes[0].relation = Some(u32::MAX);
        assert!(plan(&world.records, &catalog, INSPECTION).gaps.iter().any(|open| open.table == table()));
    }
}

#[test]
fn a_check_stores_the_storage_of_a_leaf_only_if_it_has_changed() {
    let world = World::new().after(&[Relay, Relay]);
    let mut catalog = world.catalog();
    let dormant = std::collections::BTreeSet::new();
    let check = Occasion::Check { previous: catalog.read_at, horizon: Some(catalog.read_at.xid), dormant: &dormant };
    let sets_storage = |write: &Write| matches!(write, Write::WatchStorage { .. });

    let writes = plan(&world.records, &catalog, check).writes;
    assert!(writes.iter().any(|write| matches!(write, Write::ExtendRanges { .. })), "{writes:?}");
    assert!(!writes.iter().any(sets_storage), "{writes:?}");

    catalog.outboxes[0].leaves[0].is_listed = true;
    let writes = plan(&world.records, &catalog, check).writes;
    assert!(writes.iter().any(|write| matches!(write, Write::WatchStorage { storage: 0, .. })), "{writes:?}");
}
