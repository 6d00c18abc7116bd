//! The status page: a static document, and the [`Report`] that it and `walpost status --watch` display.
//!
//! The relay puts its state into the [words of `walpost status`](crate::report), so both displays only format those.

mod advice;
pub(crate) mod dead_letters;
pub(super) mod history;
mod problems;
pub(crate) mod report;

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::header::HeaderValue;
use indicatif::HumanDuration;
use sha2::{Digest as _, Sha256};
use walpost_core::codes;
use walpost_core::dlq::deferral::Deferred;
use walpost_core::problem::hint::Hint;
use walpost_core::time::Moment;
use walpost_postgres::admin::usage::Usage;

use self::dead_letters::ListingCache;
use self::history::History;
use self::report::Topic;
use self::report::{DeadLetters, Details, Gauges, Level, Report};
use super::metrics::{About, Facts};
use super::status::Snapshot;
use crate::output::counted;
use crate::report::{self as words, Events, Movement, Relay, Route, Wal};

/// The route that serves the [`Report`].
pub(crate) const DATA_PATH: &str = "/status.json";

const STYLE: &str = include_str!("page/style.css");
const SCRIPT: &str = include_str!("page/script.js");

/// Returns the document, with its style and script inline. It contains no data.
pub(super) fn html() -> String {
    include_str!("page/index.html").replace("/* style.css */", STYLE).replace("/* script.js */", SCRIPT)
}

/// Returns a policy that allows only the inline style and script, and requests to the relay. Trusted Types make the
/// browser reject any attempt to parse a string as HTML.
pub(super) fn content_security_policy() -> HeaderValue {
    let [style, script] = [STYLE, SCRIPT].map(|source| STANDARD.encode(Sha256::digest(source)));
    let policy = format!(
        "default-src 'none'; style-src 'sha256-{style}'; script-src 'sha256-{script}'; connect-src 'self'; img-src \
         data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
    );
    HeaderValue::try_from(policy).expect("the policy is ASCII")
}

/// Rows choose the topics, so any number can be waiting.
const MAX_WAITING_TOPICS: usize = 20;

/// The inputs of one report.
pub(super) struct Inputs<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) facts: &'a Facts<'a>,
    pub(super) about: &'a About,
    pub(super) now: Moment,
    pub(super) is_polling: bool,
    pub(super) retrying_rows: Option<u64>,
    pub(super) route: Option<&'a Route>,
    pub(super) history: &'a History,
    pub(super) dead_letters: Option<&'a ListingCache>,
    /// Whether the caller may see names and messages.
    pub(super) has_details: bool,
}

pub(super) fn gauges(facts: &Facts<'_>) -> Gauges {
    Gauges {
        lag_seconds: facts.oldest_pending_seconds().or(facts.behind_seconds()),
        retained_wal_bytes: facts.usage().and_then(Usage::retained),
        pending_events: facts.pending_events(),
    }
}

pub(super) fn report(inputs: &Inputs<'_>) -> Report {
    let Inputs { snapshot, facts, now, .. } = *inputs;
    let words = in_words(inputs);
    let problems = problems::describe(&words.findings, inputs.has_details);
    let dead_letters = DeadLetters {
        open: snapshot.dlq.as_ref().map(|dlq| dlq.open),
        parked_keys: snapshot.dlq.as_ref().map(|dlq| dlq.parked_keys),
        retrying: inputs.retrying_rows,
    };
    let mut level = problems.first().map_or(Level::Ok, |worst| worst.level);
    // Notes about settings leave a relay fine.
    if level == Level::Info && words.state.is_none() {
        level = Level::Ok;
    }
    if !words.pauses.is_empty() {
        level = level.max(Level::Info);
    }
    if words.events.need_decision() || words.events.retrying > 0 || words.delay_remark().is_some() {
        level = level.max(Level::Warning);
    }
    Report {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        mode: if inputs.is_polling { "poll" } else { "wal" }.to_owned(),
        uptime_seconds: now.elapsed().as_secs(),
        state: facts.health().state.to_owned(),
        level,
        summary: words.headline(),
        problems,
        failed: words.events.failure_lines(),
        overview: words.overview(),
        note: words.note_summary().filter(|_| words.state.is_none()),
        waiting_events: words.events.waiting(),
        circuit_breaker: facts.circuit_breaker().to_owned(),
        delivered_events: snapshot.totals.delivered,
        oldest_pending_seconds: facts.oldest_pending_seconds(),
        gauges: gauges(facts),
        history: inputs.history.points(now),
        details: inputs.has_details.then(|| details(inputs, dead_letters.exist())),
        dead_letters,
    }
}

