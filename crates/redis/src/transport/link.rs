//! One connection to one server. It never reconnects, because a wait covers only the writes of its own connection.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, FromRedisValue, Pipeline, RedisConnectionInfo, Value};
use tokio::task::JoinSet;
use walpost_sink::{CONNECT_TIMEOUT, ErrorKind, Node, SendError};

use super::classify::{Failure, lost, reply};
use super::options::Options;

/// Lets the server report a wait that has timed out, before the connection counts as lost.
const REPLY_GRACE: Duration = Duration::from_secs(2);

/// The first version whose scripts are refused as a whole when memory is full.
const MIN_VERSION: [u32; 2] = [7, 0];

/// The first version of Redis with `XADD … IDMP`.
const DEDUPLICATING_VERSION: [u32; 2] = [8, 6];

pub(super) struct Link {
    pub(super) options: Arc<Options>,
    pub(super) node: Node,
    pub(super) is_primary: bool,
    pub(super) is_cluster: bool,
    pub(super) deduplicates: bool,
    connection: MultiplexedConnection,
    /// Dropping it closes the socket.
    _driver: JoinSet<()>,
}

/// A reply of names and values.
pub(super) struct Fields(pub(super) HashMap<String, Value>);

impl Fields {
    pub(super) fn text(&self, name: &str) -> String {
        self.0.get(name).and_then(|value| String::from_redis_value_ref(value).ok()).unwrap_or_default()
    }
}

impl Link {
    pub(super) async fn open(options: &Arc<Options>, node: &Node) -> Result<Self, SendError> {
        let opening = async {
            let stream = options.servers.dial(node).await?;
            let without_login = RedisConnectionInfo::default().set_skip_set_lib_name();
            let config = AsyncConnectionConfig::new().set_response_timeout(None);
            let started = MultiplexedConnection::new_with_config(&without_login, stream, config).await;
            let (connection, driver) = started.map_err(|error| lost(node, &error))?;
            let link = Self {
                options: Arc::clone(options),
                node: node.clone(),
                is_primary: false,
                is_cluster: false,
                deduplicates: false,
                connection,
                _driver: JoinSet::from_iter([driver]),
            };
            link.log_in().await
        };
        node.answer_within(CONNECT_TIMEOUT, opening).await
    }

    async fn log_in(mut self) -> Result<Self, SendError> {
        let Options { servers, database, .. } = &*self.options;
        let mut hello = redis::cmd("HELLO");
        hello.arg(2).arg("SETNAME").arg("walpost");
        if servers.username.is_some() || servers.password.is_some() {
            let user = servers.username.as_deref().unwrap_or("default");
            hello.arg("AUTH").arg(user).arg(servers.password.as_deref().unwrap_or_default());
        }
        let server = Fields(self.query(&hello).await?);
        let version: Vec<u32> = server.text("version").split('.').filter_map(|part| part.parse().ok()).collect();
        let refuse =
            |what: &str, hint| Err(SendError::new(ErrorKind::Denied, format!("{} {what}", self.node)).hint(hint));
        if server.text("mode") == "sentinel" {
            return refuse("is a Sentinel", "list the primary and its replicas instead; the relay follows a failover");
        }
        if version[..] < MIN_VERSION[..] {
            return refuse(&format!("runs version {}", server.text("version")), "use Redis 7.0 or later");
        }
        if *database > 0 {
            self.query::<()>(redis::cmd("SELECT").arg(database)).await?;
        }
        self.is_primary = server.text("role") == "master";
        self.is_cluster = server.text("mode") == "cluster";
        self.deduplicates = server.text("server") == "redis" && version[..] >= DEDUPLICATING_VERSION[..];
        Ok(self)
    }

    pub(super) async fn probe(&self) -> Result<(), SendError> {
        let is_primary = Fields(self.query(redis::cmd("HELLO").arg(2)).await?).text("role") == "master";
        if is_primary == self.is_primary { Ok(()) } else { Err(lost(&self.node, &"its role has changed")) }
    }

    /// Returns one reply for each command.
    pub(super) async fn exchange(&self, commands: &Pipeline) -> Result<Vec<Value>, SendError> {
        let replies = async {
            let replies = self.connection.clone().send_packed_commands(commands, 0, commands.len()).await;
            replies.map_err(|error| lost(&self.node, &error))
        };
        self.node.answer_within(self.options.timeout + REPLY_GRACE, replies).await
    }

    pub(super) async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, Failure> {
        let mut replies = self.exchange(redis::pipe().add_command(command.clone())).await?;
        reply(&self.node, replies.pop().unwrap_or(Value::Nil))
    }

    /// Returns a setting, unless the user or the service does not allow `CONFIG GET`.
    pub(super) async fn setting(&self, name: &str) -> Option<String> {
        self.query::<Vec<String>>(redis::cmd("CONFIG").arg("GET").arg(name)).await.ok()?.pop()
    }
}
