//! The state of a relay for people. `walpost status`, `status --watch` and the status page all show these lines.
//!
//! `status` fills a [`Report`] from the database and the relay's answer, and the relay fills one from its own state.
//! Only this module chooses the words.

mod events;
pub(crate) mod pauses;
pub(crate) mod problems;
pub(crate) mod repeats;

pub(crate) use events::{Events, Movement, Precision};
use indicatif::HumanBytes;
use problems::Detail;
use walpost_core::codes;
use walpost_core::delivery::throttle::RateLimit;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::severity::Severity;
use walpost_postgres::admin::usage::Usage;
use walpost_postgres::own_records::pause::Pauses;

use crate::config::Settings;
use crate::output::{Line, counted};

/// The column in which a terminal starts the text of each line.
pub(crate) const COLUMN: usize = 12;

#[derive(Debug, Clone)]
pub(crate) struct Report {
    pub(crate) findings: Vec<Finding>,
    /// What replaces "healthy" if there is no error, such as "standing by".
    pub(crate) state: Option<String>,
    pub(crate) relay: Relay,
    /// `None` if the reader may not see names.
    pub(crate) route: Option<Route>,
    /// What is known about delivery apart from the counts, such as the state that the database shows.
    pub(crate) flow: Option<Hint>,
    /// Whether the database shows a backlog whose size is unknown.
    pub(crate) has_backlog: bool,
    pub(crate) events: Events,
    pub(crate) wal: Option<Wal>,
    pub(crate) pauses: Pauses,
    /// Whether the reader may not see who has paused what.
    pub(crate) hides_names: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Relay {
    /// `None` if the reader may not see names.
    pub(crate) name: Option<String>,
    pub(crate) is_polling: bool,
    /// The number of running pollers, if that is known.
    pub(crate) instances: u64,
    /// Whether the instance that answers is a standby.
    pub(crate) is_standby: bool,
}

/// Where the events come from and go to.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub(crate) outboxes: Vec<String>,
    pub(crate) destination: String,
    pub(crate) limit: RateLimit,
    /// Whether an event that waits for its topic holds the later ones of its key in other topics too.
    pub(crate) holds_keys_in_all_topics: bool,
    /// The topics in which events wait for that reason now.
    pub(crate) delayed_topics: Vec<String>,
}

/// The WAL that the slot retains.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wal {
    retained: u64,
    /// How much more the server allows. `None` without a limit.
    left: Option<u64>,
}

/// Returns the label of a finding in a report.
pub(crate) fn label(severity: Severity) -> &'static str {
    match severity {
        Severity::Error => "problem",
        Severity::Warning => "warning",
        Severity::Note => "note",
    }
}

impl Report {
    /// Returns the whole report, the most urgent lines first.
    pub(crate) fn lines(&self, detail: Detail) -> Vec<Line> {
        let mut lines = vec![Line::new("status", self.headline())];
        lines.extend(self.lines_of(Severity::Error, detail));
        lines.extend(self.events.failure_lines());
        lines.extend(self.lines_of(Severity::Warning, detail));
        lines.extend(self.overview());
        match detail {
            Detail::Full => lines.extend(self.lines_of(Severity::Note, detail)),
            Detail::Short => lines.extend(self.note_summary()),
        }
        lines
    }

    fn lines_of(&self, severity: Severity, detail: Detail) -> Vec<Line> {
        let problems = problems::arrange(&self.findings, severity, detail);
        problems.iter().flat_map(|problem| problem.lines(label(severity), "status")).collect()
    }

    /// Names the notes, which are about settings that the operator may have chosen.
    pub(crate) fn note_summary(&self) -> Option<Line> {
        let mut codes: Vec<String> = Vec::new();
        for note in self.findings.iter().filter(|finding| finding.severity() == Severity::Note) {
            if !codes.contains(&note.code.to_string()) {
                codes.push(note.code.to_string());
            }
        }
        if codes.is_empty() {
            return None;
        }
        let text = Hint::new(codes.join(" ")).also("for details, run: ").walpost("status --verbose");
        Some(Line::new("note", text))
    }

    /// Returns the state in a few words.
    pub(crate) fn headline(&self) -> String {
        let verdict = self.verdict();
        let remarks = self.remarks();
        let conjunction = if self.is_healthy() { "but" } else { "and" };
        if remarks.is_empty() {
            return verdict.to_owned();
        }
        format!("{verdict}, {conjunction} {}", remarks.join(", and "))
    }

