//! Plans the SQL that uninstalls walpost. It names each object, and uses no `CASCADE`.

use std::collections::{BTreeMap, BTreeSet};

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;

use super::script::comment;
use super::{Action, Step};
use crate::client::error::Error;
use crate::client::identifier::quote_identifier;
use crate::client::sql::{Session, field};
use crate::objects::functions::ENQUEUE;
use crate::objects::outboxes::{BLOCKING_INDEX, ID_INDEX, READY_INDEX, TIMED_INDEX, TRIGGERS};
use crate::objects::{Functions, Object, RelayTable};
use crate::own_records::sequences::has_event_numbers;
use crate::poll::triggers::Function;
use crate::relay_tables::EVENT_NUMBERS;

/// Lists walpost's objects in its schema, the objects elsewhere that depend on them, and the other objects in that schema.
///
/// PostgreSQL records no dependencies for a function whose body is a string, so those are searched for the name.
const INSTALLED: &str = r#"
WITH own (class, id, name, kind, target, row_type) AS (
    SELECT tableoid, oid, relname::text, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END,
           oid::regclass::text, reltype
    FROM pg_class
    WHERE relnamespace = to_regnamespace('walpost') AND relname = ANY ($1::text[]::name[]) AND relkind IN ('r', 'S')
    UNION ALL
    SELECT tableoid, oid, proname::text, 'FUNCTION', oid::regprocedure::text, NULL FROM pg_proc
    WHERE pronamespace = to_regnamespace('walpost')
        AND (proname = ANY ($2::text[]::name[]) OR proname ~ $6::text
            OR starts_with(proname, $3::text) AND 'lock_key' = ANY (proargnames))
), parts AS (
    SELECT classid, objid FROM own JOIN pg_depend ON (refclassid, refobjid) = (class, id) AND deptype IN ('a', 'i')
), dependents AS (
    SELECT DISTINCT name, classid, objid FROM own JOIN pg_depend
        ON (refclassid, refobjid) IN ((class, id), ('pg_type'::regclass, row_type)) AND deptype = 'n'
    WHERE (classid, objid) NOT IN (TABLE parts)
    UNION
    SELECT name, pg_proc.tableoid, pg_proc.oid FROM own, pg_proc
    WHERE strpos(lower(prosrc), 'walpost') > 0 AND prosrc ~* ('\mwalpost"?\."?' || regexp_replace(name, '\W', '.', 'g') || '\M')
)
SELECT kind, name, target AS text FROM own
UNION ALL
SELECT CASE WHEN attachment IS NULL THEN 'user' ELSE 'attachment' END, name,
       coalesce(attachment, pg_describe_object(classid, objid, 0))
FROM dependents LEFT JOIN LATERAL (
    SELECT format('TRIGGER %I ON %s', tgname, tgrelid::regclass), tgparentid <> 0 FROM pg_trigger
    WHERE (tableoid, oid) = (classid, objid) AND tgname = ANY ($4::text[]::name[])
    UNION ALL
    SELECT 'INDEX ' || oid::regclass, relispartition FROM pg_class
    WHERE (tableoid, oid) = (classid, objid) AND relkind IN ('i', 'I')
        AND EXISTS (SELECT FROM unnest($5::text[]) AS suffix WHERE right(relname, length(suffix)) = suffix)
) AS attachments (attachment, is_part) ON true
WHERE (classid, objid) NOT IN (SELECT class, id FROM own) AND is_part IS NOT TRUE
UNION ALL
SELECT 'other', '', pg_describe_object(classid, objid, 0) FROM pg_depend
WHERE (refclassid, refobjid) = ('pg_namespace'::regclass, to_regnamespace('walpost')::oid) AND deptype = 'n'
    AND (classid, objid) NOT IN (SELECT class, id FROM own UNION ALL SELECT classid, objid FROM parts)
ORDER BY 2, 3"#;

/// What a database has of walpost, and what else needs that.
#[derive(Debug, Clone, Default)]
pub struct Installed {
    /// The declared objects in the schema `walpost`, by name.
    parts: BTreeMap<String, Part>,
    /// The objects that users have put into that schema.
    others: Vec<String>,
    has_event_numbers: bool,
}

/// A table, a sequence, or the functions of one name.
#[derive(Debug, Clone, Default)]
struct Part {
    /// The word by which `DROP` knows it, such as `TABLE`.
    kind: String,
    /// Its qualified name, or the signature of each function.
    targets: Vec<String>,
    /// walpost's triggers and indexes on the outboxes that use it, as `DROP` names them.
    attachments: Vec<String>,
    /// The users' objects that depend on it.
    users: Vec<String>,
}

impl Installed {
    /// Reads the objects.
    pub async fn read(session: &Session) -> Result<Self, Error> {
        let mut relations = RelayTable::all_names();
        relations.push(EVENT_NUMBERS);
        let mut functions: Vec<&str> = Vec::new();
        for declaration in Functions::ALL.map(Functions::declaration) {
            relations.extend(declaration.sequence);
            functions.extend(declaration.names);
        }
        let triggers = TRIGGERS.to_vec();
        let indexes = vec![ID_INDEX, READY_INDEX, TIMED_INDEX, BLOCKING_INDEX];
        let mut installed = Self { has_event_numbers: has_event_numbers(session).await?, ..Self::default() };
        for row in session
            .query(INSTALLED, &[&relations, &functions, &ENQUEUE, &triggers, &indexes, &Function::PATTERN])
            .await?
        {
            let text = field(&row, "text")?;
            let kind: &str = field(&row, "kind")?;
            if kind == "other" {
                installed.others.push(text);
                continue;
            }
            let part = installed.parts.entry(field(&row, "name")?).or_default();
            match kind {
                "attachment" => part.attachments.push(text),
                "user" => part.users.push(text),
                _ => {
                    kind.clone_into(&mut part.kind);
                    part.targets.push(text);
                }
            }
        }
        Ok(installed)
    }

