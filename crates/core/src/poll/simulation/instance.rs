//! A simulated process: a poller, its client and its database requests. It can crash, freeze and stop.

use std::collections::BTreeSet;
use std::time::Duration;

use super::super::{Grant, Outcomes, Poller, Request, Rows};
use super::World;
use super::broker::Client;
use super::table::FLAKY_TOPIC;
use crate::codes;
use crate::pause::Paused;
use crate::port::Delivery;
use crate::problem::Problem;
use crate::time::Moment;

/// The result of a request, which is `None` if it failed.
enum Response {
    Leased(Option<(Grant, Paused)>),
    Read(Option<Vec<Rows>>),
    Written(Option<Vec<u8>>),
    Swept(Option<Sweep>),
    /// Held outcomes were written again. The buckets are those that were fenced.
    Retried(Vec<Outcomes>, Vec<u8>),
}

struct Sweep {
    has_released: bool,
    dead: u64,
    retrying: u64,
}

pub(super) struct Instance {
    id: u64,
    poller: Poller,
    client: Client,
    /// The rows that were acknowledged since a write was last fenced.
    acknowledged: BTreeSet<u64>,
    /// Requests with the time at which the server executes them, and whether the client still waits for them.
    requests: Vec<(Moment, Request, bool)>,
    responses: Vec<(Moment, Response)>,
    /// Outcomes whose rows another transaction has locked. The poller takes them to be written.
    held: Vec<Outcomes>,
    /// Whether a lookup has found the flaky topic closed, and none has found it open since.
    has_closed_topic: bool,
    /// The pause that the last lease request has read.
    paused: Paused,
    frozen_until: Moment,
    /// The poller's last deadline. As in the driver, the poller runs only then, or when something has happened.
    wakes_at: Moment,
}

impl Instance {
    pub(super) fn start(world: &mut World) -> Self {
        let (id, now) = (world.random.next(), world.now);
        let poller = Poller::new(world.settings.clone(), id, now);
        let (requests, responses) = (Vec::new(), Vec::new());
        Self {
            id,
            poller,
            client: Client::default(),
            acknowledged: BTreeSet::new(),
            requests,
            responses,
            held: Vec::new(),
            has_closed_topic: false,
            paused: Paused::default(),
            frozen_until: now,
            wakes_at: now,
        }
    }

    pub(super) fn step(&mut self, world: &mut World) {
        let now = world.now;
        for (_, request, is_awaited) in self.requests.extract_if(.., |(at, ..)| *at <= now).collect::<Vec<_>>() {
            let response = self.execute(&request, world);
            self.responses.extend(is_awaited.then(|| (world.soon(10), response)));
        }
        if !self.held.is_empty() && world.random.one_in(200) {
            self.retry_held(world);
        }
        if world.fault(700) {
            world.note("freeze");
            self.frozen_until = world.soon(8000);
        } else if world.fault(900) || self.poller.is_stopped() {
            world.note(if self.poller.is_stopped() { "graceful stop" } else { "crash" });
            *self = Self::start(world);
        } else if world.fault(900) && !self.poller.is_stopping() {
            self.poller.stop();
        }
        if now >= self.frozen_until {
            self.run(world);
        }
    }

    fn run(&mut self, world: &mut World) {
        let now = world.now;
        let deliveries = self.client.step(world);
        let responses: Vec<_> = self.responses.extract_if(.., |(at, _)| *at <= now).collect();
        if deliveries.is_empty() && responses.is_empty() && now < self.wakes_at {
            return;
        }
        for delivery in deliveries {
            self.report(delivery, world);
        }
        for (_, response) in responses {
            self.respond(response, world);
        }
        let poller = &mut self.poller;
        poller.set_sink_reachable(!world.broker.is_down);
        if world.broker.is_down {
            world.note("unreachable sink");
        }
        poller.publish(now, |ticket, record| self.client.publish(ticket, record));
        while poller.take_reset(now) {
            poller.sink_reset(self.client.reset(world), now);
            poller.publish(now, |ticket, record| self.client.publish(ticket, record));
        }
        while let Some(request) = poller.next_request(now) {
            if let Request::Read(read) = &request
                && world.settings.is_ordered
                && self.client.has_record_of(&read.buckets, world)
            {
                world.note("read beside a slow key");
            }
            if world.fault(40) {
                // The connection breaks. The server may still execute the statement, even after the retry.
                self.responses.push((world.soon(300), failure(&request)));
                self.requests.extend(world.random.one_in(2).then(|| (world.soon(2000), request, false)));
                world.note("late statement");
            } else {
                self.requests.push((world.soon(10), request, true));
            }
        }
        self.wakes_at = poller.deadline(now);
        assert_eq!(poller.fatal(), None);
        if poller.has_applied_pause() {
            assert!(!self.client.has_paused_record(&self.paused), "a record was in flight in a confirmed pause");
            if self.paused.everything {
                world.note("paused relay");
            }
        }
        assert!(poller.status(now).pending.records <= world.settings.limits.records);
    }

    fn report(&mut self, delivery: Delivery, world: &World) {
        // The driver reads the row first, for its log and its metrics.
        let row_id = self.poller.row(delivery.ticket).map(|row| row.id);
        let Some(record) = self.poller.delivered(delivery, world.now) else { return };
        let id = record.identity.ordinal;
        assert_eq!(row_id, Some(id.cast_signed()), "the ticket named another row");
        let is_first = self.acknowledged.insert(id);
        assert!(is_first || !world.settings.is_ordered, "one instance published row {id} twice under its lease");
    }

