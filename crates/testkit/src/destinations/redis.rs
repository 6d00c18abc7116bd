//! Redis, whose user may write only the streams of the created topics.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;

use redis::{Client, Connection, FromRedisValue};

use super::client::{self, READ_WAIT, failed, lock, retry};
use super::{Message, Nodes, PASSWORD, Publisher, Server, USER};
use crate::consumer::Received;
use crate::failure::Error;
use crate::relay::Config;
use crate::servers::{Scratch, Service, Tool, ports};

/// The commands that the manual lists.
const COMMANDS: &str = "+eval +xadd +xlen +xinfo +xsetid +wait +waitaof +select +type +ttl +info +config|get +xrange";

/// An ID, and the names and values of the fields.
type Entry = (String, Vec<Vec<u8>>);

/// A primary, possibly with a replica that replaces it when it is killed.
pub struct Redis {
    /// The last ID that was read from each stream.
    positions: Mutex<BTreeMap<String, String>>,
    reader: Mutex<Option<Connection>>,
    nodes: Vec<Service>,
    primary: usize,
    _dir: Scratch,
}

impl Redis {
    /// Starts the servers, with further lines for `redis.conf`. A free port replaces `FREE_PORT` in them.
    ///
    /// # Errors
    ///
    /// Fails if Redis cannot be installed, or does not start.
    pub fn start(count: Nodes, settings: &str) -> Result<Self, Error> {
        let dir = Scratch::new("redis")?;
        let mut nodes = Vec::new();
        for _ in 0..if count == Nodes::One { 1 } else { 2 } {
            let port = ports::free()?;
            let data = dir.path().join(port.to_string());
            let settings = settings.replace("FREE_PORT", &ports::free()?.to_string());
            let config = format!(
                "bind 127.0.0.1\nport {port}\nappendonly yes\nappendfsync always\nsave ''\n\
                 repl-diskless-sync-delay 0\nuser {USER} on >{PASSWORD} {COMMANDS}\n{settings}"
            );
            fs::create_dir(&data).and_then(|()| fs::write(data.join("conf"), config)).map_err(failed)?;
            let mut command = Tool::REDIS.command()?;
            command.arg("./conf");
            nodes.push(Service::spawn("Redis", command, data, port)?);
        }
        let mut server = Self { positions: Mutex::default(), reader: Mutex::default(), nodes, primary: 0, _dir: dir };
        server.start_again()?;
        Ok(server)
    }

    /// Runs a command on a node. It is split at spaces.
    ///
    /// # Errors
    ///
    /// Fails unless it succeeds in time.
    pub fn query<T: FromRedisValue>(&self, node: usize, line: &str) -> Result<T, Error> {
        let words: Vec<&str> = line.split(' ').collect();
        retry(|| redis::Cmd::new().arg(&words).query(&mut connect(self.nodes[node].port)?).map_err(failed))
    }

    /// Runs a command on every node.
    ///
    /// # Errors
    ///
    /// Fails unless it succeeds in time.
    pub fn run(&self, line: &str) -> Result<(), Error> {
        (0..self.nodes.len()).try_for_each(|node| self.query(node, line))
    }

    /// Returns a publisher. With a replica, it waits for the disks of both servers before it sends the next entry.
    ///
    /// # Errors
    ///
    /// Fails if it cannot connect.
    pub fn publisher(&self, port: u16) -> Result<Publisher, Error> {
        let mut connection = connect(port)?;
        let has_replica = self.nodes.len() > 1;
        Ok(client::publisher(move |topic, payload| {
            let mut commands = redis::pipe();
            commands.cmd("XADD").arg(topic).arg("*").arg("value").arg(payload);
            if has_replica {
                commands.cmd("WAIT").arg(&[1, 0]).cmd("WAITAOF").arg(&[1, 1, 0]);
                return commands.exec(&mut connection).map_err(failed);
            }
            connection.send_packed_command(&commands.get_packed_pipeline()).map_err(failed)
        }))
    }
}

