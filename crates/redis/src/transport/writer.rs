//! Appends the waiting entries of one server in batches, and waits until each is durable.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use redis::{Cmd, Value};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::JoinSet;
use walpost_core::problem::hint::Hint;
use walpost_sink::{ErrorKind, Message, Node, SendError};

use super::classify::{Failure, lost, reply};
use super::link::Link;
use super::options::Options;
use super::{entry, online_replicas};

const SCRIPT: &str = include_str!("append.lua");
const TRIM_SCRIPT: &str = include_str!("trim.lua");

/// How many streams a connection remembers for a trim. Rows choose their names, so the number needs a bound.
const MAX_STREAMS: usize = 10_000;

/// A script blocks the server, so only a single run may exceed these.
pub(super) const SCRIPT_ENTRIES: usize = 500;
const SCRIPT_BYTES: usize = 256 << 10;

/// The arguments for entries in one script. ElastiCache Serverless takes 3,999 in a request.
pub(super) const SCRIPT_ARGUMENTS: usize = 3990;

/// The relay prepares one batch while the server runs the other. They have different keys, so they need no order.
const OPEN_BATCHES: usize = 2;

/// A batch ends with the run that reaches one of these.
const BATCH_RUNS: usize = super::CONCURRENCY / OPEN_BATCHES;
const BATCH_BYTES: usize = 4 << 20;

/// How long a new connection waits for the replicas.
const START_WAIT: Duration = Duration::from_millis(500);

/// The lowest value of `proto-max-bulk-len`, and its default.
const MIN_VALUE_LIMIT: usize = 1 << 20;
const DEFAULT_VALUE_LIMIT: usize = 512 << 20;

pub(super) struct Writer {
    pub(super) link: Arc<Link>,
    /// The sink's concurrency bounds it.
    queue: mpsc::UnboundedSender<Job>,
    _tasks: JoinSet<()>,
}

struct Job {
    partition: u32,
    run: Arc<[Message]>,
    bytes: usize,
    outcome: oneshot::Sender<Result<(), Failure>>,
}

impl Writer {
    /// Fails if no write could become durable, so that retries do not fill the streams with duplicates.
    pub(super) async fn start(link: Link) -> Result<Self, SendError> {
        if let Some(wait) = wait_command(&link.options, 1).filter(|_| link.is_primary) {
            let mut copies = copies(&link, link.query(&wait).await?)?;
            if link.options.needs_fsync && link.options.fixed_replicas() > 0 {
                let unfit = tokio::time::timeout(link.options.timeout / 4, replicas_without_aof(&link)).await;
                copies.replicas = copies.replicas.saturating_sub(unfit.unwrap_or_default());
            }
            require_replicas(&link, copies)?;
        }
        if link.is_primary {
            online_replicas::wait(&link, online_replicas::count(&link).await?, START_WAIT).await?;
        }
        let link = Arc::new(link);
        let (queue, jobs) = mpsc::unbounded_channel();
        let jobs = Arc::new(Mutex::new(jobs));
        let streams = Arc::new(Streams::default());
        let tasks = (0..OPEN_BATCHES).map(|_| write_all(Arc::clone(&link), Arc::clone(&jobs), Arc::clone(&streams)));
        let tasks = tasks.collect();
        Ok(Self { _tasks: tasks, link, queue })
    }

    pub(super) async fn append(self: Arc<Self>, partition: u32, run: Arc<[Message]>) -> Result<(), Failure> {
        let bytes = run.iter().map(|message| message.record.weight()).sum();
        // A run of this size has only one message.
        if bytes > MIN_VALUE_LIMIT {
            Box::pin(self.check_size(bytes)).await?;
        }
        let (outcome, receiver) = oneshot::channel();
        // If this fails, so does the receiver.
        let _ = self.queue.send(Job { partition, run, bytes, outcome });
        receiver.await.map_err(|_| lost(&self.link.node, &"it was closed"))?
    }

    /// The server would close the connection or report a lack of memory, which looks like an outage.
    async fn check_size(&self, bytes: usize) -> Result<(), SendError> {
        for name in ["proto-max-bulk-len", "client-query-buffer-limit", "maxmemory"] {
            let limit = self.link.setting(name).await.and_then(|text| text.parse().ok()).unwrap_or(DEFAULT_VALUE_LIMIT);
            if (1..bytes).contains(&limit) {
                let what = format!("the record has about {bytes} bytes, but Redis takes {limit}");
                return Err(SendError::new(ErrorKind::Rejected, what).hint(format!("raise its {name}")));
            }
        }
        Ok(())
    }
}

impl Job {
    /// Identifies the stream, without the cost of building its name.
    fn stream(&self) -> (&str, u32) {
        (&self.run[0].record.topic, self.partition)
    }

    fn stream_name(&self, options: &Options) -> String {
        options.stream.for_partition(&self.run[0].record.topic, self.partition)
    }
}

