//! Chooses which log events a person reads, and in which words.
//!
//! One outage causes many events, in several parts of the relay and at each retry. The reader gets its cause once, a
//! reminder each minute, and a line when it has ended.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use tracing::Level;
use walpost_core::codes::{self, Code, Nature};
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::rows::Name;
use walpost_core::severity::Severity;

use super::event::Event;
use crate::output::ProblemLines;
use crate::report::repeats;
use crate::telemetry::closed_route;
use crate::telemetry::log::Notice;

/// How long a problem is not told again.
const SILENCE: Duration = Duration::from_mins(1);

/// How many events, tables or topics get an entry of their own for one cause within that time.
const MAX_SUBJECTS: usize = 3;

/// The events that a later one explains better, or that are about walpost's own workings.
const UNTOLD: [Code; 8] = [
    codes::KAFKA_REACHABLE,
    codes::STREAM_SUMMARY,
    codes::LEASES_CHANGED,
    codes::RECORD_REFUSED,
    codes::RECORDS_RETRIED,
    codes::KAFKA_CLIENT_ADDED,
    codes::KAFKA_CLIENTS_CLOSED,
    codes::CREATING,
];

/// The events that end an outage, after which its cause is news again.
const RECOVERIES: [Code; 4] =
    [codes::POLLING_RESUMED, codes::DELIVERY_RESUMED, codes::KAFKA_RECOVERED, codes::WAIT_ENDED];

const OUTAGES: [Code; 2] = [codes::KAFKA_UNREACHABLE, codes::DESTINATION_UNREACHABLE];

/// A restart of the database fails each of the relay's sessions, with any of these.
const DATABASE_OUTAGES: [Code; 6] = [
    codes::POSTGRES_UNREACHABLE,
    codes::POSTGRES_CONNECTION_FAILED,
    codes::POSTGRES_TIMEOUT,
    codes::POSTGRES_TERMINATED,
    codes::POSTGRES_SESSION_LOST,
    codes::POSTGRES_STREAM_ENDED,
];

/// The fields that say which of the user's things an event is about, or how many.
const SHOWN_FIELDS: [&str; 9] =
    ["table", "partition", "topic", "rows", "events", "sent", "dropped", "failed", "filter"];

#[derive(Debug, Default)]
pub(super) struct Story {
    page_address: Option<SocketAddr>,
    has_connected: bool,
    /// Whether the first login to the destination has worked, once it has been tried.
    is_destination_usable: Option<bool>,
    has_announced_start: bool,
    is_standing_by: bool,
    told: Vec<Told>,
}

#[derive(Debug)]
struct Told {
    /// The innermost cause.
    cause: Code,
    subject: String,
    at: Instant,
}

impl Story {
    /// Returns the lines for an event, unless the reader needs none.
    pub(super) fn tell(&mut self, event: &Event, now: Instant) -> Option<Hint> {
        if matches!(event.level, Level::DEBUG | Level::TRACE) {
            let is_shown = |name: &str| !["message", "code"].contains(&name);
            return Some(format!("debug: {}{}", event.text("message"), fields(event, is_shown)).into());
        }
        let Some(code) = event.code() else { return Some(plain(event).into()) };
        if UNTOLD.contains(&code) {
            return None;
        }
        self.told.retain(|told| now.duration_since(told.at) < SILENCE);
        if [codes::STREAMING, codes::POLLING].contains(&code) {
            // A connection to the database says nothing about the destination.
            self.told.retain(|told| OUTAGES.contains(&told.cause));
        } else if RECOVERIES.contains(&code) {
            self.told.clear();
        }
        match &event.notice {
            Some(Notice::Starting { outboxes, destination }) => return Some(starting(outboxes, destination).into()),
            Some(Notice::Listening(address)) => {
                self.page_address = Some(page_address(*address));
                return None;
            }
            Some(Notice::DestinationChecked { is_usable }) => {
                self.is_destination_usable = Some(*is_usable);
                return self.started().map(Into::into);
            }
            Some(Notice::EventFailed { .. }) | None => {}
        }
        match code {
            codes::STREAMING | codes::POLLING => self.connected().map(Into::into),
            codes::STANDING_BY if !event.is_problem() => {
                self.is_standing_by = true;
                Some("standing by, because another instance is publishing".into())
            }
            codes::LOG_LEVEL_CHANGED => Some(plain(event).into()),
            // The runbook tells the reader to search for these codes.
            codes::UNCLEAN_STOP | codes::STOP_UNRECORDED | codes::STOPPED_WITH_DEAD_LETTERS => {
                let line = event
                    .problem
                    .as_ref()
                    .map_or_else(|| format!("{code} {}", event.text("message")).into(), Problem::to_line);
                Some(Hint::new("note: ").append(line))
            }
            codes::DLQ_ENTRY_SENT | codes::DLQ_ENTRY_DROPPED => {
                // A replay of many events ends with a summary.
                let is_first = self.told.iter().all(|told| told.cause != code);
                if is_first {
                    self.told.push(Told { cause: code, subject: String::new(), at: now });
                }
                let verb = if code == codes::DLQ_ENTRY_SENT { "publishing" } else { "dropping" };
                is_first.then(|| format!("{verb} events from the DLQ").into())
            }
            _ if event.is_problem() => self.problem(event, code, now),
            _ if !event.text("remedy").is_empty() => Some(ProblemLines::new("note", finding(event, code)).into_text()),
            _ => Some(plain(event).into()),
        }
    }

