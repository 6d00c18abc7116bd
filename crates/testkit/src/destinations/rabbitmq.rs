//! RabbitMQ, with one topic exchange and a quorum queue for each topic.

mod consumer;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::sync::Mutex;

use consumer::Consumer;
use serde_json::{Value, json};

use super::client::{self, failed, lock, retry};
use super::{Message, Nodes, OVERSIZED, PASSWORD, Publisher, Server, USER};
use crate::consumer::Received;
use crate::failure::Error;
use crate::relay::Config;
use crate::servers::{Scratch, Service, Tool, ports, run};

/// Keeps Erlang's distribution on the loopback address, and its idle schedulers from spinning.
const ERLANG_FLAGS: &str =
    "-kernel inet_dist_use_interface {127,0,0,1} -start_epmd false +sbwt none +sbwtdcpu none +sbwtdio none";

/// The login `guest:guest`.
const ADMINISTRATOR: &str = "authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\ncontent-type: application/json\r\n";

/// One or three nodes with the management plugin. The exchange is `events`.
pub struct RabbitMq {
    consumers: Mutex<BTreeMap<String, Consumer>>,
    nodes: Vec<Service>,
    management_ports: Vec<u16>,
    tls_port: u16,
    port_mapper: Service,
    dir: Scratch,
}

impl RabbitMq {
    /// Starts the nodes, with further lines for `rabbitmq.conf`.
    ///
    /// # Errors
    ///
    /// Fails if RabbitMQ cannot be installed, or does not start.
    pub fn start(nodes: Nodes, settings: &str) -> Result<Self, Error> {
        let dir = Scratch::new("rabbitmq")?;
        let cookie = dir.path().join(".erlang.cookie");
        fs::write(&cookie, "test").map_err(failed)?;
        fs::set_permissions(cookie, fs::Permissions::from_mode(0o400)).map_err(failed)?;
        let stomp = if settings.contains("stomp.") { ", rabbitmq_stomp" } else { "" };
        let plugins = format!("[rabbitmq_management, rabbitmq_auth_mechanism_ssl{stomp}].");
        fs::write(dir.path().join("plugins"), plugins).map_err(failed)?;
        let port = ports::free()?;
        let mut epmd = Command::new(Tool::RABBITMQ.path()?.with_file_name("epmd"));
        epmd.args(["-address", "127.0.0.1", "-port", &port.to_string()]);
        let port_mapper = Service::spawn("epmd", epmd, dir.path().into(), port)?;
        let mut server = Self {
            consumers: Mutex::default(),
            nodes: Vec::new(),
            management_ports: Vec::new(),
            tls_port: ports::free()?,
            port_mapper,
            dir,
        };
        for number in 0..if nodes == Nodes::One { 1 } else { 3 } {
            server.add_node(number, settings)?;
        }
        server.manage(&format!("PUT users/{USER}"), &json!({"password": PASSWORD, "tags": "management"}))?;
        server.manage(&format!("PUT permissions/%2F/{USER}"), &json!({"configure": "", "write": ".*", "read": ""}))?;
        server.manage("PUT exchanges/%2F/events", &json!({"type": "topic", "durable": true}))?;
        Ok(server)
    }

    /// Starts a node, which joins the earlier ones.
    fn add_node(&mut self, number: usize, settings: &str) -> Result<(), Error> {
        let port = ports::free()?;
        let management_port = ports::free()?;
        let mut lines = vec![
            format!("listeners.tcp.1 = 127.0.0.1:{port}"),
            format!("management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {management_port}"),
            format!("{}\n", settings.replace("TLS_PORT", &self.tls_port.to_string())),
        ];
        lines.extend((0..=number).map(|n| format!("cluster_formation.classic_config.nodes.{n} = r{n}@localhost\n")));
        let path = |name: &str| self.dir.path().join(name);
        let config = path(&format!("{number}.conf"));
        fs::write(&config, lines.join("\n")).map_err(failed)?;
        let mut command = self.program("rabbitmq-server", number)?;
        // With this variable, the script replaces itself with the server.
        command.env("RUNNING_UNDER_SYSTEMD", "true").env("RABBITMQ_LOGS", "-");
        command.env("RABBITMQ_CONFIG_FILE", config).env("RABBITMQ_DIST_PORT", ports::free()?.to_string());
        command.env("RABBITMQ_MNESIA_BASE", path("data")).env("RABBITMQ_LOG_BASE", path("log"));
        command.env("RABBITMQ_ENABLED_PLUGINS_FILE", path("plugins"));
        self.nodes.push(Service::spawn("RabbitMQ", command, self.dir.path().into(), port)?);
        self.management_ports.push(management_port);
        self.start_again()
    }

    fn program(&self, name: &str, node: usize) -> Result<Command, Error> {
        let programs = Tool::RABBITMQ.path()?.with_file_name("");
        let mut command = Command::new(programs.join("../lib/rabbitmq/sbin").join(name));
        command.env("PATH", format!("{}:/usr/bin:/bin", programs.display())).env("HOME", self.dir.path());
        command.env("ERL_EPMD_PORT", self.port_mapper.port.to_string()).env("ERL_AFLAGS", ERLANG_FLAGS);
        command.env("RABBITMQ_NODENAME", format!("r{node}@localhost"));
        Ok(command)
    }

    /// Runs `rabbitmqctl`, and returns its output.
    ///
    /// # Errors
    ///
    /// Fails if the command does.
    pub fn control(&self, arguments: &[&str]) -> Result<String, Error> {
        let mut command = self.program("rabbitmqctl", self.running_node())?;
        command.args(arguments);
        Ok(run(command, "rabbitmqctl")?)
    }

