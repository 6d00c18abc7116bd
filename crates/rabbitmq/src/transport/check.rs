//! Finds the exchanges, bindings and queues that would hold or lose events.

use std::collections::{BTreeMap, BTreeSet};

use amq_protocol::frame::AMQPFrame;
use amq_protocol::protocol::AMQPClass;
use amq_protocol::protocol::exchange::{AMQPMethod, Declare};
use amq_protocol::types::ShortString;
use serde_json::Value;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_http::Uri;
use walpost_sink::{SendError, blocked, closed_route, is_loopback, unsafe_setting, untested};

use super::channels::{Answer, Request};
use super::frames::Encoded;
use super::management::Management;
use super::options::{AMQPS, Options};
use super::queue::Queue;
use super::{Broker, NOT_FOUND, declare};

const MANAGEMENT_KEY: &str = "sink.rabbitmq.management_url";

/// An exchange, and a routing key if it is known.
type Route = (String, Option<String>);

pub(super) async fn findings(broker: &Broker, topics: &[String]) -> Result<Vec<Finding>, SendError> {
    let options = &*broker.options;
    let mut findings = Vec::from_iter(options.servers.exposure(AMQPS));
    if walpost_sink::is_older(&broker.version, [3, 10]) {
        let message = format!("the server has version {}, which walpost does not support", broker.version);
        findings.push(unsafe_setting("sink.rabbitmq", &message, "upgrade to RabbitMQ 3.10 or later"));
    }
    let mut routes = routes(options, topics);
    for exchange in routes.iter().map(|(exchange, _)| exchange.clone()).collect::<BTreeSet<_>>() {
        if !exchange.is_empty() && is_missing(broker, &exchange).await? {
            let create = declare::exchange(options, &exchange);
            let bind = declare::queue(options, &exchange, None);
            let remedy = Hint::new("correct sink.rabbitmq.exchange, or create it with a queue: ")
                .shell(format!("{create} && {bind}"));
            findings.push(closed_route(Subject::other(format!("exchange {exchange:?}")), "it does not exist", remedy));
            routes.retain(|(other, _)| *other != exchange);
        }
    }
    let Some(url) = &options.management else {
        let note = "the bindings, the queues' settings and the write permission were not checked";
        findings.push(untested("sink.rabbitmq", note, "set management_url for the first two"));
        return Ok(findings);
    };
    findings.push(untested("sink.rabbitmq", "only an event can test the write permission", ""));
    if url.scheme_str() == Some("http") && !url.host().is_some_and(is_loopback) {
        findings.push(unsafe_setting(MANAGEMENT_KEY, "the password travels unencrypted", "use https"));
    }
    if let Err(cause) = check_routes(options, url, &routes, &mut findings).await {
        let remedy = "check the URL, and give the user the tag management";
        findings.push(unsafe_setting(MANAGEMENT_KEY, &format!("cannot check the queues: {cause}"), remedy));
    }
    Ok(findings)
}

fn routes(options: &Options, topics: &[String]) -> BTreeSet<Route> {
    if topics.is_empty() {
        return options.exchange.fixed().map(|exchange| (exchange.to_owned(), None)).into_iter().collect();
    }
    let mut routes = BTreeSet::new();
    for topic in topics {
        // A placeholder that is left stands for a key or a type.
        let known = |key: String| Some(key).filter(|key| !key.contains('{'));
        let routing_keys = options.routing_key.all_for_topic(topic).into_iter().map(known);
        routes.extend(routing_keys.map(|key| (options.exchange.for_topic(topic), key)));
    }
    routes
}

/// Some versions deny a passive declaration to a user who may only write, which proves nothing.
async fn is_missing(broker: &Broker, exchange: &str) -> Result<bool, SendError> {
    let declare = Declare { exchange: ShortString::truncated(exchange), passive: true, ..Declare::default() };
    let mut frames = Encoded::default();
    let encoded = frames.push(&AMQPFrame::Method(1, AMQPClass::Exchange(AMQPMethod::Declare(declare))));
    encoded.map_err(|_| SendError::unfit("AMQP cannot encode the name of its exchange"))?;
    let answer = broker.ask_alone(Request { frames, id: None }).await?;
    Ok(matches!(answer, Answer::Closed { reason, .. } if reason.reply_code == NOT_FOUND))
}

