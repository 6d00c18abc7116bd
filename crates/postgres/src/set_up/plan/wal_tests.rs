//! The plan for a relay in WAL mode.

use walpost_core::codes;
use walpost_core::position::{Checkpoint, Epoch, SystemIdentifier, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::table::TableName;
use walpost_core::table::description::Description;
use walpost_core::wal::startup::{SlotKind, SlotState};

use super::{Plan, plan};
use crate::admin::inspect::{InspectedTable, OutboxSubject, Publication, Role, Table};
use crate::admin::publication_sql;
use crate::client::identifier::SlotName;
use crate::objects::RelayTable;
use crate::objects::outboxes::{DEBEZIUM, PARTITIONED, POLLED};
use crate::relay_tables::SETTLED_ROWS;
use crate::set_up::step::without_semicolon;
use crate::set_up::{Facts, Need, Source, WalSource, Wanted, script};

fn table(name: &str) -> TableName {
    TableName { schema: "public".to_owned(), table: name.to_owned() }
}

fn outboxes() -> Vec<TableName> {
    vec![table("Order.Outbox"), table("outbox")]
}

fn source() -> WalSource {
    WalSource::new(SlotName::new("walpost").unwrap(), vec!["Wal.Post".to_owned()], outboxes())
}

fn wanted() -> Wanted {
    let tables = vec![(RelayTable::Checkpoint, Need::Required), (RelayTable::DeadLetter, Need::Required)];
    Wanted { source: Source::Wal(source().into()), tables, ..Wanted::default() }
}

fn wanted_without(unwanted: RelayTable) -> Wanted {
    let mut wanted = wanted();
    wanted.tables.retain(|(table, _)| *table != unwanted);
    wanted
}

fn inspected(table: TableName, kind: Option<char>) -> InspectedTable {
    let description = Description::default();
    let found = kind.map(|kind| Table {
        kind,
        is_unlogged: false,
        root: None,
        heirs: Vec::new(),
        is_owned: true,
        is_readable: true,
        is_set_up_for_polling: false,
        identity: Vec::new(),
        columns: Vec::new(),
        description,
    });
    InspectedTable { subject: OutboxSubject { table, columns: Vec::new() }, found, nearest: None }
}

fn only_outboxes() -> Facts {
    let role = Role { name: "relay".to_owned(), is_superuser: false, may_replicate: true, may_create: true };
    let mut facts = Facts::empty(role);
    facts.version = 150_018;
    facts.outboxes = outboxes().into_iter().map(|table| inspected(table, Some('r'))).collect();
    facts.outbox_schemas.insert("public".to_owned(), true);
    facts.schema.may_create = true;
    facts
}

fn without_create_privilege(mut facts: Facts) -> Facts {
    facts.role.may_create = false;
    facts.schema.may_create = false;
    facts.outbox_schemas.insert("public".to_owned(), false);
    facts
}

fn publication(members: Vec<TableName>) -> Publication {
    Publication {
        name: "Wal.Post".to_owned(),
        all_tables: false,
        inserts: true,
        updates: false,
        deletes: false,
        truncates: false,
        via_root: true,
        members,
        tables: Vec::new(),
    }
}

fn slot() -> SlotState {
    SlotState {
        name: "walpost".to_owned(),
        kind: SlotKind::Logical,
        temporary: false,
        plugin: Some("pgoutput".to_owned()),
        database: Some("app".to_owned()),
        active_pid: None,
        restart: Some(Lsn::new(1)),
        confirmed: Some(Lsn::new(2)),
        lost: None,
    }
}

fn set_up_with(tables: &[RelayTable]) -> Facts {
    let mut facts = Facts { publications: vec![publication(outboxes())], slot: Some(slot()), ..only_outboxes() };
    facts.schema.exists = true;
    for table in tables {
        facts.schema.add(*table);
    }
    facts.schema.columns.extend(SETTLED_ROWS.columns.iter().map(|name| (*name).to_owned()));
    facts
}

fn fully_set_up() -> Facts {
    set_up_with(&[RelayTable::Checkpoint, RelayTable::DeadLetter])
}

fn with_outdated_checkpoint_table() -> Facts {
    let mut facts = fully_set_up();
    facts.schema.columns.clear();
    facts
}

fn errors(plan: &Plan) -> Vec<String> {
    plan.errors().map(ToString::to_string).collect()
}

fn missing_privileges(plan: &Plan) -> Vec<String> {
    plan.missing_privileges.iter().map(ToString::to_string).collect()
}

fn checkpoint() -> Checkpoint {
    Checkpoint {
        relay: "relay".to_owned(),
        system: SystemIdentifier(1),
        timeline: Timeline(1),
        database: "app".to_owned(),
        slot: "walpost".to_owned(),
        position: Lsn::new(0xAB),
        commit_time: None,
        settled_rows: None,
        epoch: Epoch(1),
    }
}

fn statements(plan: &Plan) -> Vec<&str> {
    plan.steps.iter().map(|step| step.sql.as_str()).collect()
}

fn sql_of(table: RelayTable) -> String {
    without_semicolon(&table.sql()).to_owned()
}

#[test]
fn creates_tables_then_publication_then_slot() {
    let plan = plan(&wanted(), &only_outboxes());
    assert_eq!(
        statements(&plan),
        [
            "CREATE SCHEMA IF NOT EXISTS walpost",
            &sql_of(RelayTable::Checkpoint),
            &sql_of(RelayTable::DeadLetter),
            "CREATE PUBLICATION \"Wal.Post\" FOR TABLE \"public\".\"Order.Outbox\", \"public\".\"outbox\" WITH \
             (publish = 'insert', publish_via_partition_root = true)",
            "SELECT pg_catalog.pg_create_logical_replication_slot('walpost', 'pgoutput')",
        ]
    );
    assert_eq!((errors(&plan).len(), plan.differences.len()), (0, 0));
}

#[test]
fn leaves_existing_objects_alone() {
    for checkpoint in [None, Some(checkpoint())] {
        let plan = plan(&wanted(), &Facts { checkpoint, ..fully_set_up() });
        assert!(plan.is_empty() && plan.differences.is_empty(), "{plan:?}");
    }
}

#[test]
fn adds_new_outbox_to_publication() {
    let add_table = publication_sql::add_tables("Wal.Post", &[&table("Order.Outbox")]);
    assert!(add_table.starts_with("ALTER PUBLICATION \"Wal.Post\" ADD TABLE \"public\".\"Order.Outbox\";"));
    let facts = Facts { publications: vec![publication(vec![table("outbox")])], ..fully_set_up() };
    assert_eq!(
        statements(&plan(&wanted(), &facts)),
        [add_table.as_str(), "SET LOCAL lock_timeout = '500ms';\nLOCK TABLE \"public\".\"Order.Outbox\" IN SHARE MODE"]
    );
}

#[test]
fn missing_outbox_is_refused_or_created_first() {
    let outboxes = vec![inspected(table("Order.Outbox"), None), inspected(table("outbox"), Some('r'))];
    let facts = Facts { outboxes, ..only_outboxes() };
    let refused = plan(&wanted(), &facts);
    assert!(errors(&refused)[0].contains("--with-outbox"), "{refused:?}");
    let created = plan(&Wanted { with_outbox: true, ..wanted() }, &facts);
    assert!(errors(&created).is_empty());
    assert!(created.steps[1].sql.contains("CREATE TABLE IF NOT EXISTS \"public\".\"Order.Outbox\" ("));
    assert!(created.steps[4].sql.starts_with("CREATE PUBLICATION"));
}

#[test]
fn never_creates_publication_for_existing_slot() {
    let facts = Facts { publications: Vec::new(), ..fully_set_up() };
    let plan = plan(&wanted(), &Facts { checkpoint: Some(checkpoint()), ..facts });
    assert_eq!(statements(&plan), [""; 0]);
    let errors = errors(&plan);
    let [obstacle] = errors.as_slice() else { panic!("{errors:?}") };
    assert!(
        obstacle.contains("[publication_missing]") && obstacle.contains("walpost repair --fill --since TIME"),
        "{obstacle}"
    );
}

#[test]
fn refuses_publication_without_inserts() {
    let without = Publication { inserts: false, ..publication(outboxes()) };
    let plan = plan(&wanted(), &Facts { publications: vec![without], ..fully_set_up() });
    assert!(errors(&plan)[0].contains("[publication_without_inserts]") && plan.steps.is_empty(), "{plan:?}");
}

#[test]
fn accepts_publication_for_all_tables_with_a_note() {
    let all = Publication { all_tables: true, ..publication(Vec::new()) };
    let plan = plan(&wanted(), &Facts { publications: vec![all], ..fully_set_up() });
    assert!(
        plan.is_empty() && format!("{:?}", plan.differences[0]).contains(codes::PUBLICATION_ALL_TABLES.name()),
        "{plan:?}"
    );
}

#[test]
fn reports_wide_publication_without_changing_it() {
    let mut members = outboxes();
    members.push(table("customers"));
    let wide = Publication { updates: true, via_root: false, ..publication(members) };
    let mut facts = Facts { publications: vec![wide], ..fully_set_up() };
    facts.outboxes[1] = inspected(table("outbox"), Some('p'));
    let plan = plan(&wanted(), &facts);
    let shown: Vec<_> = plan.differences.iter().filter_map(|difference| difference.sql.as_deref()).collect();
    assert_eq!(
        shown,
        [
            "ALTER PUBLICATION \"Wal.Post\" SET (publish = 'insert')",
            "ALTER PUBLICATION \"Wal.Post\" SET (publish_via_partition_root = true)",
        ]
    );
    assert!(plan.is_empty(), "differences are not applied");
}

#[test]
fn does_not_recreate_slot_while_checkpoint_exists() {
    let facts = Facts { slot: None, ..fully_set_up() };
    let plan = plan(&wanted(), &Facts { checkpoint: Some(checkpoint()), ..facts });
    assert!(plan.steps.is_empty());
    let errors = errors(&plan);
    let [message] = errors.as_slice() else { panic!("{plan:?}") };
    for part in ["0/AB", "run: walpost repair", "walpost checkpoint forget, then walpost init"] {
        assert!(message.contains(part), "{part} in {message}");
    }
}

#[test]
fn names_the_other_slot_of_a_checkpoint() {
    let facts = Facts { slot: None, ..fully_set_up() };
    let theirs = Checkpoint { slot: "former".to_owned(), system: SystemIdentifier(u64::MAX), ..checkpoint() };
    let plan = plan(&wanted(), &Facts { checkpoint: Some(theirs), ..facts });
    assert!(plan.steps.is_empty(), "{plan:?}");
    let errors = errors(&plan);
    let [message] = errors.as_slice() else { panic!("{plan:?}") };
    let parts =
        ["0/AB of the slot \"former\"", "\"app\"", "18446744073709551615", "set slot = \"former\" under [source]"];
    for part in parts {
        assert!(message.contains(part), "{part} in {message}");
    }
    assert!(message.contains("if none of its rows need to be published, run: walpost checkpoint forget"), "{message}");
}

#[test]
fn refuses_unusable_slot() {
    for unusable in [
        SlotState { kind: SlotKind::Physical, plugin: None, ..slot() },
        SlotState { temporary: true, ..slot() },
        SlotState { plugin: Some("wal2json".to_owned()), ..slot() },
        SlotState { lost: Some("wal_removed".to_owned()), ..slot() },
    ] {
        let facts = Facts { slot: Some(unusable), ..fully_set_up() };
        let plan = plan(&wanted(), &facts);
        assert!(errors(&plan)[0].contains("pg_drop_replication_slot('walpost')"), "{plan:?}");
    }
}

#[test]
fn creates_or_enables_failover_slot_if_supported() {
    let wanted = Wanted { source: Source::Wal(WalSource { is_failover_slot: true, ..source() }.into()), ..wanted() };
    let planned = |facts: Facts| plan(&wanted, &facts);
    let old = planned(Facts { version: 160_004, ..fully_set_up() });
    assert!(errors(&old).iter().any(|message| message.contains("16.4") && message.contains("walpost repair")));
    let created = planned(Facts { version: 170_000, ..only_outboxes() });
    assert!(statements(&created).last().unwrap().ends_with("('walpost', 'pgoutput', false, false, true)"));
    let changed = planned(Facts { version: 180_001, ..fully_set_up() });
    assert_eq!(statements(&changed), ["ALTER_REPLICATION_SLOT \"walpost\" (FAILOVER true)"]);
    assert!(
        script::dry_run(&changed).lines().all(|line| line.is_empty() || line.starts_with("--")),
        "a replication command is shown only as a comment"
    );
    assert!(planned(Facts { version: 180_001, is_failover_slot: true, ..fully_set_up() }).is_empty());
    let read = SlotState { active_pid: Some(7), ..slot() };
    let read = planned(Facts { version: 180_001, slot: Some(read), ..fully_set_up() });
    assert!(read.steps.is_empty() && errors(&read)[0].contains("process 7"), "{read:?}");
}

#[test]
fn adds_unpublished_outboxes_to_first_publication() {
    let source = WalSource { publications: vec!["a".to_owned(), "b".to_owned()], ..source() };
    let wanted = Wanted { source: Source::Wal(source.into()), ..wanted() };
    let b = Publication { name: "b".to_owned(), ..publication(vec![table("outbox")]) };
    let facts = Facts { publications: vec![b], slot: None, ..fully_set_up() };
    assert_eq!(
        statements(&plan(&wanted, &facts))[..1],
        ["CREATE PUBLICATION \"a\" FOR TABLE \"public\".\"Order.Outbox\" WITH (publish = 'insert', \
          publish_via_partition_root = true)"]
    );
}

#[test]
fn reports_only_missing_privileges_that_the_plan_needs() {
    let role = Role { name: "relay".to_owned(), is_superuser: false, may_replicate: false, may_create: false };
    let unprivileged = |mut facts: Facts| {
        facts
            .outboxes
            .iter_mut()
            .filter_map(|inspected| inspected.found.as_mut())
            .for_each(|table| table.is_owned = false);
        without_create_privilege(Facts { role: role.clone(), ..facts })
    };
    let lacks = missing_privileges(&plan(&wanted(), &unprivileged(only_outboxes())));
    let parts = [
        "config sql --grant-to relay",
        "does not own public.\"Order.Outbox\"",
        "does not own public.outbox",
        "REPLICATION",
    ];
    assert_eq!(lacks.len(), parts.len(), "{lacks:?}");
    for (message, part) in lacks.iter().zip(parts) {
        assert!(message.contains(part), "{message}");
    }
    assert_eq!(missing_privileges(&plan(&wanted(), &unprivileged(fully_set_up()))), [""; 0]);
}

#[test]
fn hint_for_the_owner_creates_a_missing_outbox() {
    let mut facts = without_create_privilege(only_outboxes());
    facts.outboxes[0].found = None;
    let lacks = missing_privileges(&plan(&wanted(), &Facts { database: Some("shop".to_owned()), ..facts }));
    let [message] = lacks.as_slice() else { panic!("{lacks:?}") };
    assert!(message.contains("config sql --with-outbox --grant-to relay"), "{message}");
}

#[test]
fn upgrades_outdated_checkpoint_table() {
    for (wanted, count) in [(wanted(), 1), (wanted_without(RelayTable::Checkpoint), 0)] {
        let plan = plan(&wanted, &with_outdated_checkpoint_table());
        let added: Vec<_> = plan.steps.iter().filter(|step| step.sql.contains("settled_through")).collect();
        assert_eq!(added.len(), count);
        assert!(added.iter().all(|step| step.sql.contains("ALTER TABLE walpost.checkpoint")), "{added:?}");
    }
}

#[test]
fn upgrading_the_checkpoint_table_needs_no_create_privilege() {
    let facts = without_create_privilege(with_outdated_checkpoint_table());
    let plan = plan(&wanted(), &Facts { checkpoint: Some(checkpoint()), ..facts });
    assert_eq!(statements(&plan).len(), 1);
    assert_eq!(missing_privileges(&plan), [""; 0]);
}

#[test]
fn line_breaks_in_names_stay_inside_sql_comments() {
    let text = "a\nSELECT 1;\rSELECT 2;";
    let script = script::statement(text, "CREATE TABLE t ()") + &script::of_difference(text, Some(text));
    let code: Vec<_> = script.split(['\n', '\r']).filter(|line| !line.is_empty() && !line.starts_with("--")).collect();
    assert_eq!(code, ["CREATE TABLE t ();"]);
}

#[test]
fn creates_dlq_table_only_when_enabled() {
    let lacking = set_up_with(&[RelayTable::Checkpoint]);
    assert_eq!(statements(&plan(&wanted(), &lacking)), [sql_of(RelayTable::DeadLetter)]);
    assert_eq!(statements(&plan(&wanted(), &fully_set_up())), [""; 0]);
    assert_eq!(statements(&plan(&wanted_without(RelayTable::DeadLetter), &lacking)), [""; 0]);
}

#[test]
fn migrations_are_ascii() {
    for sql in [SETTLED_ROWS.sql, DEBEZIUM, PARTITIONED, POLLED] {
        assert!(sql.is_ascii(), "{sql}");
    }
}
