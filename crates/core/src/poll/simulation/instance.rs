//! A simulated process: a poller, its client and its database requests. It can crash, freeze and stop.

use std::collections::BTreeSet;

use super::super::{Grant, Outcomes, Poller, Request, Rows};
use super::World;
use super::broker::Client;
use crate::time::Moment;

/// The result of a request, which is `None` if it failed.
enum Response {
    Leased(Option<Grant>),
    Read(Option<Vec<Rows>>),
    Written(Option<Vec<u8>>),
    Swept(Option<bool>),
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
        if world.fault(700) {
            world.note("freeze");
            self.frozen_until = world.soon(8000);
        } else if world.fault(900) || self.poller.is_stopped() {
            world.note(if self.poller.is_stopped() { "graceful stop" } else { "crash" });
            *self = Self::start(world);
        } else if world.fault(900) {
            self.poller.stop();
        }
        if now >= self.frozen_until {
            self.run(world);
        }
    }

    fn run(&mut self, world: &mut World) {
        let (now, poller) = (world.now, &mut self.poller);
        let deliveries = self.client.step(world);
        let responses: Vec<_> = self.responses.extract_if(.., |(at, _)| *at <= now).collect();
        if deliveries.is_empty() && responses.is_empty() && now < self.wakes_at {
            return;
        }
        for delivery in deliveries {
            if let Some(record) = poller.delivered(delivery, now) {
                let id = record.identity.ordinal;
                let is_first = self.acknowledged.insert(id);
                assert!(
                    is_first || !world.settings.is_ordered,
                    "one instance published row {id} twice under its lease"
                );
            }
        }
        for (_, response) in responses {
            match response {
                Response::Leased(grant) => poller.leased(grant),
                Response::Read(rows) => poller.read(rows, now),
                Response::Written(fenced) => {
                    if fenced.as_ref().is_some_and(|buckets| !buckets.is_empty()) {
                        self.acknowledged.clear();
                    }
                    poller.written(fenced.as_deref(), now);
                }
                Response::Swept(has_released) => poller.swept(has_released, now),
            }
        }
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
        assert!(poller.status(now).pending.records <= world.settings.limits.records);
    }

    fn execute(&self, request: &Request, world: &mut World) -> Response {
        match request {
            Request::Lease(released) => Response::Leased(Some(world.table.lease(self.id, released, world.now))),
            Request::Read(read) => Response::Read(Some(world.table.read(read, world.now))),
            Request::Write(outcomes) => {
                let fenced = outcomes.iter().filter(|outcomes| !write(outcomes, world));
                Response::Written(Some(fenced.map(|outcomes| outcomes.bucket).collect()))
            }
            Request::Sweep => Response::Swept(Some(world.table.sweep())),
        }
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
        assert!(has_cause, "row {} failed without a cause: {}", failed.id, failed.reason);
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
        Request::Lease(_) => Response::Leased(None),
        Request::Read(_) => Response::Read(None),
        Request::Write(_) => Response::Written(None),
        Request::Sweep => Response::Swept(None),
    }
}