async fn check_routes(
    options: &Options,
    url: &Uri,
    routes: &BTreeSet<Route>,
    findings: &mut Vec<Finding>,
) -> Result<(), String> {
    let mut topology = Topology { management: Management::open(options, url).await?, exchanges: BTreeMap::new() };
    if topology.management.has_alarm().await {
        findings.push(blocked("sink.rabbitmq", "an alarm blocks all publishers", "free memory or disk space"));
    }
    let mut queues = BTreeMap::new();
    for (exchange, routing_key) in routes {
        let reached = topology.queues(exchange, routing_key.as_deref()).await?;
        if reached.is_empty() {
            let key =
                routing_key.as_ref().map_or("any routing key".to_owned(), |key| format!("the routing key {key:?}"));
            let bind = declare::queue(options, exchange, routing_key.as_deref());
            let remedy = Hint::new("give the exchange an alternate exchange, or bind a queue: ").shell(bind);
            findings.push(closed_route(
                Subject::other(format!("exchange {exchange:?}")),
                &format!("no queue takes {key}"),
                remedy,
            ));
        }
        queues.extend(reached.into_iter().map(|queue| (queue, routing_key.clone())));
    }
    for (name, _) in topology.exchanges.iter().filter(|(_, exchange)| exchange.settings["durable"] == false) {
        let warning = "a restart of the broker can remove it with its bindings";
        findings.push(unsafe_setting(Subject::other(format!("exchange {name:?}")), warning, "make it durable"));
    }
    let mut checked = BTreeSet::new();
    while let Some((name, routing_key)) = queues.pop_first() {
        if !checked.insert(name.clone()) {
            continue;
        }
        let settings = topology.management.get("queues", &name, "").await?;
        let queue = Queue { settings, limits_deliveries: topology.management.limits_deliveries };
        if queue.is_full() {
            findings.push(blocked(
                Subject::other(format!("queue {name:?}")),
                "it is full",
                "consume its events, or raise its limit",
            ));
        }
        let mut keeps_dead_letters = false;
        if let Some(exchange) = queue.text("dead-letter-exchange").filter(|_| queue.can_drop()) {
            let routing_key = queue.text("dead-letter-routing-key").map(str::to_owned).or(routing_key);
            let mut reached = topology.queues(exchange, routing_key.as_deref()).await?;
            reached.remove(&name);
            keeps_dead_letters = !reached.is_empty();
            // Those queues can lose the events too.
            queues.extend(reached.into_iter().map(|other| (other, routing_key.clone())));
        }
        for (warning, remedy) in queue.risks(keeps_dead_letters) {
            findings.push(unsafe_setting(Subject::other(format!("queue {name:?}")), warning, remedy));
        }
    }
    Ok(())
}

struct Topology<'a> {
    management: Management<'a>,
    exchanges: BTreeMap<String, Exchange>,
}

struct Exchange {
    settings: Value,
    bindings: Value,
    alternate: Option<String>,
}

impl Topology<'_> {
    /// Returns the queues that a message may reach, directly or through other exchanges.
    async fn queues(&mut self, first: &str, routing_key: Option<&str>) -> Result<BTreeSet<String>, String> {
        let mut queues = BTreeSet::new();
        let mut visited = BTreeSet::new();
        let mut unvisited = vec![first.to_owned()];
        while let Some(name) = unvisited.pop() {
            if !visited.insert(name.clone()) {
                continue;
            }
            let exchange = self.exchange(&name).await?;
            let bindings = exchange.bindings.as_array().into_iter().flatten();
            let bindings: Vec<_> = bindings.filter(|binding| exchange.may_match(binding, routing_key)).collect();
            unvisited.extend(exchange.alternate.clone().filter(|_| bindings.is_empty()));
            for binding in bindings {
                let destination = binding["destination"].as_str().map(str::to_owned);
                match binding["destination_type"].as_str() {
                    Some("queue") => queues.extend(destination),
                    _ => unvisited.extend(destination),
                }
            }
        }
        Ok(queues)
    }

    async fn exchange(&mut self, name: &str) -> Result<&Exchange, String> {
        let name = if name.is_empty() { "amq.default" } else { name };
        if !self.exchanges.contains_key(name) {
            let settings = self.management.get("exchanges", name, "").await?;
            let bindings = self.management.get("exchanges", name, "/bindings/source").await?;
            let mut alternate = settings["arguments"]["alternate-exchange"].clone();
            if let Some(policy) = settings["policy"].as_str().filter(|_| alternate.is_null()) {
                // Unlike a single policy, their list needs no further tag.
                let policies = self.management.get("policies", "", "").await?;
                let policy = policies.as_array().into_iter().flatten().find(|other| other["name"] == policy);
                alternate = policy.map(|policy| policy["definition"]["alternate-exchange"].clone()).unwrap_or_default();
            }
            let alternate = alternate.as_str().map(str::to_owned);
            self.exchanges.insert(name.to_owned(), Exchange { settings, bindings, alternate });
        }
        Ok(&self.exchanges[name])
    }
}

impl Exchange {
    fn may_match(&self, binding: &Value, routing_key: Option<&str>) -> bool {
        let pattern = binding["routing_key"].as_str().unwrap_or_default();
        match self.settings["type"].as_str().zip(routing_key) {
            Some(("direct", key)) => pattern == key,
            Some(("topic", key)) => matches_topic(pattern, key),
            _ => true,
        }
    }
}

/// `*` stands for one word, and `#` for any number of them.
fn matches_topic(pattern: &str, key: &str) -> bool {
    let words: Vec<&str> = key.split('.').collect();
    // The numbers of words that the pattern so far can have consumed.
    let mut consumed = vec![0];
    for part in pattern.split('.') {
        let is_next = |count: &usize| words.get(*count).is_some_and(|word| part == "*" || part == *word);
        consumed = match consumed.first() {
            Some(&least) if part == "#" => (least..=words.len()).collect(),
            _ => consumed.into_iter().filter(is_next).map(|count| count + 1).collect(),
        };
    }
    consumed.contains(&words.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_patterns_match_whole_words() {
        for pattern in ["#", "a.b.c", "a.*.c", "a.#", "#.c", "a.b.#.c.#"] {
            assert!(matches_topic(pattern, "a.b.c"), "{pattern}");
        }
        for pattern in ["", "*", "a.*", "a.b.c.*", "b.#", "#.b", "a.b.c*"] {
            assert!(!matches_topic(pattern, "a.b.c"), "{pattern}");
        }
    }
}