    /// Calls the management API with a request such as `PUT vhosts/shop`.
    ///
    /// # Errors
    ///
    /// Fails unless the request succeeds in time.
    pub fn manage(&self, request: &str, body: &Value) -> Result<(), Error> {
        let port = self.management_ports[self.running_node()];
        retry(|| match client::http(port, &request.replace(' ', " /api/"), ADMINISTRATOR, &body.to_string())? {
            (200..300, _) => Ok(()),
            (status, answer) => Err(failed(format!("{request}: {status} {answer}"))),
        })
    }

    /// Creates a durable queue with these arguments, and binds it by its name.
    ///
    /// # Errors
    ///
    /// Fails if the broker refuses.
    pub fn create_queue(&self, name: &str, arguments: &Value) -> Result<(), Error> {
        self.manage(&format!("PUT queues/%2F/{name}"), &json!({"durable": true, "arguments": arguments}))?;
        self.manage(&format!("POST bindings/%2F/e/events/q/{name}"), &json!({"routing_key": name}))
    }

    /// Deletes a queue.
    ///
    /// # Errors
    ///
    /// Fails if the broker refuses.
    pub fn delete_queue(&self, name: &str) -> Result<(), Error> {
        lock(&self.consumers).remove(name);
        self.manage(&format!("DELETE queues/%2F/{name}"), &json!({}))
    }

    /// Returns the number of messages in a queue without a consumer.
    ///
    /// # Errors
    ///
    /// Fails if the broker refuses.
    pub fn queue_length(&self, name: &str) -> Result<u32, Error> {
        consumer::queue_length(self.port(), name)
    }

    /// Returns the port that replaces `TLS_PORT` in the settings.
    #[must_use]
    pub fn tls_port(&self) -> u16 {
        self.tls_port
    }

    /// Returns the port of the management API.
    #[must_use]
    pub fn management_port(&self) -> u16 {
        self.management_ports[0]
    }

    /// Returns a publisher of persistent messages.
    ///
    /// # Errors
    ///
    /// Fails if it cannot connect.
    pub fn publisher(port: u16) -> Result<Publisher, Error> {
        consumer::publisher(port)
    }

    fn running_node(&self) -> usize {
        self.nodes.iter().position(Service::is_running).unwrap_or_default()
    }

    /// Returns the node that leads the first queue.
    fn leader(&self) -> Result<usize, Error> {
        let leaders = self.control(&["list_queues", "--silent", "leader"])?;
        let number = leaders.strip_prefix('r').and_then(|rest| rest.split('@').next()?.parse().ok());
        number.ok_or_else(|| failed(format!("no leader in {leaders:?}")))
    }
}

impl Server for RabbitMq {
    fn ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.port).collect()
    }

    fn configure(&self, config: Config, ports: &[u16]) -> Config {
        config
            .sink("rabbitmq")
            .set("sink.rabbitmq", "url", &client::urls("amqp", ports))
            .set("sink.rabbitmq", "exchange", "'events'")
            .set("sink.rabbitmq", "management_url", &format!("'http://127.0.0.1:{}'", self.management_ports[0]))
    }

    fn create_topic(&self, topic: &str) -> Result<(), Error> {
        self.create_queue(
            topic,
            &json!({"x-queue-type": "quorum", "x-single-active-consumer": true, "x-delivery-limit": -1}),
        )
    }

    fn load_divisor(&self) -> u32 {
        4
    }

    /// A channel keeps the limit from the time that it was opened.
    fn limit_size(&self, is_limited: bool) -> Result<(), Error> {
        let bytes = if is_limited { OVERSIZED - 1 } else { 16 << 20 };
        let script = format!(
            r#"rpc:multicall(persistent_term, put, [max_message_size, {bytes}]),
               rabbit_networking:close_all_user_connections(<<"{USER}">>, "new limit")."#
        );
        self.control(&["eval", &script]).map(drop)
    }

    fn take_messages(&self, topic: &str) -> Result<Vec<Message>, Error> {
        let port = self.nodes[self.running_node()].port;
        match lock(&self.consumers).entry(topic.to_owned()) {
            Entry::Occupied(known) => known.into_mut().take(),
            Entry::Vacant(new) => new.insert(retry(|| Consumer::start(port, topic))?).take(),
        }
    }

    fn record_in(&self, message: Message) -> Received {
        client::record(message)
    }

    fn kill(&mut self) -> Result<(), Error> {
        // What the consumers have prefetched goes back to the queues, which must keep it.
        lock(&self.consumers).clear();
        // RabbitMQ writes a new quorum queue's name to disk only after a delay. If it is killed before that, the queue
        // comes back without a leader, and never answers again (rabbitmq-server issue 15725).
        self.control(&["eval", "[rpc:multicall(dets, sync, [Table]) || Table <- dets:all()]."])?;
        let leader = if self.nodes.len() == 1 { 0 } else { retry(|| self.leader())? };
        Ok(self.nodes[leader].kill()?)
    }

    fn hand_over(&mut self) -> Result<(), Error> {
        let next = (retry(|| self.leader())? + 1) % self.nodes.len();
        let script =
            format!("[rabbit_quorum_queue:transfer_leadership(Q, r{next}@localhost) || Q <- rabbit_amqqueue:list()].");
        self.control(&["eval", &script]).map(drop)
    }

    fn start_again(&mut self) -> Result<(), Error> {
        Ok(self.nodes.iter_mut().try_for_each(Service::ensure_ready)?)
    }
}