    /// Returns the start of the headline.
    pub(crate) fn verdict(&self) -> &str {
        let errors = problems::count(&self.findings, Severity::Error);
        let is_blind = self.errors().any(|error| error.code == codes::STATUS_LIMITED);
        match &self.state {
            _ if errors == 1 && is_blind => "unknown",
            _ if errors > 0 => "unhealthy",
            Some(state) => state,
            None if self.pauses.relay.is_some() => "paused",
            None => "healthy",
        }
    }

    /// Returns what the headline adds to the verdict.
    pub(crate) fn remarks(&self) -> Vec<String> {
        let errors = problems::count(&self.findings, Severity::Error);
        let mut remarks = Vec::from_iter(self.events.failure_remark());
        if self.pauses.relay.is_none() && !self.pauses.topics.is_empty() {
            let count = self.pauses.topics.len() as u64;
            remarks.push(format!("{} {} paused", counted(count, "topic"), if count == 1 { "is" } else { "are" }));
        }
        if errors > 0 && self.pauses.relay.is_some() {
            remarks.push("it is paused".to_owned());
        }
        if errors == 0 {
            remarks.extend(self.delay_remark().map(str::to_owned));
            match problems::count(&self.findings, Severity::Warning) {
                0 => {}
                warnings => remarks.push(format!("it has {}", counted(warnings, "warning"))),
            }
        }
        remarks
    }

    /// Returns whether the relay publishes, and has no error.
    pub(crate) fn is_healthy(&self) -> bool {
        self.errors().next().is_none() && self.state.is_none() && self.pauses.relay.is_none()
    }

    /// Says that events are late, unless an operator wants that.
    pub(crate) fn delay_remark(&self) -> Option<&'static str> {
        self.events.delay_remark().filter(|_| self.pauses.relay.is_none())
    }

    /// Returns the lines that every report has, as far as they are known.
    pub(crate) fn overview(&self) -> Vec<Line> {
        let mut lines = pauses::lines(&self.pauses, self.hides_names);
        lines.push(Line::new("relay", self.relay.text()));
        if let Some(route) = &self.route {
            lines.push(Line::new("outbox", format!("{} -> {}", route.source(), route.destination)));
        }
        let delivery = self.delivery();
        if !delivery.is_empty() {
            lines.push(Line::new("delivery", delivery));
        }
        if let Some(wal) = self.wal {
            lines.push(Line::new("WAL", wal.text()));
        }
        lines
    }

    fn delivery(&self) -> Hint {
        let mut text = self.flow.clone().unwrap_or_default();
        let counts = self.events.text();
        if !text.is_empty() && !counts.is_empty() {
            text = text.text(", ");
        }
        text = text.text(counts);
        let has_only_closed_routes = self.errors().all(|error| error.code == codes::ROWS_DEFERRED);
        if let Some(route) = self.route.as_ref().filter(|_| self.has_backlog || self.events.have_backlog()) {
            text = text.also(route.limit_text());
        }
        if let Some(route) = self.route.as_ref().filter(|route| !route.delayed_topics.is_empty()) {
            let topics = repeats::first_few(&route.delayed_topics);
            text = text.also(format!("their keys wait in all topics, which delays {topics}"));
        } else if self.events.dlq.deferred > 0
            && self.events.dlq.parked == 0
            && self.events.keeps_up()
            && has_only_closed_routes
        {
            let is_isolated = self.route.as_ref().is_none_or(|route| !route.holds_keys_in_all_topics);
            text = text.also(if is_isolated { "all other events flow" } else { "their keys wait in all topics" });
        }
        text
    }

    fn errors(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.is_error())
    }
}

impl Relay {
    fn text(&self) -> String {
        let mode = if self.is_polling { "poll mode" } else { "WAL mode" };
        let mut text = match &self.name {
            Some(name) => format!("{name}, {mode}"),
            None => mode.to_owned(),
        };
        if self.instances > 1 {
            text += &format!("; {} instances share the events, and the rate is that of one", self.instances);
        }
        if self.is_standby {
            text += "; this instance is a standby";
        }
        text
    }
}

impl Route {
    pub(crate) fn of(settings: &Settings) -> Self {
        Self {
            outboxes: settings.outbox_list(),
            destination: settings.sink_in_words(),
            limit: settings.limits().rate(),
            holds_keys_in_all_topics: settings.orders_several_topics() && !settings.has_topic_queues(),
            delayed_topics: Vec::new(),
        }
    }

    pub(crate) fn source(&self) -> String {
        repeats::first_few(&self.outboxes)
    }

