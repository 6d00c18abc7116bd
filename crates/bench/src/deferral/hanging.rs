//! Measures what a webhook path that never answers costs another topic.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Instant, SystemTime};

use anyhow::{Context as _, Result};
use walpost_testkit::destinations::{HttpServer, Reply};
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::wait_until;

use super::{LATE_ROUTE, Route, mixed_routes, other_events, other_events_before, row};
use crate::TIMEOUT;
use crate::contestant::Contestant;
use crate::destinations::{relay, webhook};
use crate::outbox::{Outbox, number_of};
use crate::report::Metric;
use crate::steady::latency;
use crate::steady::traffic::Traffic;
use crate::testbed::Testbed;
use crate::topics::Arrival;
use crate::workload::Pace;

/// The first arrival of each event of the other topic.
type Arrivals = Arc<Mutex<Vec<Option<Arrival>>>>;

/// Returns the p99 of the other topic in milliseconds. The late topic's path hangs if its route is closed.
pub(super) fn p99_beside(testbed: &Testbed, pace: Pace, route: Route) -> Result<f64> {
    let arrivals = Arc::new(Mutex::new(vec![None; other_events_before(pace.events) as usize]));
    let server = receiver(route, Arc::clone(&arrivals))?;
    let url = format!("'http://127.0.0.1:{}/{{topic}}'", server.port());
    let outbox = Outbox::create(testbed)?;
    let walpost = relay::init(testbed, &outbox, Contestant::Deferring, |config| {
        webhook::configure(config, server.port()).set("sink.webhook", "url", &url)
    })?;
    let running = walpost.start()?;
    wait_until("the stream", TIMEOUT, || running.log().says("[streaming]")).with_context(|| running.log())?;
    let traffic = Traffic::of_one_topic(outbox.database.url(), pace, None).with_row(&row(&mixed_routes()));
    let written = other_events(traffic.write()?);
    let all_arrivals = || -> Option<Vec<Arrival>> {
        arrivals.lock().unwrap_or_else(PoisonError::into_inner).iter().copied().collect()
    };
    wait_until("the other topic's events", TIMEOUT, || all_arrivals().is_some()).with_context(|| running.log())?;
    latency::measure(&written, &all_arrivals().unwrap_or_default()).get(Metric::P99Ms).context("no event was measured")
}

fn receiver(route: Route, arrivals: Arrivals) -> Result<HttpServer> {
    Ok(HttpServer::start(move |request| {
        if request.uri().path().ends_with(LATE_ROUTE) {
            return if route == Route::Closed { Reply::Never } else { Reply::Status(204) };
        }
        let arrival = Arrival { appended: SystemTime::now(), received: Instant::now() };
        let mut arrivals = arrivals.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(number) = number_of(request.body()).and_then(|number| u32::try_from(number).ok())
            && let Some(first) = arrivals.get_mut(other_events_before(number) as usize)
        {
            first.get_or_insert(arrival);
        }
        Reply::Status(204)
    })?)
}
