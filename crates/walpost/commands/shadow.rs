//! `walpost shadow`: compares what walpost would publish with what another relay publishes.
//!
//! It reads new transactions through a temporary slot, and the topics without a consumer group, so it leaves nothing
//! behind however it ends.

mod excerpt;
mod json;
mod pairing;
mod partitions;
mod tally;
mod unmatched;

use std::time::Duration;

use excerpt::Excerpts;
use tally::Tally;
use tokio::task::LocalSet;
use tokio::time::{Instant, timeout};
use walpost_core::problem::hint::Hint;
use walpost_core::wal::preview::Preview;
use walpost_kafka::TopicReader;
use walpost_kafka::producer::partitioner::partitioner_name;
use walpost_kafka::reader::events::partition_count;
use walpost_postgres::admin::publication_sql;
use walpost_postgres::admin::repair;
use walpost_postgres::client::sql;
use walpost_postgres::wal::temporary::TemporarySlot;

use super::{counted, system_error};
use crate::compare::{self, Ignored};
use crate::config::Settings;
use crate::exit::{CommandError, Exit, Outcome};
use crate::operations::error::SetupError;
use crate::operations::reading::preview;
use crate::progress;
use crate::runtime::signals::Stop;

/// The pause between two reads of the slot and the topics.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The options of `walpost shadow`.
#[derive(Debug)]
pub(crate) struct Shadow {
    pub(crate) duration: Duration,
    pub(crate) events: u64,
    /// How long the other relay may take to publish the last event.
    pub(crate) wait: Duration,
    /// The header in which the other relay writes the event ID.
    pub(crate) id_header: String,
    pub(crate) topics: Vec<String>,
    pub(crate) ignored: Ignored,
    /// Whether values are compared as JSON, and the path of each member that is left out of them.
    pub(crate) compares_json: bool,
    pub(crate) ignored_members: Vec<Vec<String>>,
    pub(crate) is_json: bool,
}

/// Watches both relays' events, and prints the comparison.
pub(crate) async fn shadow(settings: Settings, options: Shadow) -> Outcome {
    crate::operations::setting_up::polled::require_wal(&settings, "walpost shadow")?;
    let tally = LocalSet::new().run_until(watch(&settings, &options)).await?;
    let (events, mut report) = (tally.events(), tally.into_report());
    if events == 0 {
        report.notes.push("no event was written to the outbox, so nothing was compared; raise --duration".to_owned());
    }
    if options.is_json {
        say!("{}", serde_json::to_string_pretty(&report).unwrap_or_default());
    } else {
        report!("compared {} with {}", counted(events, "event"), counted(report.topics.len() as u64, "topic"));
        report.print();
        match report.total() {
            0 if events == 0 => {}
            0 if options.ignored != Ignored::default() || !options.ignored_members.is_empty() => {
                report!("found no difference, apart from the ignored ones");
            }
            0 => report!("walpost would have published the same records"),
            total => report!("found {}", counted(total, "difference")),
        }
    }
    Ok(if events == 0 { Exit::Findings } else { report.exit() })
}

async fn watch<'a>(settings: &Settings, options: &'a Shadow) -> Result<Tally<'a>, SetupError> {
    let (source, reader) = (settings.source(), compare::topic_reader(settings)?);
    let sql = sql::Session::connect(source.connection(), sql::BULK_TIMEOUT).await?;
    let tables = Vec::from_iter(settings.outboxes().iter().map(|outbox| &outbox.table));
    let name = source.publications().first().map_or("walpost", String::as_str);
    let remedy = Hint::new("name the other relay's publication in source.publication, or let the table's owner run: ")
        .sql(publication_sql::create(name, &tables));
    let slot = preview::new_slot(&sql, settings, remedy).await?;
    let partitioner = settings.kafka().map_or("", partitioner_name);
    let topics = compare::known_topics(settings, &options.topics);
    let hides_values = settings.pipelines().any(|(_, pipeline)| pipeline.redactor.is_some());
    let tally = Tally::new(repair::now(&sql).await?, topics, Excerpts { options, hides_values }, partitioner);
    let preview = Preview::new(settings.all_outboxes().clone());
    let position_headers = compare::position_headers(settings);
    let mut watcher = Watcher { sql, slot, preview, reader, tally, position_headers, limit: options.events };
    let mut stop = Stop::listen().map_err(|error| system_error(&error))?;
    let seconds = options.duration.as_secs_f64();
    complain!(
        "watching the outbox for {seconds} s or {}; press Ctrl-C to finish early",
        counted(options.events, "event")
    );
    let (bar, since) = (progress::start("events seen", None), Instant::now());
    while since.elapsed() < options.duration && watcher.tally.events() < options.events && !stop.is_asked() {
        let _ = timeout(POLL_INTERVAL, stop.asked()).await;
        watcher.read_slot().await?;
        watcher.read_topics()?;
        bar.set_position(watcher.tally.events());
    }
    drop(bar);
    watcher.limit = 0;
    let (_spinner, since) = (progress::wait("waiting for the other relay"), Instant::now());
    loop {
        // Reading the slot last explains every record that was read.
        watcher.read_topics()?;
        watcher.read_slot().await?;
        if watcher.tally.is_complete() || since.elapsed() >= options.wait {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    watcher.slot.close().await?;
    Ok(watcher.tally)
}

struct Watcher<'a> {
    sql: sql::Session,
    slot: TemporarySlot,
    preview: Preview,
    reader: TopicReader,
    tally: Tally<'a>,
    /// The preview gives no event these headers, but another walpost relay does.
    position_headers: Vec<String>,
    /// Events past this number are not compared.
    limit: u64,
}

impl Watcher<'_> {
    async fn read_slot(&mut self) -> Result<(), SetupError> {
        let mut changes = self.slot.read().await?;
        while let Some(message) = changes.next().await? {
            match preview::route(&mut self.preview, &self.sql, &message).await? {
                Some(routed) if self.tally.events() < self.limit => self.tally.expect(routed),
                Some(Ok(record)) => self.tally.exclude(&record),
                _ => {}
            }
        }
        Ok(())
    }

    fn read_topics(&mut self) -> Result<(), CommandError> {
        for (topic, since_ms) in self.tally.topics() {
            let count = partition_count(&self.reader, &topic).map_err(|error| compare::read_error(&error))?;
            self.tally.set_partition_count(&topic, count);
            if count == 0 {
                continue;
            }
            let read = self.reader.read(&topic, since_ms, |record| {
                self.tally.find(&topic, &compare::without_headers(record, &self.position_headers));
            });
            read.map_err(|error| compare::read_error(&error))?;
        }
        Ok(())
    }
}
