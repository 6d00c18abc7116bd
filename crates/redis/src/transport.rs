//! Finds the server that owns each stream, and hands it the entries.

mod check;
mod classify;
mod entry;
mod fields;
mod link;
mod online_replicas;
mod options;
mod reader;
mod writer;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use classify::Failure;
use futures_util::future::join_all;
use link::Link;
use options::Options;
use redis::{Cmd, FromRedisValue};
use walpost_core::problem::finding::Finding;
use walpost_core::util::options::OptionError;
use walpost_sink::{Connection, Destination, ErrorKind, Message, Node, Pending, Reader, SendError, Values, lock};
use writer::Writer;

/// The messages of a batch share one wait for `fsync`.
const CONCURRENCY: usize = 4000;

const MAX_REDIRECTS: usize = 4;
const MAX_KNOWN_OWNERS: usize = 100_000;

pub(crate) fn build(values: &Values) -> Result<Arc<dyn Destination>, OptionError> {
    Ok(Arc::new(Options::new(values)?))
}

impl Destination for Options {
    fn address(&self) -> String {
        format!("{} (stream \"{}\")", self.servers.address(), self.stream)
    }

    fn concurrency(&self) -> usize {
        CONCURRENCY
    }

    fn validate(&self, message: &Message) -> Result<(), SendError> {
        entry::validate(message, self.fields.as_ref())
    }

    /// A promoted replica has the ID of its former primary as `master_replid2`, which is otherwise all zeros.
    fn server_ids(self: Arc<Self>) -> Pending<Vec<String>> {
        Box::pin(async move {
            let link = find_primary(&self).await?;
            if link.is_cluster {
                return Ok(Vec::new());
            }
            let info: String = link.query(redis::cmd("INFO").arg("replication")).await.unwrap_or_default();
            let field = |name| info.lines().find_map(|line| line.strip_prefix(name));
            let ids = ["master_replid:", "master_replid2:"].into_iter().filter_map(field);
            Ok(ids.filter(|id| id.contains(|digit| digit != '0')).map(str::to_owned).collect())
        })
    }

    fn connect(self: Arc<Self>) -> Pending<Arc<dyn Connection>> {
        Box::pin(async move {
            let first = Arc::new(Writer::start(find_primary(&self).await?).await?);
            let writers = HashMap::from([(first.link.node.clone(), Ok(Arc::clone(&first)))]);
            let streams = Streams { options: self, first, writers: writers.into(), owners: Mutex::default() };
            Ok(Arc::new(streams) as Arc<dyn Connection>)
        })
    }
}

/// Returns the only primary among the URLs, or any node of a cluster.
async fn find_primary(options: &Arc<Options>) -> Result<Link, SendError> {
    let mut primaries = Vec::new();
    let mut error = SendError::new(ErrorKind::Unreachable, "sink.redis.url has only replicas").hint("add the primary");
    for opened in join_all(options.servers.nodes.iter().map(|node| Link::open(options, node))).await {
        match opened {
            Ok(link) if link.is_cluster => return Ok(link),
            Ok(link) => primaries.extend(link.is_primary.then_some(link)),
            Err(_) if error.kind == ErrorKind::Denied => {}
            Err(latest) => error = latest,
        }
    }
    if let [one, other, ..] = &primaries[..] {
        // One of them will lose its data when it becomes a replica.
        let what = format!("both {} and {} are primaries", one.node, other.node);
        return Err(SendError::new(ErrorKind::Unreachable, what).hint("finish the failover, or list only one of them"));
    }
    primaries.pop().ok_or(error)
}

struct Streams {
    options: Arc<Options>,
    first: Arc<Writer>,
    /// A failure to connect is kept, because the sink then replaces all connections.
    writers: tokio::sync::Mutex<HashMap<Node, Result<Arc<Writer>, SendError>>>,
    /// The streams that a cluster has redirected.
    owners: Mutex<HashMap<String, Arc<Writer>>>,
}

