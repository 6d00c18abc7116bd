use walpost_core::position::{SystemIdentifier, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;
use walpost_core::table::description::Description;

use super::*;
use crate::admin::inspect::{Entry, InspectedTable, OutboxSubject, OwnTable, PublishedTable, Role, Table, TableColumn};
use crate::client::error::{Phase, ServerError};
use crate::client::identifier::SlotName;

fn outbox() -> TableName {
    TableName { schema: "public".to_owned(), table: "outbox".to_owned() }
}

fn subject() -> RelaySubject {
    let columns = ["id", "payload"].map(str::to_owned).to_vec();
    RelaySubject {
        slot: SlotName::new("walpost").unwrap(),
        publications: vec!["walpost".to_owned()],
        outboxes: vec![OutboxSubject { table: outbox(), columns }],
        with_checkpoint_table: true,
        with_dead_letter_table: true,
        with_references: true,
    }
}

fn column(name: &str) -> TableColumn {
    TableColumn { name: name.to_owned(), type_name: "text".to_owned(), is_generated: false, is_publishable: true }
}

fn entry() -> Entry {
    let settings = "{\"pubowner\": 10}".to_owned();
    Entry { publication: 1, writer: 700, settings, relation: Some(2), members: vec![3], restriction: None }
}

/// Returns an inspection that has no findings.
fn healthy() -> Inspection {
    Inspection {
        server: Server {
            version: 150_018,
            wal_level: "logical".to_owned(),
            system: SystemIdentifier(1),
            timeline: Timeline(1),
            flushed: Lsn::new(1),
            in_recovery: false,
            database: "app".to_owned(),
            encoding: "UTF8".to_owned(),
            max_slots: 10,
            slots: vec!["other".to_owned()],
            max_senders: 10,
            senders: 1,
            max_slot_wal_keep_mb: 1024,
            wal_sender_timeout_ms: 60_000,
            synchronous_commit: "on".to_owned(),
            synchronous_standbys: "ANY 1 (a, b)".to_owned(),
            fsync: true,
            is_direct: true,
        },
        role: Role { name: "relay".to_owned(), is_superuser: false, may_replicate: true, may_create: false },
        slot: None,
        slot_names: Vec::new(),
        publication_names: vec!["walpost".to_owned()],
        checkpoint_table: Some(OwnTable { is_reachable: true, is_writable: true }),
        dead_letter_table: Some(OwnTable { is_reachable: true, is_writable: true }),
        publications: vec![Publication {
            name: "walpost".to_owned(),
            all_tables: false,
            inserts: true,
            updates: false,
            deletes: false,
            truncates: false,
            via_root: true,
            members: vec![outbox()],
            tables: vec![PublishedTable {
                name: outbox(),
                columns: Some(vec!["id".to_owned(), "payload".to_owned()]),
                row_filter: None,
                entry: entry(),
            }],
        }],
        tables: vec![InspectedTable {
            subject: subject().outboxes.remove(0),
            found: Some(Table {
                kind: 'r',
                is_unlogged: false,
                root: None,
                heirs: Vec::new(),
                is_owned: false,
                is_readable: true,
                is_set_up_for_polling: false,
                identity: vec!["id".to_owned()],
                columns: vec![column("id"), column("payload")],
                description: Description::default(),
            }),
            nearest: None,
        }],
        replication_refused: None,
    }
}

fn table(inspection: &mut Inspection) -> &mut Table {
    inspection.tables[0].found.as_mut().unwrap()
}

#[test]
fn healthy_server_has_no_findings() {
    assert_eq!(findings(&healthy(), &subject()), []);
}

/// A change to the inspection, the expected severity, and parts of the expected message and remedy.
type Case = (fn(&mut Inspection), Severity, &'static str, &'static str);

#[track_caller]
fn assert_found(cases: &[Case]) {
    for (change, severity, message, remedy) in cases {
        let mut inspection = healthy();
        change(&mut inspection);
        let found = findings(&inspection, &subject());
        let [finding] = found.as_slice() else { panic!("{message}: {found:?}") };
        assert_eq!(finding.severity(), *severity, "{finding}");
        assert!(finding.to_string().contains(message), "{finding}");
        assert!(finding.hint.to_string().contains(remedy), "{finding}");
    }
}

#[test]
fn reports_server_and_role_problems_with_remedies() {
    use Severity::{Error, Note, Warning};
    assert_found(&[
        (|i| i.server.version = 130_011, Error, "PostgreSQL 13.11", "14 or later"),
        (|i| i.server.version = 90_624, Error, "PostgreSQL 9.6.24", "14 or later"),
        (|i| i.server.in_recovery = true, Error, "database replica", "primary"),
        (
            |i| i.server.wal_level = "replica".into(),
            Error,
            "wal_level is replica",
            "ALTER SYSTEM SET wal_level = logical",
        ),
        (|i| i.server.is_direct = false, Error, "[pooler_detected]", "PostgreSQL's own port"),
        (|i| i.server.encoding = "SQL_ASCII".into(), Warning, "is SQL_ASCII", "write UTF-8"),
        (|i| i.server.encoding = "WIN1252".into(), Note, "is WIN1252, so text is converted to UTF8", ""),
        (|i| i.server.max_slot_wal_keep_mb = -1, Warning, "unlimited", "limit"),
        (|i| i.server.fsync = false, Warning, "[fsync_off]", "fsync = on"),
        (|i| i.server.synchronous_commit = "off".into(), Note, "synchronous_commit", "on"),
        (
            |i| i.server.synchronous_standbys = "ANY 1 (*)".into(),
            Warning,
            "[synchronous_standby_match]",
            "synchronous_standby_names",
        ),
        (|i| i.server.wal_sender_timeout_ms = 0, Note, "walpost sets a timeout", ""),
        (|i| i.server.max_slots = 1, Error, "[slots_exhausted]", "max_replication_slots"),
        (|i| i.server.senders = 10, Error, "all 10 walsenders", "raise"),
        (
            |i| (i.server.senders, i.server.max_senders) = (0, 0),
            Error,
            "[walsenders_disabled]",
            "ALTER SYSTEM SET max_wal_senders = 10",
        ),
        (|i| i.role.may_replicate = false, Error, "[role_lacks_replication]", "ALTER ROLE \"relay\" REPLICATION"),
    ]);
}

/// Such a publication has no members, unless it has an EXCEPT clause.
fn publish_all_tables(inspection: &mut Inspection) {
    inspection.publications[0].all_tables = true;
    inspection.publications[0].members.clear();
}

#[test]
fn reports_publication_and_table_problems_with_remedies() {
    use Severity::{Error, Note, Warning};
    assert_found(&[
        (|i| i.publications.clear(), Error, "[publication_missing]", "walpost init"),
        (publish_all_tables, Severity::Warning, "FOR ALL TABLES", "--alter-publication only-outboxes"),
        (|i| i.publications[0].inserts = false, Error, "[publication_without_inserts]", "publish = 'insert'"),
        (|i| i.publications[0].updates = true, Warning, "also publishes update,", "--alter-publication only-inserts"),
        (|i| i.publications[0].tables.clear(), Error, "[outbox_not_published]", "run: walpost init"),
        (|i| i.publications[0].tables[0].row_filter = Some("(id > 1)".into()), Note, "(id > 1)", "without WHERE"),
        (
            |i| i.publications[0].tables[0].columns = Some(vec!["id".into()]),
            Error,
            "column list without payload",
            "without a column list",
        ),
        (|i| i.server.version = 150_001, Note, "15.0 and 15.1", "upgrade"),
        (|i| table(i).kind = 'v', Error, "[outbox_not_a_table]", "stores the rows"),
        (|i| table(i).is_unlogged = true, Error, "unlogged", "SET LOGGED"),
        (
            |i| table(i).root = Some(TableName { schema: "public".into(), table: "events".into() }),
            Error,
            "partition of public.events",
            "public.events",
        ),
        (
            |i| table(i).heirs = vec![TableName { schema: "public".into(), table: "urgent".into() }],
            Warning,
            "public.urgent inherits from the outbox",
            "an outbox of its own",
        ),
    ]);
}

#[test]
fn missing_table_is_a_gap_only_after_first_start() {
    let mut publications = healthy().publications;
    publications[0].members.clear();
    publications[0].tables.clear();
    let gone =
        unpublished_outbox(&publications, &[outbox()], &subject(), SlotCondition::Usable).expect("a gap").to_string();
    assert!(gone.contains("[outbox_table_missing]") && gone.contains("outbox.table"), "{gone}");
    assert!(gone.contains("walpost status") && !gone.contains("adds it"), "{gone}");
    let message = |publications: &[Publication], missing: &[TableName]| {
        let finding = unprepared(publications, missing, &subject()).expect("the database is not set up").to_string();
        assert!(!finding.contains("repair") && !finding.contains("no longer"), "{finding}");
        finding
    };
    assert!(message(&[], &[]).contains("run: walpost init"));
    assert!(message(&[], &[outbox()]).contains("walpost init --with-outbox"));
    assert!(message(&publications, &[]).contains("walpost init, which adds it"));
    assert_eq!(unprepared(&healthy().publications, &[], &subject()), None);
}

#[test]
fn does_not_warn_about_child_table_that_is_an_outbox() {
    let mut inspection = healthy();
    let named = |name: &str| TableName { schema: "public".to_owned(), table: name.to_owned() };
    table(&mut inspection).heirs = vec![named("slow"), named("urgent")];
    let child = InspectedTable {
        subject: OutboxSubject { table: named("slow"), columns: Vec::new() },
        found: None,
        nearest: None,
    };
    inspection.tables.push(child);
    let found = heirs(&inspection.tables);
    let [finding] = found.as_slice() else { panic!("{found:?}") };
    assert!(finding.to_string().contains("public.urgent") && !finding.to_string().contains("slow"), "{finding}");
}

#[test]
fn partitioned_outbox_must_be_published_via_root() {
    let mut inspection = healthy();
    table(&mut inspection).kind = 'p';
    inspection.publications[0].via_root = false;
    inspection.publications[0].tables[0].name.table = "outbox_2026".to_owned();
    let found = findings(&inspection, &subject());
    let [finding] = found.as_slice() else { panic!("{found:?}") };
    assert!(finding.hint.to_string().contains("publish_via_partition_root = true"), "{finding}");
}

#[test]
fn missing_table_suggests_similar_name() {
    let mut inspection = healthy();
    inspection.tables[0].found = None;
    inspection.tables[0].nearest = Some("public.outbox2".to_owned());
    let found = findings(&inspection, &subject());
    let [finding] = found.as_slice() else { panic!("{found:?}") };
    assert!(
        finding.hint.to_string().contains("public.outbox2") && finding.hint.to_string().contains("--with-outbox"),
        "{finding}"
    );
}

#[test]
fn refused_replication_connection_uses_its_own_remedy() {
    let mut inspection = healthy();
    let error = ServerError {
        sqlstate: Some("28000".to_owned()),
        message: "no pg_hba.conf entry".to_owned(),
        detail: None,
        hint: None,
    };
    inspection.replication_refused = Some(crate::Error::Server { phase: Phase::Connecting, error });
    let found = findings(&inspection, &subject());
    assert!(found[0].hint.to_string().contains("pg_hba.conf"), "{}", found[0]);
}

#[test]
fn sorts_findings_by_severity() {
    let mut inspection = healthy();
    inspection.server.synchronous_commit = "off".to_owned();
    inspection.server.max_slot_wal_keep_mb = -1;
    inspection.server.wal_level = "minimal".to_owned();
    inspection.publications.clear();
    let severities: Vec<_> = findings(&inspection, &subject()).iter().map(|finding| finding.severity()).collect();
    assert_eq!(severities, [Severity::Error, Severity::Error, Severity::Warning, Severity::Note]);
}

#[test]
fn own_slot_and_walsender_do_not_exhaust_limits() {
    let mut inspection = healthy();
    inspection.server.max_slots = 1;
    inspection.server.senders = 10;
    inspection.slot = Some(walpost_core::wal::startup::SlotState {
        name: "walpost".to_owned(),
        kind: walpost_core::wal::startup::SlotKind::Logical,
        temporary: false,
        plugin: None,
        database: None,
        active_pid: Some(1),
        restart: None,
        confirmed: None,
        lost: None,
    });
    assert_eq!(findings(&inspection, &subject()), []);
}

#[test]
fn reports_gap_if_rows_would_be_skipped() {
    type Change = fn(&mut Vec<Publication>);
    let cases: [(Change, Option<&str>); 6] = [
        (|_| {}, None),
        (|found| found[0].updates = true, None),
        (|found| found.clear(), Some("[publication_missing]")),
        (|found| found[0].inserts = false, Some("[outbox_not_published]")),
        (|found| found[0].tables.clear(), Some("[outbox_not_published]")),
        (|found| found[0].tables[0].name.table = "outbox_p1".to_owned(), Some("[outbox_not_published]")),
    ];
    for (change, expected) in cases {
        let mut publications = healthy().publications;
        change(&mut publications);
        let gap = unpublished_outbox(&publications, &[], &subject(), SlotCondition::Usable)
            .map(|finding| finding.to_string());
        match expected {
            None => assert_eq!(gap, None),
            Some(part) => assert!(gap.as_ref().is_some_and(|gap| gap.contains(part)), "{part}: {gap:?}"),
        }
    }
}

#[test]
fn gap_remedy_depends_on_the_cause() {
    type Change = fn(&mut Publication);
    let cases: [(Change, &str); 5] = [
        (|found| found.tables.clear(), "run: walpost check"),
        (|found| found.inserts = false, "ALTER PUBLICATION \"walpost\" SET (publish = 'insert')"),
        (
            |found| (found.inserts, found.updates, found.truncates) = (false, true, true),
            "ALTER PUBLICATION \"walpost\" SET (publish = 'insert, update, truncate')",
        ),
        (
            |found| {
                found.via_root = false;
                found.tables[0].name.table = "outbox_p1".to_owned();
            },
            "ALTER PUBLICATION \"walpost\" SET (publish_via_partition_root = true)",
        ),
        (
            |found| {
                found.members.clear();
                found.tables.clear();
            },
            "walpost init, which adds it",
        ),
    ];
    for (change, remedy) in cases {
        let mut publications = healthy().publications;
        change(&mut publications[0]);
        let gap = unpublished_outbox(&publications, &[], &subject(), SlotCondition::Usable).expect("a gap");
        assert!(gap.hint.to_string().ends_with(remedy), "{gap}");
    }
}

#[test]
fn outbox_of_a_lost_slot_is_added_without_init() {
    let mut publications = healthy().publications;
    publications[0].members.clear();
    publications[0].tables.clear();
    let gap = unpublished_outbox(&publications, &[], &subject(), SlotCondition::Lost).expect("a gap");
    assert_eq!(gap.hint.to_string(), r#"run: ALTER PUBLICATION "walpost" ADD TABLE "public"."outbox""#);
}

#[test]
fn notes_row_filters_only_on_outboxes() {
    let mut publications = healthy().publications;
    assert_eq!(filters(&publications, &subject()), []);
    let filtered = PublishedTable { row_filter: Some("(id > 1)".to_owned()), ..publications[0].tables[0].clone() };
    let other = TableName { schema: "public".to_owned(), table: "other".to_owned() };
    publications[0].tables = vec![PublishedTable { name: other, ..filtered.clone() }, filtered];
    let found = filters(&publications, &subject());
    let [finding] = found.as_slice() else { panic!("{found:?}") };
    assert_eq!((finding.severity(), finding.subject.to_string().as_str()), (Severity::Note, "outbox public.outbox"));
}

#[test]
fn dropped_publication_remedy_also_repairs_slot() {
    let missing = unpublished_outbox(&[], &[], &subject(), SlotCondition::Usable).expect("a gap");
    for part in [
        "CREATE PUBLICATION \"walpost\" FOR TABLE \"public\".\"outbox\"",
        "walpost repair --fill --since TIME",
        "--recreate --accept-gap",
    ] {
        assert!(missing.hint.to_string().contains(part), "{part}: {missing}");
    }
}

#[test]
fn checks_checkpoint_privileges_only_if_table_is_used() {
    for (is_reachable, is_writable) in [(false, true), (true, false), (false, false)] {
        let mut inspection = healthy();
        inspection.checkpoint_table = Some(OwnTable { is_reachable, is_writable });
        let found = findings(&inspection, &subject());
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(
            (found[0].severity(), found[0].subject.to_string().as_str()),
            (Severity::Error, "walpost.checkpoint")
        );
        assert!(found[0].hint.to_string().contains("init --grant-to relay"), "{}", found[0]);
        assert_eq!(findings(&inspection, &RelaySubject { with_checkpoint_table: false, ..subject() }), []);
    }
}

#[test]
fn checks_dlq_table_only_if_it_is_used() {
    let table = |is_reachable, is_writable| Some(OwnTable { is_reachable, is_writable });
    for (dead_letter_table, remedy) in [
        (None, "walpost init"),
        (table(false, true), "init --grant-to relay"),
        (table(true, false), "init --grant-to relay"),
    ] {
        let inspection = Inspection { dead_letter_table, ..healthy() };
        let found = findings(&inspection, &subject());
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(
            (found[0].severity(), found[0].subject.to_string().as_str()),
            (Severity::Error, "walpost.dead_letter")
        );
        assert!(found[0].hint.to_string().contains(remedy), "{}", found[0]);
        assert_eq!(findings(&inspection, &RelaySubject { with_dead_letter_table: false, ..subject() }), []);
    }
}

#[test]
fn missing_publication_suggests_similar_name() {
    for (known, remedy) in [
        (vec![], "run: walpost init"),
        (vec!["dbz_publication"], "run: walpost init"),
        (
            vec!["dbz_publication", "walpots"],
            "if you meant \"walpots\", correct source.publication; otherwise run: walpost init",
        ),
    ] {
        let known = known.into_iter().map(str::to_owned).collect();
        let inspection = Inspection { publications: Vec::new(), publication_names: known, ..healthy() };
        let found = findings(&inspection, &subject());
        assert_eq!((found.len(), found[0].hint.to_string().as_str()), (1, remedy), "{found:?}");
    }
}

#[test]
fn missing_column_is_reported_once_with_suggestion() {
    for (existing, remedy) in [
        (
            "payloads",
            "if you meant \"payloads\", correct it in [[outbox]]; otherwise add the column \"payload\" to \
             public.outbox",
        ),
        ("body", "add the column \"payload\" to public.outbox, or name another one in [[outbox]] as payload_column"),
    ] {
        let mut inspection = healthy();
        table(&mut inspection).columns[1].name = existing.to_owned();
        for columns in [vec!["id", "payload"], vec!["id", existing]] {
            inspection.publications[0].tables[0].columns = Some(columns.into_iter().map(str::to_owned).collect());
            let found = findings(&inspection, &subject());
            let [finding] = found.as_slice() else { panic!("{found:?}") };
            assert!(
                finding.to_string().starts_with("[column_missing]") && finding.to_string().contains("\"payload\""),
                "{finding}"
            );
            assert_eq!((finding.severity(), finding.hint.to_string().as_str()), (Severity::Error, remedy));
        }
    }
}

#[test]
fn references_need_a_published_key_and_select_privilege() {
    let without_references = RelaySubject { with_references: false, ..subject() };
    type Case = (fn(&mut Inspection), &'static str, &'static str);
    let cases: [Case; 3] = [
        (|inspection| table(inspection).identity.clear(), "[outbox_key_missing]", "REPLICA IDENTITY DEFAULT"),
        (
            |inspection| table(inspection).identity = vec!["no".to_owned()],
            "[outbox_key_not_published]",
            "keep = \"row\"",
        ),
        (|inspection| table(inspection).is_readable = false, "[outbox_select_denied]", "init --grant-to relay"),
    ];
    for (change, code, remedy) in cases {
        let mut inspection = healthy();
        change(&mut inspection);
        assert_eq!(findings(&inspection, &without_references), []);
        let found = findings(&inspection, &subject());
        let [finding] = found.as_slice() else { panic!("{found:?}") };
        assert!(finding.to_string().contains(code) && finding.to_string().contains(remedy), "{finding}");
    }
}
