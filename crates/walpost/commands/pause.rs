//! `walpost pause` and `walpost resume`.

use std::time::Duration;

use indicatif::HumanBytes;
use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_postgres::admin::repair;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::pause::{Pause, Pauses};

use super::Outcome;
use crate::backends::database::STATEMENT_TIMEOUT;
use crate::config::{Process, Settings};
use crate::exit::{CommandError, Exit};
use crate::operations::error::SetupError;
use crate::operations::history::{Audit, operator_name};
use crate::operations::reconfiguring::confirmation::cannot_store;
use crate::operations::reconfiguring::publisher::source;
use crate::operations::{pausing, relays};
use crate::output;
use crate::report::pauses::{problem, resume_hint};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// How long a slot must stay free before it counts as unused. An instance releases the slot to apply a pause,
/// sometimes before this command first checks it. The slot is also free during a takeover.
const RECONNECT_TIME: Duration = Duration::from_secs(5);

/// A resumed relay needs no confirmation, so a dead instance must not delay the command.
const RESUME_TIMEOUT: Duration = Duration::from_secs(10);

/// The arguments of both commands.
#[derive(Debug)]
pub(crate) struct Pausing {
    /// Empty for the whole relay.
    pub(crate) topics: Vec<String>,
    pub(crate) note: Option<String>,
    /// How long to wait for the instances.
    pub(crate) timeout: Duration,
}

/// Stores a pause, and waits until every instance has applied it.
pub(crate) async fn pause(settings: Settings, options: Pausing) -> Outcome {
    refuse_topics(&settings, &options.topics)?;
    let sql = connect(&settings).await?;
    let since = repair::now(&sql).await?.postgres_micros();
    let new = Pause { by: operator_name(&Process), since, note: options.note.clone() };
    let pauses = change(&sql, &settings, |pauses| {
        if options.topics.is_empty() {
            pauses.relay.get_or_insert_with(|| new.clone());
        }
        for topic in &options.topics {
            pauses.topics.entry(topic.clone()).or_insert_with(|| new.clone());
        }
    });
    let pauses = pauses.await?;
    let entry = Audit::new(&settings, options.note.as_deref(), &[]).begin("pause", &subject(&options.topics)).await;
    let is_named = |topic: Option<&str>| match topic {
        Some(topic) => options.topics.iter().any(|named| named == topic),
        None => options.topics.is_empty(),
    };
    let instances = match await_instances(&sql, &settings, options.timeout).await? {
        Answer::Confirmed(instances) => instances,
        Answer::Missing(names) => {
            return Err(CommandError::new(Exit::Unreachable, pausing::unconfirmed_problem(&names)));
        }
    };
    let current = Pauses::load(&sql, &source(&settings)).await?;
    if pauses.all().any(|own| is_named(own.0) && current.all().all(|kept| kept != own)) {
        let problem = Problem::new(codes::PAUSE_UNCONFIRMED, "another command has ended the pause meanwhile");
        return Err(CommandError::new(Exit::Unreachable, problem.hint(Hint::run("history"))));
    }
    entry.finish(0).await;
    for (topic, pause) in pauses.all().filter(|(topic, _)| is_named(*topic)) {
        report!("{}", problem(topic, pause).what);
    }
    match instances {
        // An instance that does not hold the slot may still be running.
        0 => report!("no instance is active, and the next one starts paused"),
        count => report!("{} confirmed it", output::counted(count, "instance")),
    }
    if options.topics.is_empty() && !settings.is_polling() {
        report!("PostgreSQL retains all WAL until the pause ends");
    }
    if !options.topics.is_empty() {
        print_limits(&sql, &settings).await?;
    }
    if let Some(others) = relays::others_running(&sql, &settings).await? {
        report!("{others}");
    }
    output::report(resume_hint(options.topics.first().map(String::as_str)));
    Ok(Exit::Success)
}

/// Says how far a paused topic affects the others.
async fn print_limits(sql: &sql::Session, settings: &Settings) -> Result<(), SetupError> {
    let has_queues = settings.has_topic_queues() && RelayTable::DeferredTopic.exists(sql).await?;
    if !has_queues && settings.orders_several_topics() {
        report!("once a key has a paused event, its later events wait in all topics");
    }
    let policy = settings.dead_letter().policy();
    match policy.queue_bytes.filter(|_| has_queues) {
        _ if settings.is_polling() => {}
        Some(limit) => report!("all topics stop if the waiting events reach {} on disk", HumanBytes(limit)),
        None if has_queues => {
            report!("all topics stop if the waiting events reach {}", HumanBytes(policy.parked_bytes));
        }
        None => {
            report!("all topics stop if the waiting events reach 60,000 keys or {}", HumanBytes(policy.parked_bytes));
        }
    }
    Ok(())
}