impl Streams {
    fn owner(&self, stream: &str) -> Arc<Writer> {
        Arc::clone(lock(&self.owners).get(stream).unwrap_or(&self.first))
    }

    /// Runs an operation on the owner of a stream.
    async fn at_owner<T, F>(&self, stream: &str, operation: impl Fn(Arc<Writer>) -> F) -> Result<T, SendError>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        for _ in 0..MAX_REDIRECTS {
            match operation(self.owner(stream)).await {
                Ok(value) => return Ok(value),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Moved(node)) => Box::pin(self.redirect(stream, node)).await?,
            }
        }
        Err(SendError::new(ErrorKind::Temporary, format!("the cluster's nodes disagree on the owner of {stream}")))
    }

    async fn redirect(&self, stream: &str, node: Node) -> Result<(), SendError> {
        let mut writers = self.writers.lock().await;
        if !writers.contains_key(&node) {
            let writer = async { Writer::start(Link::open(&self.options, &node).await?).await }.await;
            let writer = writer.map(Arc::new).map_err(|error| SendError { kind: ErrorKind::Unreachable, ..error });
            writers.insert(node.clone(), writer);
        }
        let mut owners = lock(&self.owners);
        if owners.len() >= MAX_KNOWN_OWNERS {
            owners.clear();
        }
        owners.insert(stream.to_owned(), writers[&node].clone()?);
        Ok(())
    }

    async fn query<T: FromRedisValue>(&self, stream: &str, command: &Cmd) -> Result<T, SendError> {
        self.at_owner(stream, |writer| async move { writer.link.query(command).await }).await
    }

    /// Returns the type of a key, such as `stream` or `none`.
    async fn key_type(&self, stream: &str) -> Result<String, SendError> {
        self.query(stream, redis::cmd("TYPE").arg(stream)).await
    }
}

impl Connection for Streams {
    fn send(self: Arc<Self>, message: Message) -> Pending<()> {
        Box::pin(async { self.send_run(message, Vec::new()).await.map(drop) })
    }

    fn max_run(&self, _: &str) -> usize {
        writer::SCRIPT_ENTRIES
    }

    fn send_run(self: Arc<Self>, first: Message, later: Vec<Message>) -> Pending<usize> {
        Box::pin(async move {
            let fields = self.options.fields.as_ref();
            entry::validate(&first, fields)?;
            let mut arguments = entry::arguments(&first, fields);
            let mut run = vec![first];
            for message in later {
                arguments += entry::arguments(&message, fields);
                if arguments > writer::SCRIPT_ARGUMENTS || entry::validate(&message, fields).is_err() {
                    break;
                }
                run.push(message);
            }
            let run: Arc<[Message]> = run.into();
            let partition = self.options.stream.partition_of(&run[0].record);
            let append = |writer: Arc<Writer>| writer.append(partition, Arc::clone(&run));
            // Only a cluster needs the stream's name for each run.
            if self.first.link.is_cluster {
                let stream = self.options.stream.for_partition(&run[0].record.topic, partition);
                Box::pin(self.at_owner(&stream, append)).await?;
            } else {
                append(Arc::clone(&self.first)).await?;
            }
            Ok(run.len() - 1)
        })
    }

    fn probe(self: Arc<Self>) -> Pending<()> {
        Box::pin(async move {
            self.first.link.probe().await?;
            // A replica that was removed while the relay is idle must not delay the next event.
            online_replicas::count(&self.first.link).await.map(drop)
        })
    }

    fn check(self: Arc<Self>, topics: Vec<String>) -> Pending<Vec<Finding>> {
        Box::pin(async move { check::findings(&self, &topics).await })
    }

    fn check_before_use(self: Arc<Self>, prefixes: Vec<String>) -> Pending<Vec<Finding>> {
        Box::pin(async move { check::of_prefixes(&self, &prefixes).await })
    }

    fn reader(self: Arc<Self>) -> Option<Arc<dyn Reader>> {
        Some(self)
    }
}
