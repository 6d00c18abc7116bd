//! Tracks the bucket leases of one instance by its own monotonic clock.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Grant;
use crate::time::Moment;

/// The longest time between two lease requests. It is also how soon the instances notice each other.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);

/// Returns when to stop publishing under a lease or claim that was requested at `requested_at`. The margin lets the
/// sink withdraw its records before another instance takes over.
pub(super) fn valid_until(requested_at: Moment, lease: Duration) -> Moment {
    requested_at.after(usable_part(lease))
}

fn usable_part(lease: Duration) -> Duration {
    lease * 4 / 5
}

/// Returns the age at which an idle instance renews a lease. That leaves it time for two further requests at least.
pub(super) fn idle_renewal_age(lease: Duration) -> Duration {
    (lease * 2 / 5).min(usable_part(lease).saturating_sub(2 * request_interval(lease)))
}

pub(super) fn request_interval(lease: Duration) -> Duration {
    RENEW_INTERVAL.min(lease / 4)
}

#[derive(Debug)]
pub(super) struct Leases {
    duration: Duration,
    tokens: BTreeMap<u8, i64>,
    valid_until: Moment,
    share: usize,
    /// When the outstanding request was made.
    requested_at: Option<Moment>,
    next_at: Moment,
    /// The token that each bucket has lost since the last request. The answer may be older, and still contain it.
    lost: BTreeMap<u8, i64>,
}

impl Leases {
    pub(super) fn new(duration: Duration, now: Moment) -> Self {
        Self {
            duration,
            tokens: BTreeMap::new(),
            valid_until: now,
            share: 0,
            requested_at: None,
            next_at: now,
            lost: BTreeMap::new(),
        }
    }

    /// Returns the token of a bucket whose rows may be published now.
    pub(super) fn token(&self, bucket: u8, now: Moment) -> Option<i64> {
        if now >= self.valid_until {
            return None;
        }
        self.tokens.get(&bucket).copied()
    }

    /// Returns the buckets to read, with their tokens. Buckets beyond the share only finish their batch.
    pub(super) fn readable(&self, now: Moment) -> impl Iterator<Item = (u8, i64)> {
        let count = if now < self.valid_until { self.share } else { 0 };
        self.tokens.iter().map(|(bucket, token)| (*bucket, *token)).take(count)
    }

    /// Returns whether a recent request has succeeded. It has then registered the instance, and read the pause.
    pub(super) fn is_registered(&self, now: Moment) -> bool {
        now < self.valid_until
    }

    pub(super) fn count(&self, now: Moment) -> usize {
        if now < self.valid_until { self.tokens.len() } else { 0 }
    }

    /// Starts a request if one is due, and returns the buckets to give up.
    pub(super) fn request(&mut self, now: Moment, is_idle: impl Fn(u8) -> bool) -> Option<Vec<u8>> {
        let surplus = || self.tokens.keys().copied().skip(self.share);
        let can_release = surplus().next().is_some() && surplus().all(&is_idle);
        if self.requested_at.is_some() || (now < self.next_at && !can_release) {
            return None;
        }
        let released: Vec<u8> = surplus().filter(|bucket| is_idle(*bucket)).collect();
        self.tokens.retain(|bucket, _| !released.contains(bucket));
        self.requested_at = Some(now);
        self.lost.clear();
        Some(released)
    }

    /// Applies the result of a request, which is `None` if it failed.
    pub(super) fn granted(&mut self, grant: Option<Grant>) {
        let Some(requested_at) = self.requested_at.take() else { return };
        self.next_at = requested_at.after(request_interval(self.duration));
        if let Some(Grant { leases, share, age }) = grant {
            self.tokens = leases.into_iter().filter(|(bucket, token)| self.lost.get(bucket) != Some(token)).collect();
            self.share = share;
            self.valid_until = requested_at.after(usable_part(self.duration).saturating_sub(age));
        }
    }

    /// Forgets a lease that another instance has taken.
    pub(super) fn lost(&mut self, bucket: u8, token: i64) {
        self.tokens.retain(|held, current| (*held, *current) != (bucket, token));
        self.lost.insert(bucket, token);
    }

    /// Returns when the next request is due, and when the leases stop being valid.
    pub(super) fn deadlines(&self) -> [Option<Moment>; 2] {
        let next_request = if self.requested_at.is_none() { Some(self.next_at) } else { None };
        [next_request, Some(self.valid_until)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_renewal_does_not_restore_a_lost_lease() {
        let now = Moment::since_origin(Duration::ZERO);
        let mut leases = Leases::new(Duration::from_secs(10), now);
        leases.request(now, |_| true).unwrap();
        leases.lost(0, 7);
        leases.lost(1, 7);
        leases.granted(Some(Grant { leases: vec![(0, 7), (1, 9), (2, 7)], share: 3, age: Duration::ZERO }));
        assert_eq!(Vec::from_iter(leases.readable(now)), [(1, 9), (2, 7)]);
    }

    #[test]
    fn lease_that_was_not_renewed_ends_by_its_age() {
        let at = |seconds| Moment::since_origin(Duration::from_secs(seconds));
        let mut leases = Leases::new(Duration::from_secs(10), at(0));
        leases.request(at(0), |_| true).unwrap();
        leases.granted(Some(Grant { leases: vec![(0, 7)], share: 1, age: Duration::from_secs(3) }));
        assert_eq!((leases.token(0, at(4)), leases.token(0, at(5))), (Some(7), None));
    }
}