    fn respond(&mut self, response: Response, world: &mut World) {
        let now = world.now;
        match response {
            Response::Leased(None) => self.poller.leased(None),
            Response::Leased(Some((grant, paused))) => {
                self.paused.clone_from(&paused);
                self.poller.set_pause(paused, now);
                self.poller.leased(Some(grant));
            }
            Response::Read(rows) => {
                self.look_up_topic(world);
                let server_time = Duration::from_millis(world.random.pick(&[0, 1, 20]));
                self.poller.read_took(server_time, rows.as_deref().unwrap_or_default(), now);
                self.poller.read(rows, now);
            }
            Response::Written(fenced) => {
                if fenced.as_ref().is_some_and(|buckets| !buckets.is_empty()) {
                    self.acknowledged.clear();
                }
                self.poller.written(fenced.as_deref(), now);
            }
            Response::Swept(sweep) => {
                if let Some(Sweep { has_released: false, dead, retrying }) = sweep {
                    self.poller.counted(dead, retrying, &self.held);
                }
                self.poller.swept(sweep.map(|sweep| sweep.has_released), now);
            }
            Response::Retried(outcomes, fenced) => self.poller.retried(&outcomes, &fenced),
        }
    }

    /// Asks the broker about the flaky topic, as the driver does for a sink with topics. An answer may be stale.
    fn look_up_topic(&mut self, world: &mut World) {
        if world.settings.isolates_keys || world.random.one_in(2) {
            return;
        }
        if world.broker.is_flaky_topic_closed {
            world.note("closed topic");
            self.has_closed_topic = true;
            let closed = Problem::new(codes::TOPIC_MISSING, "closed");
            self.poller.close_topic(FLAKY_TOPIC.into(), closed, world.random.one_in(2), world.now);
        } else if self.has_closed_topic {
            self.has_closed_topic = false;
            self.poller.open_topic(FLAKY_TOPIC);
        }
    }

    fn execute(&mut self, request: &Request, world: &mut World) -> Response {
        match request {
            Request::Lease(released) => self.lease(released, Duration::ZERO, world),
            Request::IdleLease(age) => self.lease(&[], *age, world),
            Request::Read(read) => {
                let held: Vec<i64> = self.held.iter().flat_map(|outcomes| outcomes.sent.clone()).collect();
                Response::Read(Some(world.table.read(read, &held, world.now)))
            }
            Request::Write(all) => {
                let mut fenced = Vec::new();
                for outcomes in all {
                    let has_only_sent_rows = outcomes.sent.len() == outcomes.len();
                    if has_only_sent_rows && !world.table.is_fenced(outcomes) && world.fault(10) {
                        world.note("held outcome");
                        self.held.push(outcomes.clone());
                    } else if !write(outcomes, world) {
                        fenced.push(outcomes.bucket);
                    }
                }
                Response::Written(Some(fenced))
            }
            Request::Sweep => {
                let has_released = world.table.sweep(&self.paused, world.now);
                let dead = world.table.dead_rows();
                let retrying = world.table.retrying_rows();
                Response::Swept(Some(Sweep { has_released, dead, retrying }))
            }
        }
    }

    fn lease(&self, released: &[u8], renewal_age: Duration, world: &mut World) -> Response {
        let grant = world.table.lease(self.id, released, renewal_age, world.now);
        Response::Leased(Some((grant, world.paused.clone())))
    }

    /// Writes the oldest held outcomes, because their rows are no longer locked.
    fn retry_held(&mut self, world: &mut World) {
        let outcomes = self.held.remove(0);
        let mut fenced = Vec::new();
        if !write(&outcomes, world) {
            world.note("fenced retry");
            fenced.push(outcomes.bucket);
            self.acknowledged.clear();
        }
        self.responses.push((world.now, Response::Retried(vec![outcomes], fenced)));
    }
}

/// Checks and stores outcomes. Returns whether their token was valid.
fn write(outcomes: &Outcomes, world: &mut World) -> bool {
    for id in &outcomes.sent {
        assert!(world.broker.delivered.contains(id), "row {id} is marked as sent, but was not delivered");
    }
    for failed in &outcomes.failed {
        let only_waits = world.settings.isolates_keys && failed.retry_after.is_some();
        let has_cause = only_waits || world.table.row(failed.id).may_fail;
        assert!(has_cause, "row {} failed without a cause: {}", failed.id, failed.problem);
        if failed.problem.to_string().contains("dead_letter.flood_limit") {
            world.note("flood limit");
        }
        if failed.problem.code == codes::PAUSED {
            world.note("paused row");
        }
        world.note(if failed.retry_after.is_some() { "retried row" } else { "dead row" });
    }
    outcomes.parked.iter().for_each(|_| world.note("parked row"));
    let is_valid = world.table.write(outcomes, world.now);
    if !is_valid {
        world.note("fenced write");
    }
    is_valid
}

fn failure(request: &Request) -> Response {
    match request {
        Request::Lease(_) | Request::IdleLease(_) => Response::Leased(None),
        Request::Read(_) => Response::Read(None),
        Request::Write(_) => Response::Written(None),
        Request::Sweep => Response::Swept(None),
    }
}
