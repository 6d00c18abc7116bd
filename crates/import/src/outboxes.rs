//! Decides which captured tables each router receives, and which choices only the user can make.

use super::option_map::OptionMap;
use super::tables::{self, TableList};
use super::text::translate;

/// The tables that a router's predicate lets through.
#[derive(Debug)]
pub(crate) enum Predicate {
    /// There is no predicate, or one that does not depend on the table.
    All,
    /// The pattern matches only the topic of this table.
    Table(String),
    /// The pattern is matched against each table's topic, which is `prefix` followed by `schema.table`.
    Topics { pattern: Box<fancy_regex::Regex>, prefix: String, is_negated: bool },
    /// The importer cannot evaluate the predicate.
    Unknown,
}

impl Predicate {
    pub(crate) fn new(class: &str, pattern: &str, is_negated: bool, prefix: &str, delimiter: &str) -> Self {
        if class.ends_with("RecordIsTombstone") && is_negated {
            return Self::All;
        }
        if !class.ends_with("TopicNameMatches") || delimiter != "." {
            return Self::Unknown;
        }
        if let Some(table) = tables::of_topic(pattern, prefix).filter(|_| !is_negated) {
            return Self::Table(table);
        }
        // The same variable in the prefix and in the pattern has the same value.
        let resolved = |text: &str| translate(text, |reference| format!("{reference:?}").replace(['(', ')', '"'], ""));
        match fancy_regex::Regex::new(&format!("^(?:{})$", resolved(pattern))) {
            Ok(pattern) => Self::Topics { pattern: Box::new(pattern), prefix: resolved(prefix) + ".", is_negated },
            Err(_) => Self::Unknown,
        }
    }

    /// Returns whether logical messages may pass. Their topic is the prefix followed by `message`.
    pub(crate) fn may_pass_messages(&self) -> bool {
        !matches!(self, Self::Table(_)) && !self.select(&["message".to_owned()]).is_empty()
    }

    pub(crate) fn may_pass_any(&self, tables: &[String]) -> bool {
        self.select(tables).iter().any(|selected| tables.iter().any(|table| table.eq_ignore_ascii_case(selected)))
    }

    fn select(&self, captured: &[String]) -> Vec<String> {
        match self {
            Self::All | Self::Unknown => captured.to_vec(),
            Self::Table(table) => vec![table.clone()],
            Self::Topics { pattern, prefix, is_negated } => {
                let passes =
                    |table: &&String| pattern.is_match(&format!("{prefix}{table}")).is_ok_and(|is| is != *is_negated);
                captured.iter().filter(passes).cloned().collect()
            }
        }
    }
}

/// The outbox tables of a connector.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The tables of each router, in the order of the chain.
    pub(crate) tables: Vec<Vec<String>>,
    /// Heartbeat and signal tables, which walpost does not need.
    pub(crate) auxiliary: Vec<String>,
    /// Captured tables that reach no router.
    pub(crate) unrouted: Vec<String>,
    /// Ways in which the result may differ from the connector's behavior. The user must decide on each.
    pub(crate) questions: Vec<String>,
}

impl Plan {
    pub(crate) fn new(listed: &TableList, predicates: &[&Predicate], options: &OptionMap) -> Self {
        let mut plan = Self::default();
        let signals = options.get("signal.data.collection").unwrap_or_default();
        let is_auxiliary = |table: &String| {
            let name = bare_name(table);
            (table.eq_ignore_ascii_case(signals) || name.contains("heartbeat")) && !name.contains("outbox")
        };
        let (auxiliary, captured): (Vec<_>, Vec<_>) = listed.names.iter().cloned().partition(is_auxiliary);
        for predicate in predicates {
            let mut tables = predicate.select(&captured);
            tables.retain(|table| !plan.is_routed(table));
            plan.tables.push(tables);
        }
        let query = options.get("heartbeat.action.query").unwrap_or_default().to_lowercase();
        let is_in_query = |table: &String| {
            let name = bare_name(table);
            query.split(|ch: char| !ch.is_alphanumeric() && ch != '_').any(|word| word == name)
        };
        let unrouted = captured.iter().filter(|table| !plan.is_routed(table)).cloned();
        let (heartbeats, unrouted): (Vec<_>, Vec<_>) = unrouted.partition(is_in_query);
        plan.auxiliary = [auxiliary, heartbeats].concat();
        plan.auxiliary = plan.auxiliary.iter().filter(|table| !plan.is_routed(table)).cloned().collect();
        plan.unrouted = unrouted;
        let routed = plan.tables.concat();
        for table in routed.iter().filter(|table| routed.len() > 1 && is_in_query(table)) {
            if !bare_name(table).contains("outbox") {
                plan.questions.push(format!(
                    "heartbeat.action.query names {table}; delete its [[outbox]] unless it is an outbox."
                ));
            }
        }
        plan.add_questions(listed, predicates);
        plan
    }

    /// Adds a placeholder if no router receives a table.
    pub(crate) fn require_table(&mut self) {
        if self.tables.iter().all(Vec::is_empty)
            && let Some(first) = self.tables.first_mut()
        {
            first.push("public.outbox".to_owned());
            self.questions.push("No outbox table is named; public.outbox is a placeholder for yours.".to_owned());
        }
    }

    fn is_routed(&self, table: &str) -> bool {
        self.tables.iter().flatten().any(|routed| routed.eq_ignore_ascii_case(table))
    }

    fn add_questions(&mut self, listed: &TableList, predicates: &[&Predicate]) {
        if predicates.iter().any(|predicate| matches!(predicate, Predicate::Unknown)) {
            self.questions
                .push("The router's predicate cannot be evaluated; keep only the tables that it selects.".to_owned());
        }
        if !listed.patterns.is_empty() {
            let patterns = listed.patterns.join(", ");
            self.questions.push(format!("Add an [[outbox]] for each outbox table that matches {patterns}."));
        }
        if !self.unrouted.is_empty() {
            let tables = self.unrouted.join(", ");
            self.questions.push(format!("The connector also publishes the changes of {tables}, and walpost does not."));
        }
    }
}

/// Returns a table's name without its schema, in lower case.
fn bare_name(table: &str) -> String {
    table.rsplit('.').next().unwrap_or(table).to_lowercase()
}
