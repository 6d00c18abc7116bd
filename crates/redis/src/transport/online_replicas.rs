//! Waits for the replicas that are online, unless `sink.redis.replicas` gives their number.
//!
//! It uses `WAIT`, because a replica without an append-only file never satisfies `WAITAOF`.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use redis::{Cmd, Value};
use walpost_sink::{ErrorKind, Node, SendError, lock};

use super::classify::reply;
use super::link::Link;

/// How long a vanished replica still counts. It may be about to replace a primary that is cut off.
const GRACE: Duration = Duration::from_secs(30);

/// For each primary, one entry for each replica that counts, with the time at which it was first missed.
///
/// The entries name no replica, because one can return with another address.
#[derive(Default)]
pub(super) struct OnlineReplicas(Mutex<HashMap<Node, Vec<Option<Instant>>>>);

impl OnlineReplicas {
    /// Notes how many replicas of a primary are online, and returns how many count.
    fn update(&self, primary: &Node, online: usize, now: Instant) -> usize {
        let mut primaries = lock(&self.0);
        let replicas = primaries.entry(primary.clone()).or_default();
        let vanished = replicas.split_off(online.min(replicas.len()));
        *replicas = vec![None; online];
        for missed_at in vanished {
            let missed_at = missed_at.unwrap_or(now);
            if now.duration_since(missed_at) < GRACE {
                replicas.push(Some(missed_at));
            }
        }
        replicas.len()
    }
}

/// Returns the command whose reply [`count_in`] needs, unless the number of replicas is fixed.
pub(super) fn info_command(link: &Link) -> Option<Cmd> {
    link.options.replicas.is_none().then(|| redis::cmd("INFO").arg("replication").clone())
}

/// Asks how many replicas are online, and returns how many count.
pub(super) async fn count(link: &Link) -> Result<usize, SendError> {
    let Some(command) = info_command(link) else { return Ok(0) };
    let info = link.exchange(redis::pipe().add_command(command)).await?.pop();
    Ok(count_in(link, info.unwrap_or(Value::Nil)))
}

/// Returns how many replicas count, given the reply to `INFO`. `check` warns if the user may not run that.
pub(super) fn count_in(link: &Link, info: Value) -> usize {
    let info: String = reply(&link.node, info).unwrap_or_default();
    link.options.online.update(&link.node, info.lines().filter(|line| is_following(line)).count(), Instant::now())
}

/// Returns whether a line of `INFO` describes a replica that has acknowledged something. A primary calls a replica online
/// as soon as it has sent the snapshot, but the replica answers nothing until it has loaded that.
fn is_following(line: &str) -> bool {
    line.starts_with("slave") && line.contains(",state=online,") && !line.contains(",offset=0,")
}

/// Fails unless this many replicas have all writes of the connection within the time limit.
pub(super) async fn wait(link: &Link, needed: usize, limit: Duration) -> Result<(), SendError> {
    if needed == 0 {
        return Ok(());
    }
    let limit_ms = limit.as_millis().max(1).to_string();
    let replicas: usize = link.query(redis::cmd("WAIT").arg(needed).arg(limit_ms)).await?;
    if replicas >= needed {
        return Ok(());
    }
    let what = format!("{replicas} replicas of {} acknowledge writes, but it has had {needed}", link.node);
    let hint =
        format!("check the replicas. The relay goes on without one {} s after it has disconnected", GRACE.as_secs());
    Err(SendError::new(ErrorKind::Unreachable, what).hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_counts_once_it_has_acknowledged_something() {
        assert!(is_following("slave0:ip=10.0.0.2,port=6379,state=online,offset=1400,lag=0"));
        assert!(!is_following("slave1:ip=10.0.0.3,port=6379,state=online,offset=0,lag=31"));
        assert!(!is_following("slave1:ip=10.0.0.3,port=6379,state=wait_bgsave,offset=0,lag=0"));
    }

    #[test]
    fn each_vanished_replica_counts_for_the_grace_period_and_only_for_its_primary() {
        let replicas = OnlineReplicas::default();
        let [first, second] = ["first", "second"].map(|host| Node::parse(host, 1).unwrap());
        let start = Instant::now();
        for (primary, seconds, online, expected) in [
            (&first, 0, 2, 2),
            (&first, 100, 1, 2),
            (&second, 101, 0, 0),
            (&first, 120, 0, 2),
            (&first, 130, 0, 1),
            (&first, 140, 1, 1),
            (&first, 160, 0, 1),
            (&first, 190, 0, 0),
        ] {
            assert_eq!(replicas.update(primary, online, start + Duration::from_secs(seconds)), expected, "{seconds}");
        }
    }
}
