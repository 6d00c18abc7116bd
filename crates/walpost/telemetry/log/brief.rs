//! The log for people: a short line or two when something starts, goes wrong or recovers.
//!
//! It is made from the same events as the full log, so the code that logs does not know which form is shown.

mod event;
mod story;

use std::io::Write as _;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use console::Term;
use jiff::tz::TimeZone;
use tracing::Subscriber;
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::Context;

use self::event::Event;
use self::story::Story;
use crate::output;

/// The width of the time and the gap after it.
const MARGIN: usize = 10;

pub(super) struct Brief<W> {
    writer: W,
    zone: TimeZone,
    story: Mutex<Story>,
}

impl<W> Brief<W> {
    pub(super) fn new(writer: W) -> Self {
        Self { writer, zone: local_zone().unwrap_or(TimeZone::UTC), story: Mutex::default() }
    }
}

fn local_zone() -> Option<TimeZone> {
    match std::env::var("TZ") {
        Ok(name) => TimeZone::get(name.trim_start_matches(':')).ok(),
        Err(_) => TimeZone::tzif("local", &std::fs::read("/etc/localtime").ok()?).ok(),
    }
}

impl<S: Subscriber, W: for<'w> MakeWriter<'w> + 'static> Layer<S> for Brief<W> {
    fn on_event(&self, logged: &tracing::Event<'_>, _: Context<'_, S>) {
        let event = Event::read(logged);
        let told = self.story.lock().unwrap_or_else(PoisonError::into_inner).tell(&event, Instant::now());
        let Some(text) = told else { return };
        let time = self.zone.to_datetime(jiff::Timestamp::now());
        let time = format!("{:02}:{:02}:{:02}", time.hour(), time.minute(), time.second());
        let lines = output::laid_out_after(MARGIN, &text, &Term::stderr());
        let entry = format!("{time:MARGIN$}{}\n", lines.replace('\n', &format!("\n{:MARGIN$}", "")));
        // A failed write to the log cannot be reported anywhere.
        let _ = self.writer.make_writer_for(logged.metadata()).write_all(entry.as_bytes());
    }
}