impl Server for Redis {
    fn ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.port).collect()
    }

    fn configure(&self, config: Config, ports: &[u16]) -> Config {
        let config = config.sink("redis").set("sink.redis", "url", &client::urls("redis", ports));
        config.set("sink.redis", "replicas", &(self.nodes.len() - 1).to_string())
    }

    fn create_topic(&self, topic: &str) -> Result<(), Error> {
        self.run(&format!("ACL SETUSER {USER} ~{topic}"))?;
        self.run("CONFIG REWRITE")
    }

    fn oversized(&self) -> usize {
        1_100_000
    }

    fn limit_size(&self, is_limited: bool) -> Result<(), Error> {
        self.run(&format!("CONFIG SET proto-max-bulk-len {}mb", if is_limited { 1 } else { 512 }))
    }

    fn take_messages(&self, topic: &str) -> Result<Vec<Message>, Error> {
        let mut positions = lock(&self.positions);
        let position = positions.entry(topic.to_owned()).or_insert_with(|| "0".to_owned());
        let mut read = redis::cmd("XREAD");
        read.arg("COUNT").arg(10_000).arg("BLOCK").arg(READ_WAIT.subsec_millis());
        read.arg("STREAMS").arg(topic).arg(&*position);
        let mut reader = lock(&self.reader);
        let streams: Vec<(String, Vec<Entry>)> = retry(|| {
            let mut connection = reader.take().map_or_else(|| connect(self.nodes[self.primary].port), Ok)?;
            read.query(&mut connection).map_err(failed).inspect(|_| *reader = Some(connection))
        })?;
        let mut messages = Vec::new();
        for (id, fields) in streams.into_iter().flat_map(|(_, entries)| entries) {
            *position = id;
            messages.push(message_of(&fields));
        }
        Ok(messages)
    }

    fn record_in(&self, message: Message) -> Received {
        let mut fields = BTreeMap::new();
        for (name, value) in message.fields {
            let name = match name.as_str() {
                own @ ("topic" | "key" | "value") => format!("walpost-{own}"),
                name => name.replacen("header:", "", 1),
            };
            fields.insert(name, value);
        }
        let value = fields.remove("walpost-value");
        Received { value, ..client::record(Message { fields, body: Vec::new() }) }
    }

    fn kill(&mut self) -> Result<(), Error> {
        self.nodes[self.primary].kill()?;
        if self.nodes.len() > 1 {
            self.primary = 1 - self.primary;
            self.query::<()>(self.primary, "REPLICAOF NO ONE")?;
        }
        Ok(())
    }

    /// Like Sentinel, it promotes the replica while the former primary still takes writes.
    fn hand_over(&mut self) -> Result<(), Error> {
        *lock(&self.reader) = None;
        self.primary = 1 - self.primary;
        self.query(self.primary, "REPLICAOF NO ONE")
    }

    /// A former primary comes back as a second one for a moment, as it does with Sentinel.
    fn start_again(&mut self) -> Result<(), Error> {
        self.nodes.iter_mut().try_for_each(Service::ensure_ready)?;
        if self.nodes.len() == 1 {
            return Ok(());
        }
        self.query::<()>(1 - self.primary, &format!("REPLICAOF 127.0.0.1 {}", self.nodes[self.primary].port))?;
        retry(|| {
            let info: String = self.query(1 - self.primary, "INFO replication")?;
            if info.contains("master_link_status:up") { Ok(()) } else { Err(failed("the replica is not in sync")) }
        })
    }
}

fn connect(port: u16) -> Result<Connection, Error> {
    let address = redis::IntoConnectionInfo::into_connection_info(("127.0.0.1", port)).map_err(failed)?;
    let address = address.set_tcp_settings(redis::io::tcp::TcpSettings::default().set_nodelay(true));
    Client::open(address).and_then(|client| client.get_connection()).map_err(failed)
}

fn message_of(fields: &[Vec<u8>]) -> Message {
    let pairs = fields.as_chunks().0.iter();
    let fields = pairs.map(|[name, value]| (String::from_utf8_lossy(name).into_owned(), value.clone())).collect();
    Message { fields, body: Vec::new() }
}
