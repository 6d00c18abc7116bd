//! A release's record of a gap is still reported, keeps its rows from a prune, and can be closed.

use serde::{Deserialize, Serialize};
use walpost_testkit::relay::Says as _;

use super::relocation::{catch_up, dump, ids_of, insert, restore, rig_with_outbox};
use super::{fixtures, save_json};
use crate::support::rig::Rig;

const FILE: &str = "gap.json";

const GAP: &str = "[outbox_rows_skipped]";
const POSSIBLE_GAP: &str = "[outbox_rows_maybe_skipped]";

/// The recorded entries of the publication have another cluster's OIDs, which would look like a second gap.
const FORGET_PUBLICATIONS: &str = "UPDATE walpost.publisher SET observed = observed - 'publications'";

#[derive(Serialize, Deserialize)]
struct Fixture {
    /// A dump of the outbox, the publication and the schema `walpost`.
    database: Vec<String>,
}

impl Fixture {
    fn restore(&self) -> Rig {
        let rig = restore(&self.database);
        rig.sql(FORGET_PUBLICATIONS);
        rig
    }
}

/// Leaves three rows, of which the second was inserted while the outbox was not in its publication.
fn record() -> Fixture {
    let rig = rig_with_outbox();
    rig.init();
    insert(&rig, "before", 1);
    assert_eq!(catch_up(&rig), [1]);
    rig.sql("ALTER PUBLICATION compat DROP TABLE outbox");
    insert(&rig, "missed", 1);
    rig.init();
    insert(&rig, "after", 1);
    assert_eq!(catch_up(&rig), [3]);
    Fixture { database: dump(&rig) }
}

fn assert_gap_lasts_until_its_rows_are_sent(fixture: &Fixture) {
    let rig = fixture.restore();
    catch_up(&rig);
    rig.call(&["status"]).assert_said(10, &[GAP]);
    rig.call(&["prune", "--older-than", "1ms", "--include-unproven", "--yes"]).assert_said(4, &["[prune_unproven]"]);
    let replay = rig.call(&["replay", "--since", "2001-01-01T00:00:00Z", "--include-unproven", "--yes"]);
    assert!(ids_of(&replay).contains(&2));
    assert!(!rig.call(&["status"]).output.says(GAP));
}

fn assert_gap_can_be_accepted(fixture: &Fixture) {
    let rig = fixture.restore();
    rig.call(&["status"]).assert_said(10, &[GAP]);
    rig.call(&["init", "--accept-gap", "public.outbox"]).assert_success();
    assert!(!rig.call(&["status"]).output.says(GAP));
}

#[test]
fn a_released_gap_lasts_until_its_rows_are_sent() {
    fixtures(FILE).iter().for_each(assert_gap_lasts_until_its_rows_are_sent);
}

#[test]
fn a_released_gap_can_be_accepted() {
    fixtures(FILE).iter().for_each(assert_gap_can_be_accepted);
}

#[test]
#[ignore = "slow: records a fixture; run it with WALPOST_RECORD set to keep it"]
fn a_gap_recorded_from_this_build_applies() {
    let fixture = record();
    save_json(FILE, &fixture);
    assert_gap_lasts_until_its_rows_are_sent(&fixture);
    assert_gap_can_be_accepted(&fixture);
}

#[test]
fn the_details_of_format_1_make_a_gap_a_warning() {
    let rig = rig_with_outbox();
    rig.init();
    rig.sql(include_str!("../fixtures/formats/gap-1.sql"));
    rig.call(&["check"]).assert_said(0, &[&format!("{POSSIBLE_GAP} … rewritten")]);
    rig.sql("UPDATE walpost.publisher SET observed = jsonb_set(observed, '{outbox public.outbox,gap,version}', '2')");
    rig.call(&["check"]).assert_said(0, &[GAP]);
}

#[test]
fn a_gap_that_version_0_4_0_has_written_again_is_an_error() {
    let rig = rig_with_outbox();
    rig.init();
    rig.sql(include_str!("../fixtures/formats/gap-1.sql"));
    rig.sql(
        r#"UPDATE walpost.publisher
           SET observed = jsonb_set(observed, '{outbox public.outbox,skipped_since}', '"2027-01-02T03:04:05+00:00"')"#,
    );
    rig.call(&["check"]).assert_said(0, &[GAP]);
}