/// The streams to which a connection has appended, if it trims them.
#[derive(Default)]
struct Streams(std::sync::Mutex<BTreeSet<String>>);

impl Streams {
    fn add(&self, name: &str) {
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() < MAX_STREAMS && !names.contains(name) {
            names.insert(name.to_owned());
        }
    }

    /// Trims all of them, because one that gets no new entries may hold the memory. The next append shows the result.
    async fn trim(&self, link: &Link) -> Result<(), SendError> {
        let mut commands = redis::pipe();
        for name in &*self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            commands
                .cmd("EVAL")
                .arg(TRIM_SCRIPT)
                .arg(1)
                .arg(name)
                .arg(link.options.max_age_ms)
                .arg(link.options.max_length);
        }
        link.exchange(&commands).await.map(drop)
    }
}

async fn write_all(link: Arc<Link>, queue: Arc<Mutex<mpsc::UnboundedReceiver<Job>>>, streams: Arc<Streams>) {
    let mut broken: Option<SendError> = None;
    while let Some(jobs) = next_batch(&queue).await {
        let scripts = into_scripts(jobs, &link.options);
        let written = match &broken {
            Some(error) => Err(error.clone()),
            None => write(&link, &scripts, &streams).await,
        };
        let outcomes = written.unwrap_or_else(|error| vec![Err(broken.insert(error).clone().into()); scripts.len()]);
        for (jobs, outcome) in scripts.into_iter().zip(outcomes) {
            for job in jobs {
                // This fails only if the job was abandoned.
                let _ = job.outcome.send(outcome.clone());
            }
        }
    }
}

async fn next_batch(queue: &Mutex<mpsc::UnboundedReceiver<Job>>) -> Option<Vec<Job>> {
    let mut queue = queue.lock().await;
    let first = queue.recv().await?;
    let mut bytes = first.bytes;
    let mut jobs = vec![first];
    while bytes < BATCH_BYTES
        && jobs.len() < BATCH_RUNS
        && let Ok(job) = queue.try_recv()
    {
        bytes += job.bytes;
        jobs.push(job);
    }
    jobs.retain(|job| !job.outcome.is_closed());
    Some(jobs)
}

/// Divides the jobs into scripts, each for one stream.
fn into_scripts(mut jobs: Vec<Job>, options: &Options) -> Vec<Vec<Job>> {
    jobs.sort_by(|one, other| one.stream().cmp(&other.stream()));
    let mut scripts: Vec<Vec<Job>> = Vec::new();
    let mut arguments = 0;
    let mut bytes = 0;
    for job in jobs {
        let own_arguments: usize =
            job.run.iter().map(|message| entry::arguments(message, options.fields.as_ref())).sum();
        arguments += own_arguments;
        bytes += job.bytes;
        let fits = arguments <= SCRIPT_ARGUMENTS && bytes <= SCRIPT_BYTES;
        if let Some(script) = scripts.last_mut().filter(|script| fits && script[0].stream() == job.stream()) {
            script.push(job);
        } else {
            arguments = own_arguments;
            bytes = job.bytes;
            scripts.push(vec![job]);
        }
    }
    scripts
}

/// Returns the outcome of each script. After an error, the connection must be replaced.
async fn write(link: &Link, scripts: &[Vec<Job>], streams: &Streams) -> Result<Vec<Result<(), Failure>>, SendError> {
    if scripts.is_empty() {
        return Ok(Vec::new());
    }
    let options = &*link.options;
    let mut commands = redis::pipe();
    for jobs in scripts {
        let stream = jobs[0].stream_name(options);
        if options.trims() {
            streams.add(&stream);
        }
        let mut script = redis::cmd("EVAL");
        script
            .arg(SCRIPT)
            .arg(1)
            .arg(stream)
            .arg(&*jobs[0].run[0].relay)
            .arg(options.max_age_ms)
            .arg(options.max_length);
        for message in jobs.iter().flat_map(|job| &*job.run) {
            entry::write(message, options.fields.as_ref(), link.deduplicates, &mut script);
        }
        commands.add_command(script);
    }
    let mut timeout = options.timeout;
    // A replica reports its fsync only once a second, or when it is asked. WAITAOF asks once, before the replica has
    // synced, unless WAIT has already waited for the replica.
    if options.needs_fsync && options.fixed_replicas() > 0 {
        timeout /= 2;
        commands.cmd("WAIT").arg(options.fixed_replicas()).arg(timeout.as_millis().max(1).to_string());
    }
    if let Some(wait) = wait_command(options, timeout.as_millis().max(1)) {
        commands.add_command(wait);
    }
    let info = online_replicas::info_command(link);
    let has_info = info.is_some();
    if let Some(info) = info {
        commands.add_command(info);
    }
    let mut replies = link.exchange(&commands).await?;
    let online = replies.pop_if(|_| has_info).map_or(0, |info| online_replicas::count_in(link, info));
    if options.trims() && replies.iter().any(is_out_of_memory) {
        streams.trim(link).await?;
    }
    let mut replies = replies.into_iter();
    let outcomes: Vec<_> = scripts.iter().zip(&mut replies).map(|(jobs, value)| outcome(link, jobs, value)).collect();
    if outcomes.iter().any(Result::is_ok) {
        let unreachable = |error| SendError { kind: ErrorKind::Unreachable, ..error };
        if let Some(waited) = replies.next_back() {
            require_durable(link, waited).map_err(unreachable)?;
        }
        // The connection is blocked meanwhile, and the other open batch must get its answer in time.
        online_replicas::wait(link, online, options.timeout / 2).await.map_err(unreachable)?;
    }
    Ok(outcomes)
}

