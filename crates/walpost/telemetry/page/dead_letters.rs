//! Caches the list of dead letters for the status page.
//!
//! The DLQ is read only while a client asks for it, and by one thread at a time. A request never waits for that thread,
//! so a slow store cannot delay the page or the probes.

use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use walpost_core::time::Moment;

use super::report::Listing;

/// An expired listing is still shown while its successor loads, but for no longer than this.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

pub(crate) struct ListingCache {
    max_age: Duration,
    load: Arc<dyn Fn() -> Listing + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The last listing, and when it was complete.
    cached: Option<(Listing, Moment)>,
    loader: Option<JoinHandle<(Listing, Moment)>>,
}

impl ListingCache {
    /// `load` may block, and must have its own timeout.
    pub(crate) fn new(max_age: Duration, load: impl Fn() -> Listing + Send + Sync + 'static) -> Self {
        Self { max_age, load: Arc::new(load), state: Mutex::default() }
    }

    /// Returns a recent listing if there is one, and starts to load a new one if it has expired.
    pub(super) fn get(&self, now: Moment) -> Option<Listing> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(loader) = state.loader.take_if(|loader| loader.is_finished()) {
            state.cached = loader.join().ok();
        }
        if state.loader.is_none() && state.cached.as_ref().is_none_or(|(_, at)| now.since(*at) >= self.max_age) {
            let (load, started) = (Arc::clone(&self.load), Instant::now());
            let timed_load = move || (load(), Moment::since_origin(now.elapsed() + started.elapsed()));
            // If no thread can be created, the next request tries again.
            state.loader = thread::Builder::new().name("dlq-listing".to_owned()).spawn(timed_load).ok();
        }
        let (listing, at) = state.cached.as_ref()?;
        (now.since(*at) < self.max_age + GRACE_PERIOD).then(|| listing.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use walpost_testkit::servers::wait_until;

    use super::*;

    #[test]
    fn loads_once_per_period_without_blocking_requests() {
        const HOUR: Duration = Duration::from_secs(3600);
        let (results, receiver) = mpsc::channel::<&str>();
        let receiver = Mutex::new(receiver);
        let load = move || Listing { rows: Vec::new(), error: receiver.lock().unwrap().recv().ok().map(str::to_owned) };
        let cache = ListingCache::new(HOUR, load);
        let get = |time| cache.get(Moment::since_origin(time)).and_then(|listing| listing.error);
        let wait_for = |time, text| wait_until(text, Duration::from_secs(60), || get(time).as_deref() == Some(text));
        (0..5).for_each(|_| assert_eq!(get(Duration::ZERO), None));
        results.send("first").unwrap();
        wait_for(Duration::ZERO, "first").unwrap();
        assert_eq!(get(HOUR / 2).as_deref(), Some("first"));
        assert!(cache.state.lock().unwrap().loader.is_none());
        assert_eq!(get(2 * HOUR), None, "the listing is too old to show");
        results.send("second").unwrap();
        wait_for(2 * HOUR, "second").unwrap();
    }
}
