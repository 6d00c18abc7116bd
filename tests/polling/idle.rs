//! An instance without events writes little.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::support::polling::Polling;
use crate::support::rig::{eventually, sleep_for};

#[test]
#[ignore = "slow: watches an idle instance"]
fn idle_instance_renews_its_leases_rarely_and_in_time() {
    const PERIOD: Duration = Duration::from_secs(16);
    let rig = Polling::ready("idle_leases");
    let _relay = rig.start_polling();
    let valid = "SELECT count(*) FROM walpost.lease WHERE expires_at > now()";
    eventually("all leases", || rig.value(valid) == "16");
    let since = Instant::now();
    let mut versions = BTreeSet::new();
    while since.elapsed() < PERIOD {
        versions.insert(rig.value("SELECT xmin FROM walpost.lease WHERE bucket = 0"));
        assert_eq!(rig.value(valid), "16");
        sleep_for(Duration::from_millis(300));
    }
    // A busy instance renews them every second.
    assert!(versions.len() as u64 <= since.elapsed().as_secs() / 2, "{versions:?}");
    rig.write(1, 20, 20);
    rig.wait_until_all_sent();
}
