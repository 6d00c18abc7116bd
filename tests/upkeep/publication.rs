//! `init --alter-publication` harms no other reader, and its hints work without a superuser. Reading a publication
//! locks no table.

use walpost_testkit::relay::{Ended, Says as _, toml_string};

use crate::support::events::{call, events_rig, insert, stop};
use crate::support::rig::{LIMIT, Rig, eventually, while_locked};

/// Creates a role that is named after the database and this suffix.
pub(super) fn create_role(rig: &Rig, suffix: &str, attributes: &str) -> String {
    let role = format!("{}_{suffix}", rig.database.name());
    rig.sql(&format!("CREATE ROLE {role} LOGIN {attributes}"));
    role
}

pub(super) fn connect_as(rig: &mut Rig, role: &str) {
    let url = rig.database.endpoint().url_for(role, None, rig.database.name());
    rig.configure(|config| config.set("source", "url", &toml_string(&url)));
}

/// Returns an outbox with a publication that has PostgreSQL's defaults.
fn published(label: &str, tables: &str) -> Rig {
    let (rig, _) = events_rig(label);
    rig.sql(&format!("CREATE PUBLICATION {} {tables}", rig.database.name()));
    rig
}

fn publication(rig: &Rig) -> String {
    rig.value("SELECT to_jsonb(p) FROM pg_publication AS p")
}

/// Returns the arguments of the last command in an error.
fn suggested_command(refusal: &Ended) -> &str {
    let (_, command) = refusal.log.rsplit_once("run: walpost ").unwrap();
    command.split(" -c ").next().unwrap().trim()
}

#[test]
fn each_change_is_refused_until_every_other_slot_is_confirmed() {
    for change in ["only-outboxes", "all-tables", "only-inserts", "via-root"] {
        let rig =
            published("alter_shared", if change == "only-outboxes" { "FOR ALL TABLES" } else { "FOR TABLE events" });
        rig.init();
        let name = rig.database.name();
        for slot in ["a", "b"] {
            rig.sql(&format!("SELECT pg_create_logical_replication_slot('{name}_{slot}', 'pgoutput')"));
        }
        let before = publication(&rig);
        let command = format!("init --alter-publication {change}");
        call(&rig, &format!("{command} --dry-run")).assert_said(4, &["[publication_shared]"]);
        call(&rig, &command).assert_said(4, &["[publication_shared]", &format!("{name}_a … {name}_b")]);
        let refusal = call(&rig, &format!("{command} --unaffected-slot {name}_a"));
        refusal.assert_said(4, &["[publication_shared]"]);
        assert_eq!(publication(&rig), before);

        call(&rig, suggested_command(&refusal)).assert_success();
        assert_ne!(publication(&rig), before);
    }
}

#[test]
fn the_hint_for_either_role_has_all_the_steps() {
    let mut rig = published("alter_roles", "FOR TABLE events");
    let name = rig.database.name().to_owned();
    let owner = create_role(&rig, "owner", "");
    let relay = create_role(&rig, "relay", "REPLICATION");
    rig.sql(&format!(
        "ALTER TABLE events OWNER TO {owner}; ALTER PUBLICATION {name} OWNER TO {owner};
         GRANT CREATE ON DATABASE {name} TO {relay}; GRANT SELECT ON events TO {relay}"
    ));
    connect_as(&mut rig, &relay);
    rig.init();
    insert(&rig, "key", 1, "0");
    rig.catch_up();
    let command = "init --alter-publication only-inserts";
    let grant = format!("{relay} … GRANT USAGE ON SCHEMA walpost TO … {owner}");
    call(&rig, command).assert_said(4, &["[publication_change_denied]", &grant, &format!("URL of the role … {owner}")]);

    connect_as(&mut rig, &owner);
    call(&rig, "init --alter-publication all-tables").assert_said(4, &["[publication_change_denied]", "superuser"]);
    let refusal = call(&rig, command);
    refusal.assert_said(4, &["[publication_change_denied]", &grant]);
    let statements = &refusal.log[refusal.log.find("GRANT").unwrap()..refusal.log.find("; then").unwrap()];
    rig.sql(&format!("SET ROLE {relay}; {statements}"));
    call(&rig, suggested_command(&refusal)).assert_success();
    call(&rig, "init --alter-publication all-tables").assert_said(4, &["[publication_change_denied]", "superuser"]);

    connect_as(&mut rig, &relay);
    rig.catch_up();
    assert!(!call(&rig, "status").output.says("[outbox_rows_maybe_skipped]"));
    assert_eq!(rig.value("SELECT pubupdate FROM pg_publication"), "f");
}

#[test]
fn narrowing_gives_the_publication_to_the_only_owner_of_the_outboxes() {
    for has_second_owner in [false, true] {
        let mut rig = published("alter_owner", "FOR ALL TABLES");
        let owner = create_role(&rig, "owner", "");
        rig.sql(&format!("CREATE TABLE billing (LIKE events INCLUDING ALL); ALTER TABLE events OWNER TO {owner}"));
        if has_second_owner {
            rig.add_table("public.billing", "billing", &[]);
        }
        rig.init();
        rig.catch_up();
        call(&rig, "init --alter-publication only-outboxes").assert_success();
        let expected = if has_second_owner { rig.value("SELECT current_user") } else { owner };
        assert_eq!(rig.value("SELECT pubowner::regrole FROM pg_publication"), expected);
        assert!(!call(&rig, "status").output.says("[outbox_rows_maybe_skipped]"));
    }
}

#[test]
fn narrowing_beside_a_lock_says_what_to_do() {
    let rig = published("alter_locked", "FOR ALL TABLES");
    rig.init();
    rig.catch_up();
    let lock = "LOCK TABLE events IN SHARE UPDATE EXCLUSIVE MODE";
    let refusal = while_locked(&rig.database, lock, || call(&rig, "init --alter-publication only-outboxes"));
    refusal.assert_said(12, &["[waiting_for_lock]"]);
    call(&rig, suggested_command(&refusal)).assert_success();
}

#[test]
fn a_relay_starts_while_a_migration_waits_to_narrow_the_publication() {
    let rig = published("alter_waiting", "FOR ALL TABLES");
    rig.init();
    rig.catch_up();
    let script = call(&rig, "init --alter-publication only-outboxes --dry-run").output;
    let endpoint = rig.database.endpoint();
    let name = rig.database.name();
    std::thread::scope(|scope| {
        while_locked(&rig.database, "LOCK TABLE events IN SHARE UPDATE EXCLUSIVE MODE", || {
            scope.spawn(|| endpoint.psql(name, &script).unwrap());
            let waiting = "SELECT count(*) FROM pg_locks WHERE relation = 'events'::regclass AND NOT granted";
            eventually("the waiting migration", || rig.value(waiting) == "1");
            stop(rig.start_streaming());
        });
    });
    assert_eq!(rig.value("SELECT puballtables FROM pg_publication"), "f");
}

#[test]
fn a_relay_starts_beside_a_locked_outbox_with_a_row_filter() {
    if Rig::empty("filter_version").value("SELECT current_setting('server_version_num')::int < 150000") == "t" {
        return;
    }
    let rig = published("filter_locked", "FOR TABLE events WHERE (aggregateid <> 'secret') WITH (publish = 'insert')");
    rig.init();
    rig.catch_up();
    insert(&rig, "key", 1, "0");
    while_locked(&rig.database, "LOCK TABLE events", || {
        let relay = rig.start_streaming();
        rig.consumer().read_count(1, LIMIT).unwrap();
        stop(relay);
    });
}
