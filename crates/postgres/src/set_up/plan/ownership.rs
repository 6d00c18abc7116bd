//! Decides which role gets the objects that an administrator creates.
//!
//! A new outbox, its publication and its functions go to the application's owner, which could otherwise neither write
//! events nor migrate them. The relay's own tables stay with their creator: their owner can read the dead letters of
//! every service, and can make the relay and later administrators run its triggers.
//!
//! If the database has only one application, its owner gets privileges on those tables instead. It needs them for
//! `pg_dump`, and for a later `init`.

use std::collections::BTreeSet;

use walpost_core::table::TableName;

use super::Planner;
use crate::client::identifier::quote_identifier;
use crate::objects::{Object, Owner};
use crate::set_up::facts::owners::{Owners, OwningRole};
use crate::set_up::{Action, Facts, Step, Wanted};

pub(super) struct Ownership<'a> {
    wanted: &'a Wanted,
    facts: &'a Facts,
}

impl<'a> Ownership<'a> {
    pub(super) fn new(wanted: &'a Wanted, facts: &'a Facts) -> Self {
        Self { wanted, facts }
    }

    /// Returns the role to which all outboxes belong, or will belong. With several services, there is none.
    pub(super) fn application(&self) -> Option<&'a str> {
        let outboxes = self.wanted.outboxes();
        if outboxes.is_empty() {
            return Some(&self.owners()?.database);
        }
        only(outboxes.iter().map(|table| self.service_of(table)))?
    }

    /// Returns the owner of an outbox. A new one belongs to the service of its schema, or else to that of the other
    /// outboxes, or else to the database's owner.
    pub(super) fn service_of(&self, table: &TableName) -> Option<&'a str> {
        let owners = self.owners()?;
        if let Some(owner) = owners.outboxes.get(table) {
            return Some(owner);
        }
        let neighbours = owners.outboxes.iter().filter(|(other, _)| other.schema == table.schema);
        let neighbours: Vec<&str> = neighbours.map(|(_, owner)| owner.as_str()).collect();
        if !neighbours.is_empty() {
            return only(neighbours);
        }
        if let Some(owner) = owners.schemas.get(&table.schema) {
            return Some(owner);
        }
        if owners.outboxes.is_empty() {
            return Some(&owners.database);
        }
        only(owners.outboxes.values().map(String::as_str))
    }

    /// Returns the role that gets a new outbox, or `None` if its creator keeps it.
    pub(super) fn recipient_of_outbox(&self, table: &TableName) -> Option<&'a str> {
        let name = self.service_of(table)?;
        let may_create = self.recipient(name)?.creates_in.contains(&table.schema);
        (may_create || self.facts.role.is_superuser).then_some(name)
    }

    /// Returns the role that gets a new publication. Its owner could remove another service's outbox from it.
    pub(super) fn recipient_of_publication(&self) -> Option<&'a str> {
        let name = self.application()?;
        (self.recipient(name)?.may_create || self.facts.role.is_superuser).then_some(name)
    }

    /// Returns the role that calls the new functions of an outbox, unless it can already use the creator's objects.
    pub(super) fn caller_of_functions(&self, table: &TableName) -> Option<&'a str> {
        if self.facts.table(table).is_none() {
            return self.recipient_of_outbox(table);
        }
        self.service_of(table).filter(|name| self.recipient(name).is_some())
    }

    /// Returns the role that gets the new functions of an outbox.
    pub(super) fn recipient_of_functions(&self, table: &TableName) -> Option<&'a str> {
        let name = self.caller_of_functions(table)?;
        let may_create = self.creates_in_own_schema(name) || self.sharer() == Some(name);
        (may_create || self.facts.role.is_superuser).then_some(name)
    }

    /// Returns the role that gets privileges on the relay's new tables. It can already read each event in them.
    pub(super) fn sharer(&self) -> Option<&'a str> {
        let name = self.application()?;
        let role = self.recipient(name)?;
        let mut new_outboxes = self.wanted.outboxes().iter().filter(|table| self.facts.table(table).is_none());
        let reads_events = role.reads_outboxes && new_outboxes.all(|table| self.recipient_of_outbox(table).is_some());
        // An existing schema that excludes the role stays that way.
        let is_admitted = !self.facts.schema.exists || self.creates_in_own_schema(name);
        (reads_events && role.is_only_application && is_admitted).then_some(name)
    }

    /// Returns the application's owner if it is the only one, but the session's role cannot give it anything.
    pub(super) fn excluded(&self) -> Option<&'a str> {
        let name = self.application()?;
        let role = self.owners()?.roles.get(name)?;
        let is_excluded = !role.has_access && self.sharer().is_none();
        (is_excluded && role.reads_outboxes && role.is_only_application).then_some(name)
    }

    pub(super) fn creates_in_own_schema(&self, name: &str) -> bool {
        self.recipient(name).is_some_and(|role| role.creates_in.iter().any(|schema| schema == "walpost"))
    }

    /// Returns a role if it needs to be given objects, and may be given them.
    fn recipient(&self, name: &str) -> Option<&'a OwningRole> {
        self.owners()?.roles.get(name).filter(|role| !role.has_access && role.may_receive)
    }

    fn owners(&self) -> Option<&'a Owners> {
        self.facts.owners.as_ref()
    }
}

/// Returns the one value that all items have.
fn only<T: Ord>(items: impl IntoIterator<Item = T>) -> Option<T> {
    let mut distinct = BTreeSet::from_iter(items);
    distinct.pop_first().filter(|_| distinct.is_empty())
}

impl Planner<'_> {
    /// Adds a step that creates an object, and one that hands it over if the object's declaration allows that.
    /// `targets` name its parts for `ALTER`.
    pub(super) fn add_with_owner(&mut self, mut step: Step, recipient: Option<&str>, targets: &[String]) {
        let Some(recipient) = recipient.filter(|_| step.object.owner() == Owner::Application) else {
            return self.add(step);
        };
        let handover = hand_over(step.object.clone(), recipient, targets);
        step.description += &format!(", owned by {recipient}");
        self.add(step);
        self.add(handover);
    }
}

fn hand_over(object: Object, recipient: &str, targets: &[String]) -> Step {
    let role = quote_identifier(recipient);
    let statements: Vec<String> = targets.iter().map(|target| format!("ALTER {target} OWNER TO {role}")).collect();
    let description = format!("hands it over to the application's owner \"{recipient}\"");
    Step::new(Action::HandOver, object, description, &statements.join(";\n")).optional()
}
