//! Which role gets the objects that an administrator creates.

use walpost_core::table::TableName;

use super::{Plan, plan};
use crate::admin::inspect::{InspectedTable, OutboxSubject, Role};
use crate::client::identifier::SlotName;
use crate::objects::{Object, RelayTable};
use crate::set_up::facts::owners::{Owners, OwningRole};
use crate::set_up::{Action, Caller, Facts, Need, Source, WalSource, Wanted, reference_table};

/// A database of `app`, in which a superuser sets up these outboxes. One with an owner exists.
fn database(outboxes: &[(&str, Option<&str>)]) -> (Wanted, Facts) {
    let role = Role { name: "postgres".to_owned(), is_superuser: true, may_replicate: true, may_create: true };
    let mut facts = Facts::empty(role);
    facts.schema.may_create = true;
    let mut owners = Owners { database: "app".to_owned(), ..Owners::default() };
    for name in ["app", "shop", "billing"] {
        let role =
            OwningRole { may_receive: true, reads_outboxes: true, is_only_application: true, ..OwningRole::default() };
        owners.roles.insert(name.to_owned(), role);
    }
    let mut tables = Vec::new();
    for (name, owner) in outboxes {
        let (schema, table) = name.split_once('.').unwrap();
        let table = TableName { schema: schema.to_owned(), table: table.to_owned() };
        facts.outbox_schemas.insert(schema.to_owned(), true);
        if owners.roles.contains_key(schema) {
            owners.schemas.insert(schema.to_owned(), schema.to_owned());
        }
        owners.outboxes.extend(owner.map(|owner| (table.clone(), owner.to_owned())));
        let subject = OutboxSubject { table: table.clone(), columns: Vec::new() };
        facts.outboxes.push(InspectedTable { subject, found: owner.map(|_| reference_table()), nearest: None });
        tables.push(table);
    }
    facts.owners = Some(owners);
    let wanted = Wanted {
        caller: Caller::Operator,
        source: Source::Wal(
            WalSource::new(SlotName::new("walpost").unwrap(), vec!["events".to_owned()], tables).into(),
        ),
        tables: vec![(RelayTable::DeadLetter, Need::Required)],
        with_outbox: true,
        ..Wanted::default()
    };
    (wanted, facts)
}

fn handovers(plan: &Plan) -> Vec<String> {
    let steps = plan.steps.iter().filter(|step| step.action == Action::HandOver);
    steps.map(|step| step.sql.replace('"', "").replace("ALTER ", "").replace(" OWNER TO", ":")).collect()
}

fn grantees(plan: &Plan) -> Vec<&Object> {
    let mut roles: Vec<&Object> =
        plan.steps.iter().filter(|step| step.action == Action::Grant).map(|step| &step.object).collect();
    roles.dedup();
    roles
}

#[test]
fn new_outbox_goes_to_its_own_service() {
    let cases: [(&[_], &[&str]); 6] = [
        (&[("public.a", None)], &["TABLE public.a: app", "PUBLICATION events: app"]),
        (&[("shop.a", None)], &["TABLE shop.a: shop", "PUBLICATION events: shop"]),
        (&[("public.a", Some("shop")), ("other.b", None)], &["TABLE other.b: shop", "PUBLICATION events: shop"]),
        (&[("billing.a", Some("shop")), ("billing.b", None)], &["TABLE billing.b: shop", "PUBLICATION events: shop"]),
        (&[("shop.a", Some("shop")), ("billing.b", None)], &["TABLE billing.b: billing"]),
        (&[("public.a", Some("shop")), ("public.b", Some("billing")), ("public.c", None)], &[]),
    ];
    for (outboxes, expected) in cases {
        let (wanted, facts) = database(outboxes);
        assert_eq!(handovers(&plan(&wanted, &facts)), expected, "{outboxes:?}");
    }
}

#[test]
fn only_the_sole_application_gets_privileges_on_the_relays_tables() {
    let (wanted, facts) = database(&[("public.a", Some("shop"))]);
    assert_eq!(grantees(&plan(&wanted, &facts)), [&Object::Role("shop".to_owned())]);
    let exclusions: [fn(&mut OwningRole); 4] = [
        |role| role.reads_outboxes = false,
        |role| role.is_only_application = false,
        |role| role.may_receive = false,
        |role| role.has_access = true,
    ];
    for exclude in exclusions {
        let mut facts = facts.clone();
        exclude(facts.owners.as_mut().unwrap().roles.get_mut("shop").unwrap());
        assert!(grantees(&plan(&wanted, &facts)).is_empty());
    }
    let mut with_schema = facts.clone();
    with_schema.schema.exists = true;
    assert!(grantees(&plan(&wanted, &with_schema)).is_empty());
    let (wanted, facts) = database(&[("shop.a", Some("shop")), ("billing.b", Some("billing"))]);
    assert!(grantees(&plan(&wanted, &facts)).is_empty());
}

#[test]
fn administrator_without_superuser_hands_over_only_what_postgres_allows() {
    let (wanted, mut facts) = database(&[("public.a", None)]);
    facts.role.is_superuser = false;
    let refused = plan(&wanted, &facts);
    assert!(handovers(&refused).is_empty() && grantees(&refused).is_empty());
    assert!(refused.findings[0].code == walpost_core::codes::OWNER_LACKS_ACCESS, "{refused:?}");
    facts.owners.as_mut().unwrap().roles.get_mut("app").unwrap().creates_in.push("public".to_owned());
    assert_eq!(handovers(&plan(&wanted, &facts)), ["TABLE public.a: app"]);
}