/// A name alone does not prove that an idle stream is this relay's, so the operator must choose the streams.
fn trim_hint(options: &Options) -> Hint {
    const XTRIM: &str = "redis-cli -u URL XTRIM STREAM";
    let mut commands = Vec::new();
    if options.max_age_ms > 0 {
        commands.push(format!("{XTRIM} MINID $(($(date +%s) * 1000 - {}))", options.max_age_ms));
    }
    if options.max_length > 0 {
        commands.push(format!("{XTRIM} MAXLEN {}", options.max_length));
    }
    let text = "raise maxmemory. The relay trims only the streams that it has written since it connected, so for each \
                of its others, take sink.redis.url and run: ";
    Hint::new(text).shell(commands.join(" && "))
}

fn is_out_of_memory(reply: &Value) -> bool {
    matches!(reply, Value::ServerError(error) if error.code() == "OOM")
}

fn outcome(link: &Link, jobs: &[Job], value: Value) -> Result<(), Failure> {
    let is_full = is_out_of_memory(&value);
    let mut outcome = reply(&link.node, value);
    if let Err(Failure::Final(SendError { message, .. })) = &mut outcome {
        if is_full && link.options.trims() {
            message.hint = trim_hint(&link.options);
        }
        message.cause = Some(Box::new(message.message_with_cause().into()));
        message.what = format!("cannot append to {}", jobs[0].stream_name(&link.options));
    }
    outcome
}

/// Where the writes of a connection have arrived. A wait that times out is no error, and only reports too few copies.
#[derive(Clone, Copy)]
struct Copies {
    is_on_primary: bool,
    replicas: u64,
}

fn wait_command(options: &Options, timeout_ms: u128) -> Option<Cmd> {
    let mut wait = match options.fixed_replicas() {
        _ if options.needs_fsync => redis::cmd("WAITAOF").arg(1).clone(),
        0 => return None,
        _ => redis::cmd("WAIT"),
    };
    wait.arg(options.fixed_replicas()).arg(timeout_ms.to_string());
    Some(wait)
}

fn copies(link: &Link, waited: Value) -> Result<Copies, SendError> {
    if !link.options.needs_fsync {
        return Ok(Copies { is_on_primary: true, replicas: reply(&link.node, waited)? });
    }
    let (is_on_primary, replicas) = reply(&link.node, waited)?;
    Ok(Copies { is_on_primary, replicas })
}

/// Until a connection has written, `WAITAOF` also counts these. A replica that cannot be asked counts as fit.
async fn replicas_without_aof(link: &Link) -> u64 {
    let mut count = 0;
    for line in link.query::<String>(&redis::cmd("INFO")).await.unwrap_or_default().lines() {
        // Such a line starts with `slave0:ip=HOST,port=PORT,`.
        if let [_, host, "port", port, ..] = Vec::from_iter(line.split(['=', ',']))[..]
            && let Ok(port) = port.parse()
            && let Ok(replica) = Link::open(&link.options, &Node { host: host.to_owned(), port }).await
        {
            count += u64::from(replica.setting("appendonly").await.as_deref() == Some("no"));
        }
    }
    count
}

fn require_durable(link: &Link, waited: Value) -> Result<(), SendError> {
    let copies = copies(link, waited)?;
    if !copies.is_on_primary {
        let what = format!("{} did not sync its append-only file in time", link.node);
        return Err(SendError::new(ErrorKind::Unreachable, what).hint("check its disk, and set appendfsync to always"));
    }
    require_replicas(link, copies)
}

fn require_replicas(link: &Link, Copies { replicas, .. }: Copies) -> Result<(), SendError> {
    let needed = link.options.fixed_replicas();
    if replicas >= needed {
        return Ok(());
    }
    let what = format!("{replicas} replicas of {} acknowledge writes, but sink.redis.replicas is {needed}", link.node);
    Err(SendError::new(ErrorKind::Unreachable, what).hint("check that they are connected, and have appendonly yes"))
}