    /// Names the setting that slows a backlog. It is empty without one.
    fn limit_text(&self) -> String {
        match (self.limit.events, self.limit.bytes) {
            (Some(events), None) => format!("limits.events_per_second limits the rate to {events}"),
            (None, Some(bytes)) => format!("limits.bytes_per_second limits the rate to {}/s", HumanBytes(bytes.get())),
            (Some(events), Some(bytes)) => {
                format!("the section [limits] limits the rate to {events} events/s and {}/s", HumanBytes(bytes.get()))
            }
            (None, None) => String::new(),
        }
    }
}

impl Wal {
    /// Returns `None` if there is no slot, or it has lost its WAL.
    pub(crate) fn of(usage: &Usage) -> Option<Self> {
        let left = usage.slot.as_ref()?.safe_bytes.map(|left| u64::try_from(left).unwrap_or(0));
        Some(Self { retained: usage.retained()?, left })
    }

    fn text(self) -> String {
        match self.left {
            Some(left) => format!("{} retained, {} left before the limit", HumanBytes(self.retained), HumanBytes(left)),
            None => format!("{} retained, no limit", HumanBytes(self.retained)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use walpost_core::dlq::counts::DlqCounts;

    use super::*;
    use crate::output::ProblemLines;

    fn healthy() -> Report {
        Report {
            pauses: Pauses::default(),
            hides_names: false,
            findings: Vec::new(),
            state: None,
            relay: Relay { name: Some("orders".to_owned()), is_polling: false, instances: 0, is_standby: false },
            route: Some(Route {
                holds_keys_in_all_topics: false,
                delayed_topics: Vec::new(),
                outboxes: vec!["public.outbox".to_owned()],
                destination: "Kafka at k:9092".to_owned(),
                limit: RateLimit::default(),
            }),
            flow: None,
            has_backlog: false,
            events: Events { per_second: Some(120.2), pending: Some(0), ..Events::default() },
            wal: Some(Wal { retained: 33 << 10, left: Some(50 << 30) }),
        }
    }

    fn text(report: &Report, detail: Detail) -> String {
        ProblemLines::of_lines(COLUMN, &report.lines(detail)).into_text().to_string()
    }

    #[test]
    fn healthy_relay_has_five_lines() {
        let expected = [
            "status:     healthy",
            "relay:      orders, WAL mode",
            "outbox:     public.outbox -> Kafka at k:9092",
            "delivery:   120 events/s, none waiting",
            "WAL:        33.00 KiB retained, 50.00 GiB left before the limit",
        ];
        assert_eq!(text(&healthy(), Detail::Short), expected.join("\n"));
    }

    #[test]
    fn notes_take_one_line_unless_the_report_is_full() {
        let note = |subject| Finding::note(codes::TOPIC_SINGLE_REPLICA, subject, "it has one replica", "add one");
        let report = Report { findings: vec![note("a"), note("b")], ..healthy() };
        let last = "note:       [topic_single_replica]; for details, run: walpost status --verbose";
        assert_eq!(text(&report, Detail::Short).lines().skip(5).collect::<Vec<_>>(), [last]);
        assert_eq!(text(&report, Detail::Full).matches("it has one replica").count(), 2);
    }

    #[test]
    fn deferred_events_ask_for_no_decision() {
        let mut report = healthy();
        report.events.dlq.deferred = 3;
        report.findings.push(Finding::error(codes::ROWS_DEFERRED, "", "they wait", ""));
        let shown = text(&report, Detail::Short);
        assert!(shown.contains("120 events/s, 3 events waiting (deferred); all other events flow"), "{shown}");
        assert!(!shown.contains("failed") && !shown.contains("replay"), "{shown}");
        report.findings.push(Finding::error(codes::SINK_UNREACHABLE, "", "it is down", ""));
        assert!(!text(&report, Detail::Short).contains("flow"));
    }

    #[test]
    fn headline_never_says_only_healthy_while_something_is_amiss() {
        let headline = |events: Events| Report { events, ..healthy() }.headline();
        let with =
            |failed, parked| Events { dlq: DlqCounts { failed, parked, ..DlqCounts::default() }, ..Events::default() };
        assert_eq!(headline(with(1, 0)), "healthy, but 1 event has failed");
        assert_eq!(headline(with(0, 2)), "healthy, but 2 events are parked");
        assert_eq!(
            headline(Events { movement: Movement::Retrying, ..Events::default() }),
            "healthy, but the relay is retrying"
        );
        let late = Events { pending: Some(5), oldest: Some(Duration::from_secs(61)), ..Events::default() };
        assert_eq!(headline(late), "healthy, but events are late");
    }
}