    fn connected(&mut self) -> Option<String> {
        let has_connected = std::mem::replace(&mut self.has_connected, true);
        if std::mem::take(&mut self.is_standing_by) {
            return Some(self.announce("took over"));
        }
        if has_connected { Some("connected again".to_owned()) } else { self.started() }
    }

    /// A relay is ready only once both the database and the destination have let it in.
    fn started(&mut self) -> Option<String> {
        let is_usable = self.is_destination_usable.filter(|_| self.has_connected && !self.has_announced_start)?;
        Some(self.announce(if is_usable && !self.has_told_outage() { "ready" } else { "started" }))
    }

    fn announce(&mut self, state: &str) -> String {
        self.has_announced_start = true;
        match self.page_address.take() {
            Some(address) => format!("{state}; the status page is at http://{address}"),
            None => state.to_owned(),
        }
    }

    fn has_told_outage(&self) -> bool {
        self.told.iter().any(|told| OUTAGES.contains(&told.cause))
    }

    fn problem(&mut self, event: &Event, code: Code, now: Instant) -> Option<Hint> {
        let causes = Vec::from_iter(event.causes().iter().map(|cause| cause.code));
        let cause = causes.last().copied().unwrap_or(code);
        // The failed event before it has an entry, and `walpost status` counts the parked ones.
        if cause == codes::DLQ_PARKED || cause == codes::ROW_DEFERRED {
            return None;
        }
        let is_database_outage = DATABASE_OUTAGES.contains(&cause);
        if is_database_outage && self.told.iter().any(|told| DATABASE_OUTAGES.contains(&told.cause)) {
            return None;
        }
        let is_summary = [codes::DELIVERY_STALLED, codes::ROWS_DEFERRED, codes::POLL_ROWS_RETRYING].contains(&code);
        if is_summary && self.told.iter().any(|told| causes.contains(&told.cause)) {
            return None;
        }
        if causes == [codes::SINK_STALLED] && self.has_told_outage() {
            return None;
        }
        let mut finding = finding(event, code);
        if let Some(advice) = cause.entry().advice.filter(|_| finding.hint.is_empty()) {
            finding.hint = advice.next_step.into();
        }
        let subject = subject(event, &finding, cause);
        let mut earlier = self.told.iter().filter(|told| told.cause == cause);
        let count = earlier.clone().count();
        if count > MAX_SUBJECTS || earlier.any(|told| told.subject == subject) {
            return None;
        }
        self.told.push(Told { cause, subject, at: now });
        let label = if event.level == Level::ERROR { "error" } else { "warning" };
        if count == MAX_SUBJECTS {
            let more = Hint::new(format!("{label}: {cause} there are more like these"));
            return Some(more.also("to see them, run: ").walpost(if has_failed(event) {
                "dlq list"
            } else {
                "status"
            }));
        }
        Some(ProblemLines::new(label, finding).into_text())
    }
}

fn starting(outboxes: &[String], destination: &str) -> String {
    format!("walpost {} publishes {} to {destination}", env!("CARGO_PKG_VERSION"), repeats::first_few(outboxes))
}

/// Returns an address that a browser on this host can open.
fn page_address(listening: SocketAddr) -> SocketAddr {
    if listening.ip() == Ipv4Addr::UNSPECIFIED { (Ipv4Addr::LOCALHOST, listening.port()).into() } else { listening }
}