    /// Returns each installed object with the names of its parts, in an order in which those can be dropped.
    fn objects(&self) -> Vec<(Object, Vec<&str>)> {
        // The functions that insert into outboxes share the table of event numbers.
        let mut enqueue: Vec<&str> = self.parts.keys().map(String::as_str).collect();
        enqueue.retain(|name| name.starts_with(ENQUEUE));
        enqueue.push(EVENT_NUMBERS);
        let mut objects = vec![(Object::Enqueue(ENQUEUE.to_owned()), enqueue)];
        for functions in Functions::ALL {
            let declaration = functions.declaration();
            let names = declaration.names.iter().copied().chain(declaration.sequence);
            objects.push((Object::Functions(functions), names.collect()));
        }
        for (name, part) in &self.parts {
            let is_listed = objects.iter().any(|(_, names)| names.contains(&name.as_str()));
            if part.kind == "FUNCTION" && !is_listed {
                objects.push((Object::TriggerFunction(name.clone()), vec![name]));
            }
        }
        for table in RelayTable::ALL {
            objects.push((Object::Table(table), table.declaration().names.to_vec()));
        }
        for (_, names) in &mut objects {
            names.retain(|name| self.parts.contains_key(*name));
        }
        objects.retain(|(_, names)| !names.is_empty());
        objects
    }
}

/// The plan that drops what a removed relay has left.
#[derive(Debug, Clone, Default)]
pub struct Uninstallation {
    steps: Vec<Step>,
    /// The objects that stay, because something else uses them.
    pub kept: Vec<Finding>,
}

impl Uninstallation {
    /// Plans the steps, without any I/O. `roles` are the quoted names of the roles that have no other use.
    #[must_use]
    pub fn plan(installed: &Installed, publications: &[String], roles: &[String]) -> Self {
        let mut plan = Self::default();
        for name in publications {
            let sql = format!("DROP PUBLICATION IF EXISTS {}", quote_identifier(name));
            plan.add(Object::Publication(name.clone()), &sql);
        }
        for (object, names) in installed.objects() {
            let parts: Vec<&Part> = names.iter().filter_map(|name| installed.parts.get(*name)).collect();
            let mut users: Vec<&str> = parts.iter().flat_map(|part| &part.users).map(String::as_str).collect();
            if matches!(object, Object::Enqueue(_)) && installed.has_event_numbers {
                users.push("the application, which numbers its events");
            }
            if users.is_empty() {
                plan.add(object, &drop_sql(&parts));
            } else {
                let names: Vec<String> = names.iter().map(|name| format!("walpost.{name}")).collect();
                plan.keep(&names.join(", "), &format!("this needs it: {}", users.join(", ")));
            }
        }
        if !installed.others.is_empty() {
            plan.keep("schema walpost", &format!("it contains: {}", installed.others.join(", ")));
        }
        if plan.kept.is_empty() {
            plan.add(Object::Schema, "DROP SCHEMA IF EXISTS walpost");
        }
        for role in roles {
            // An administrator who is no superuser may drop only the privileges of its own roles.
            let sql = format!("GRANT {role} TO CURRENT_USER; DROP OWNED BY {role}; DROP ROLE {role}");
            plan.add(Object::Role(role.clone()), &sql);
        }
        plan
    }

    fn add(&mut self, object: Object, sql: &str) {
        let description = match object {
            Object::Enqueue(_) => "First make sure that no application calls these functions.",
            Object::Table(RelayTable::History) => "This table has the audit trail.",
            Object::Table(RelayTable::Erased | RelayTable::Dropped) => {
                "Without this table, a new relay could publish the events that it lists."
            }
            _ => "",
        };
        self.steps.push(Step::new(Action::Drop, object, description, sql));
    }

    fn keep(&mut self, name: &str, cause: &str) {
        let message = format!("the SQL keeps it, because {cause}");
        self.kept.push(Finding::note(
            codes::REMOVE_KEEPS_OBJECT,
            Subject::other(name),
            message,
            "once that is gone, run this command again for the rest",
        ));
    }

    /// Returns the steps as a script. One transaction drops the objects. Dropping a trigger or an index locks its
    /// outbox, so the wait is short. The roles follow, because dropping them needs other privileges.
    #[must_use]
    pub fn script(&self) -> String {
        let (roles, objects): (Vec<&Step>, Vec<&Step>) =
            self.steps.iter().partition(|step| matches!(step.object, Object::Role(_)));
        let mut script = "BEGIN;\nSET LOCAL lock_timeout = '500ms';\n".to_owned();
        for step in objects {
            if !step.description.is_empty() {
                script += &comment(&step.description);
            }
            script += &format!("{};\n", step.sql);
        }
        script += "COMMIT;";
        for step in roles {
            script += &format!("\n{};", step.sql);
        }
        script
    }
}

/// Drops the parts of one kind in one statement, because they may depend on each other.
fn drop_sql(parts: &[&Part]) -> String {
    let attachments: BTreeSet<&String> = parts.iter().flat_map(|part| &part.attachments).collect();
    let mut statements: Vec<String> = attachments.iter().map(|attachment| format!("DROP {attachment}")).collect();
    let mut by_kind: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for part in parts {
        by_kind.entry(&part.kind).or_default().extend(part.targets.iter().map(String::as_str));
    }
    for (kind, targets) in by_kind {
        statements.push(format!("DROP {kind} {}", targets.join(",\n    ")));
    }
    statements.join(";\n")
}