/// Ends a pause. Without a topic, it ends that of the whole relay, and leaves the paused topics as they are.
pub(crate) async fn resume(settings: Settings, options: Pausing) -> Outcome {
    let sql = connect(&settings).await?;
    let stored = Pauses::load(&sql, &source(&settings)).await?;
    let (topics, unpaused): (Vec<String>, _) =
        options.topics.iter().cloned().partition(|topic| stored.topics.contains_key(topic));
    for topic in unpaused {
        report!("the topic {topic:?} is not paused");
    }
    if options.topics.is_empty() && stored.relay.is_none() {
        report!("the relay as a whole is not paused, so nothing was changed");
    } else if options.topics.is_empty() || !topics.is_empty() {
        let pauses = change(&sql, &settings, |pauses| {
            pauses.relay.take_if(|_| options.topics.is_empty());
            pauses.topics.retain(|topic, _| !options.topics.contains(topic));
        });
        pauses.await?;
        let subject = subject(&topics);
        Audit::new(&settings, options.note.as_deref(), &[]).begin("resume", &subject).await.finish(0).await;
        report!("resumed {subject}");
        match await_instances(&sql, &settings, options.timeout.min(RESUME_TIMEOUT)).await? {
            Answer::Confirmed(0) => {
                output::report(Hint::new("no instance is active yet; if none is running, start one: ").walpost("run"));
            }
            Answer::Confirmed(count) => report!("{} confirmed it", output::counted(count, "instance")),
            Answer::Missing(names) => report!("{} has not confirmed it yet", names.join(" and ")),
        }
    }
    pausing::print_notes(&sql, &settings).await;
    Ok(Exit::Success)
}

fn subject(topics: &[String]) -> String {
    match topics {
        [] => "the relay".to_owned(),
        [topic] => format!("the topic {topic:?}"),
        _ => format!("the topics {topics:?}"),
    }
}

async fn connect(settings: &Settings) -> Result<sql::Session, SetupError> {
    let sql = settings.connect(STATEMENT_TIMEOUT).await?;
    relays::require_set_up(&sql, settings).await?;
    if !RelayTable::Destination.exists(&sql).await? {
        return Err(cannot_store(&sql).await?.into());
    }
    if !RelayTable::Destination.is_usable(&sql).await? {
        let denied = Problem::new(codes::SUPPORT_TABLE_MISSING, "this role cannot write to walpost.destination");
        return Err(CommandError::refusal(denied.hint("use the relay's role")).into());
    }
    Ok(sql)
}

/// Fails for a topic that would not wait alone, and for a mistyped one, whose events would keep flowing.
fn refuse_topics(settings: &Settings, topics: &[String]) -> Result<(), CommandError> {
    if !topics.is_empty() && !pausing::can_hold_one_topic(settings) {
        let problem = Problem::new(codes::PAUSE_UNSUPPORTED, "this relay cannot hold one topic while the others flow")
            .cause("that needs dead_letter.on_closed_route = \"defer\"; see `walpost man --read dead-letters#closed-topics`")
            .hint(Hint::new("to pause all topics, run: ").walpost("pause"));
        return Err(CommandError::usage(problem));
    }
    for topic in topics {
        let outboxes = settings.all_outboxes();
        if outboxes.iter().any(|outbox| outbox.router.may_publish_to(topic)) {
            continue;
        }
        let mut problem = Problem::new(codes::TOPIC_UNKNOWN, format!("the relay publishes to no topic {topic:?}"));
        if let Some(outbox) = outboxes.iter().next() {
            let example = outbox.router.topic_of(Some(topic.as_bytes()));
            problem = match example.filter(|example| **example != **topic) {
                Some(example) => problem.hint(format!("write the topic's whole name, such as {example:?}")),
                None => problem.hint("write the topic's whole name"),
            };
        }
        return Err(CommandError::usage(problem));
    }
    Ok(())
}

/// Stores a change as a new revision, and repeats it if another command came first.
async fn change(sql: &sql::Session, settings: &Settings, apply: impl Fn(&mut Pauses)) -> Result<Pauses, SetupError> {
    loop {
        let mut pauses = Pauses::load(sql, &source(settings)).await?;
        apply(&mut pauses);
        if pauses.store(sql, &source(settings)).await? {
            return Ok(pauses);
        }
        sleep(CHECK_INTERVAL).await;
    }
}

enum Answer {
    /// This many instances run, and all have applied the pauses.
    Confirmed(u64),
    /// The names of those that have not.
    Missing(Vec<String>),
}

async fn await_instances(sql: &sql::Session, settings: &Settings, timeout: Duration) -> Result<Answer, SetupError> {
    let deadline = Instant::now() + timeout;
    // A poller stays listed in walpost.poller while it applies a pause, so there is nothing to wait for.
    let reconnect_time = if settings.is_polling() { Duration::ZERO } else { RECONNECT_TIME.min(timeout) };
    let mut seen_at = Instant::now();
    loop {
        let (running, missing) = pausing::unconfirmed(sql, settings).await?;
        let is_reconnecting = running == 0 && seen_at.elapsed() < reconnect_time;
        if missing.is_empty() && !is_reconnecting {
            return Ok(Answer::Confirmed(running));
        }
        if !missing.is_empty() {
            if Instant::now() >= deadline {
                return Ok(Answer::Missing(missing));
            }
            seen_at = Instant::now();
        }
        sleep(CHECK_INTERVAL).await;
    }
}