/// Returns the line for an event that needs no more than its message.
fn plain(event: &Event) -> String {
    let mut line = match event.level {
        Level::ERROR if event.code().is_none() => "error: ".to_owned(),
        Level::WARN if event.code().is_none() => "warning: ".to_owned(),
        _ => String::new(),
    };
    if !event.text("subject").is_empty() {
        line += &format!("{}: ", event.text("subject"));
    }
    line + event.text("message") + &fields(event, |name| SHOWN_FIELDS.contains(&name))
}

fn fields(event: &Event, is_shown: impl Fn(&str) -> bool) -> String {
    let shown = event.fields.iter().filter(|(name, _)| is_shown(name));
    let pairs = Vec::from_iter(shown.map(|(name, value)| format!("{name} {value}")));
    if pairs.is_empty() { String::new() } else { format!(" ({})", pairs.join(", ")) }
}

fn has_failed(event: &Event) -> bool {
    matches!(event.notice, Some(Notice::EventFailed { .. }))
}

/// Returns what tells two entries with the same cause apart.
fn subject(event: &Event, finding: &Finding, cause: Code) -> String {
    if let Some(Notice::EventFailed { event_id, number }) = &event.notice {
        return format!("{event_id:?} {number}");
    }
    if cause.entry().nature != Some(Nature::Passing) {
        return format!("{} {}", finding.subject, repeats::gist(finding));
    }
    // The messages of one outage differ, but those about different topics are different problems.
    let is_about_topic = [codes::TOPIC_MISSING, codes::TOPIC_NOT_AUTHORIZED].contains(&cause);
    if is_about_topic { finding.topic.as_deref().unwrap_or_default().to_owned() } else { String::new() }
}

/// Puts a warning or an error into the parts that commands print too.
fn finding(event: &Event, code: Code) -> Finding {
    if let Some(deferred) = event.reason.as_ref().filter(|reason| reason.code == codes::ROW_DEFERRED) {
        return closed_route::deferred(format!("its events are {}", Name::Deferred), deferred);
    }
    if let Some(Notice::EventFailed { event_id, .. }) = &event.notice {
        let subject = match event_id.as_deref() {
            None | Some("") => "an event".to_owned(),
            // A newline in the ID must not pass as the start of another entry.
            Some(id) => format!("the event {}", id.replace('\n', "\\n")),
        };
        let hint = Hint::new("to replay or drop it, start with: ").walpost("dlq list");
        return with_reason(Finding::warning(code, "", format!("{subject} has {}", Name::Failed), ""), event)
            .also(hint);
    }
    if let Some(reason) = &event.reason
        && [codes::RECORD_RETRIED, codes::ROW_RETRYING].contains(&code)
    {
        let retried = Finding::warning(code, "", format!("an event is not published yet; {}", Name::Retrying), "");
        return closed_route::explain(retried, reason, "");
    }
    let shown = fields(event, |name| SHOWN_FIELDS.contains(&name) && event.text("subject").is_empty());
    if let Some(problem) = &event.problem {
        return Finding::of(Severity::Warning, "", Problem { what: problem.what.clone() + &shown, ..problem.clone() });
    }
    let what = event.text("message").to_owned() + &shown;
    with_reason(Finding::warning(code, Subject::other(event.text("subject")), what, event.text("remedy")), event)
}

fn with_reason(finding: Finding, event: &Event) -> Finding {
    match (&event.reason, event.text("reason")) {
        (Some(problem), _) => finding.because(problem),
        (None, "") => finding,
        (None, text) => finding.cause(text),
    }
}

#[cfg(test)]
mod tests {
    use walpost_core::dlq::deferral::Deferred;

    use super::*;
    use crate::telemetry::closed_route::tests::missing_topic;

