//! Writes the shell commands that create an exchange and a queue.
//!
//! They call the management API, because the two versions of `rabbitmqadmin` have different arguments.

use serde_json::{Value, json};

use super::management::escaped;
use super::options::{Options, virtual_host};

pub(super) fn exchange(options: &Options, name: &str) -> String {
    curl(options, "PUT", "exchanges", &escaped(name), &json!({"type": "topic", "durable": true}))
}

/// Without a routing key, the queue takes all messages of the exchange.
pub(super) fn queue(options: &Options, exchange: &str, routing_key: Option<&str>) -> String {
    let name = escaped(routing_key.unwrap_or(exchange));
    let settings = json!({"durable": true, "arguments": {"x-queue-type": "quorum", "x-delivery-limit": -1}});
    let create = curl(options, "PUT", "queues", &name, &settings);
    // The default exchange routes by the queue's name.
    if exchange.is_empty() {
        return create;
    }
    let path = format!("e/{}/q/{name}", escaped(exchange));
    let bind = curl(options, "POST", "bindings", &path, &json!({"routing_key": routing_key.unwrap_or("#")}));
    format!("{create} && {bind}")
}

fn curl(options: &Options, method: &str, kind: &str, path: &str, body: &Value) -> String {
    let servers = &options.servers;
    let usual = || format!("http://{}:15672", servers.nodes[0].host);
    let server = options.management.as_ref().map_or_else(usual, ToString::to_string);
    // The relay's own user should not be allowed to declare anything.
    let user = if servers.username.is_some() { "ADMINISTRATOR" } else { "guest:guest" };
    format!(
        "curl -fsS -u {user} -X {method} {}/api/{kind}/{}/{path} --json '{}'",
        server.trim_end_matches('/').trim_end_matches("/api"),
        escaped(virtual_host(servers)),
        body.to_string().replace('\'', r"\u0027")
    )
}