fn in_words(inputs: &Inputs<'_>) -> words::Report {
    let (list, state) = problems::collect(inputs.facts);
    let events = events(inputs);
    let mut findings = list.to_vec();
    if !inputs.has_details {
        findings = findings.iter().map(problems::without_details).collect();
    }
    let relay = Relay {
        name: inputs.has_details.then(|| inputs.about.relay.to_string()),
        is_polling: inputs.is_polling,
        instances: 0,
        is_standby: findings.iter().any(|finding| finding.code == codes::STANDING_BY),
    };
    let elsewhere = Hint::new("only the active instance knows; run: ").walpost("status");
    words::Report {
        flow: relay.is_standby.then_some(elsewhere),
        has_backlog: false,
        pauses: inputs.snapshot.pauses.clone(),
        hides_names: !inputs.has_details,
        findings,
        state,
        relay,
        route: inputs.route.filter(|_| inputs.has_details).cloned(),
        events,
        wal: inputs.facts.usage().and_then(Wal::of),
    }
}

fn events(inputs: &Inputs<'_>) -> Events {
    let Inputs { snapshot, facts, .. } = *inputs;
    let mut events = facts.events();
    // A relay without a connection does not know what is waiting.
    if snapshot.link.is_some() {
        events.per_second = Some(inputs.history.recent_rate());
        // A paused relay does not read the WAL, so it cannot count what waits there.
        if snapshot.pauses.relay.is_some() && !inputs.is_polling {
            events.pending = None;
        }
        events.oldest = facts.oldest_pending_seconds().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        let is_paused = snapshot.pauses.relay.is_some();
        events.movement = if is_paused { Movement::Stopped } else { Movement::of_breaker(facts.circuit_breaker()) };
    }
    events
}

/// Returns the first topics that are waiting or paused, each with its state in words.
fn waiting_topics(facts: &Facts<'_>) -> Vec<(String, String)> {
    let paused = &facts.pauses().topics;
    let mut states = Vec::new();
    for waiting in facts.waiting_topics().iter().take(MAX_WAITING_TOPICS) {
        let Some(name) = waiting.name() else { continue };
        let state = match &waiting.reason {
            _ if paused.contains_key(&*name) => "paused",
            Deferred::Behind { is_limited: true, .. } => "at its rate limit",
            reason if matches!(reason, Deferred::Behind { .. }) || reason.is_paused() => "catching up",
            _ => "closed",
        };
        let age = HumanDuration(facts.age_of(waiting.since));
        states.push((
            name.to_string(),
            format!("{state}; {} waiting, the oldest for {age}", counted(waiting.events, "event")),
        ));
    }
    for name in paused.keys().take(MAX_WAITING_TOPICS) {
        if states.iter().all(|(other, _)| other != name) {
            states.push((name.clone(), "paused".to_owned()));
        }
    }
    states
}

fn details(inputs: &Inputs<'_>, has_dead_letters: bool) -> Details {
    let (mut topics, mut topic_count) = inputs.history.topics();
    // The waiting topics come first, also those that have had no event since the start.
    for (name, state) in waiting_topics(inputs.facts).into_iter().rev() {
        let name = report::shortened(&name);
        let known = topics.iter().position(|topic| topic.name == name).map(|index| topics.remove(index));
        let new = Topic { name, events: 0, events_per_second: 0.0, bytes_per_second: 0.0, waiting: None };
        topics.insert(0, Topic { waiting: Some(state), ..known.unwrap_or(new) });
    }
    topic_count = topic_count.max(topics.len());
    Details {
        relay: inputs.about.relay.to_string(),
        database: inputs.about.database.to_string(),
        slot: (!inputs.is_polling).then(|| inputs.about.slot.to_string()),
        topics,
        topic_count,
        failed_rows: inputs.dead_letters.filter(|_| has_dead_letters).and_then(|cache| cache.get(inputs.now)),
    }
}