    fn event(level: Level, code: &str, fields: &[(&'static str, &str)]) -> Event {
        let mut fields = Vec::from_iter(fields.iter().map(|(name, value)| (*name, (*value).to_owned())));
        fields.push(("code", code.to_owned()));
        let reason = fields.iter().find(|(name, _)| *name == "reason");
        let reason = reason.map(|(_, text)| Problem::from_stored(codes::UNEXPECTED, text));
        Event { level, fields, problem: None, reason, notice: None }
    }

    fn noticed(code: &str, notice: Notice) -> Event {
        Event { notice: Some(notice), ..event(Level::INFO, code, &[]) }
    }

    fn told(story: &mut Story, events: &[Event], now: Instant) -> String {
        Vec::from_iter(events.iter().filter_map(|event| story.tell(event, now)).map(|text| text.to_string())).join("\n")
    }

    #[test]
    fn missing_topic_is_told_once_from_its_start_to_its_end() {
        let reason = Deferred::for_topic("orders", None, missing_topic()).problem();
        let warning =
            |code, id| Event { reason: Some(reason.clone()), ..event(Level::WARN, code, &[("message_id", id)]) };
        let start = Notice::Starting { outboxes: vec!["public.outbox".into()], destination: "Kafka at k:9092".into() };
        let end =
            [("subject", "the topic \"orders\""), ("message", "its deferred events are being sent, or have left")];
        let events = [
            noticed("starting", start),
            noticed("http_listening", Notice::Listening("0.0.0.0:9464".parse().unwrap())),
            event(Level::INFO, "streaming", &[]),
            noticed("destination_checked", Notice::DestinationChecked { is_usable: true }),
            warning("record_refused", "1"),
            warning("row_deferred", "1"),
            warning("row_deferred", "2"),
            event(Level::WARN, "row_deferred", &[("reason", "[row_deferred] it follows")]),
            event(Level::WARN, "rows_deferred", &[("reason", "[topic_missing] it does not exist")]),
            event(Level::INFO, "wait_ended", &end),
        ];
        let expected = [
            concat!("walpost ", env!("CARGO_PKG_VERSION"), " publishes public.outbox to Kafka at k:9092"),
            "ready; the status page is at http://127.0.0.1:9464",
            "warning: [rows_deferred] the topic \"orders\": its events are deferred",
            "cause: [topic_missing] it does not exist",
            "hint: set [sink.topic_creation], or create it: kafka-topics.sh --create --topic orders; the deferred \
             events then go out by themselves",
            "the topic \"orders\": its deferred events are being sent, or have left",
        ];
        assert_eq!(told(&mut Story::default(), &events, Instant::now()), expected.join("\n"));
    }

    #[test]
    fn lasting_outage_gets_a_reminder_and_a_second_one_is_told_again() {
        let retry = || event(Level::WARN, "reconnecting", &[("reason", "[postgres_unreachable] refused")]);
        let mut story = Story::default();
        let now = Instant::now();
        assert_eq!(told(&mut story, &[retry(), retry()], now).matches("warning:").count(), 1);
        assert_eq!(told(&mut story, &[retry(), retry()], now + SILENCE).matches("warning:").count(), 1);
        let again = told(&mut story, &[event(Level::INFO, "streaming", &[]), retry()], now + SILENCE);
        assert!(again.starts_with("warning:"), "{again}");
    }

    #[test]
    fn a_restart_of_the_database_is_one_warning() {
        let events = [
            event(Level::WARN, "postgres_session_lost", &[("reason", "[postgres_terminated] shutdown")]),
            event(Level::WARN, "slot_metrics_failed", &[("reason", "[postgres_connection_failed] closed")]),
            event(Level::WARN, "reconnecting", &[("reason", "[postgres_unreachable] refused")]),
        ];
        assert_eq!(told(&mut Story::default(), &events, Instant::now()).matches("warning:").count(), 1);
    }

    #[test]
    fn a_relay_is_not_ready_before_the_destination_has_let_it_in() {
        let mut story = Story::default();
        assert_eq!(told(&mut story, &[event(Level::INFO, "streaming", &[])], Instant::now()), "");
        let refused = noticed("destination_checked", Notice::DestinationChecked { is_usable: false });
        assert_eq!(told(&mut story, &[refused], Instant::now()), "started");
    }

    #[test]
    fn flood_of_failed_events_ends_in_a_pointer_and_hides_no_other_cause() {
        let failed = |id: &str, reason| Event {
            notice: Some(Notice::EventFailed { event_id: Some(id.to_owned()), number: 0 }),
            ..event(Level::WARN, "row_dead_lettered", &[("reason", reason)])
        };
        let mut events = Vec::from_iter((0..100).map(|id| failed(&id.to_string(), "[record_too_large] a")));
        events.push(failed("other", "[headers_invalid] b"));
        let text = told(&mut Story::default(), &events, Instant::now());
        assert_eq!(text.matches("has failed").count(), MAX_SUBJECTS + 1, "{text}");
        assert_eq!(text.matches("there are more like these; to see them, run: walpost dlq list").count(), 1, "{text}");
    }
}
