//! Decides which client of the pool sends each partition.
//!
//! Every partition starts on the first client. The partitions of each leader are then spread evenly, because it is the
//! connections to one broker that must share the load. Few partitions move, since each move costs a first write.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::{Batcher, FIRST_CLIENT};

/// A partition is in use for this long after an acknowledgement. The others put no load on their client.
const IN_USE_FOR: Duration = Duration::from_secs(3);

impl<T> Batcher<T> {
    /// Spreads the partitions in use over the first `clients` clients.
    pub(crate) fn spread(&mut self, clients: usize, now: Instant) {
        self.pacing.has_pool = clients > 1;
        for queues in self.queues_by_leader(now).values() {
            let mut counts = vec![0_usize; clients];
            for &queue in queues {
                counts[self.queues[queue].assigned_client()] += 1;
            }
            for &queue in queues {
                let current = self.queues[queue].assigned_client();
                let emptiest = (0..clients).min_by_key(|client| counts[*client]).unwrap_or(current);
                if counts[current] > counts[emptiest] + 1 {
                    counts[current] -= 1;
                    counts[emptiest] += 1;
                    self.assign(queue, emptiest);
                }
            }
        }
    }

    /// Returns all partitions to the first client.
    pub(crate) fn use_only_first_client(&mut self) {
        self.pacing.has_pool = false;
        for queue in 0..self.queues.len() {
            self.assign(queue, FIRST_CLIENT);
        }
    }

    /// Closes the partitions that are open for a client. The next client with its number has another producer ID.
    pub(crate) fn on_client_closed(&mut self, client: usize) {
        for queue in &mut self.queues {
            if queue.last_acknowledgement().is_some_and(|last| last.client == client) {
                queue.close();
            }
        }
    }

    /// Moves a queue to a client, as soon as it has no batch in flight.
    pub(crate) fn assign(&mut self, queue: usize, client: usize) {
        if self.queues[queue].assigned_client() != client {
            self.queues[queue].assign(client);
            self.mark_if_ready(queue);
        }
    }

    /// Returns the highest number of partitions in use that one broker leads. More clients would have nothing to send.
    pub(crate) fn most_partitions_of_a_leader(&self, now: Instant) -> usize {
        self.queues_by_leader(now).values().map(Vec::len).max().unwrap_or(0)
    }

    /// Returns the topic and the number of one partition in use for each leader.
    pub(crate) fn one_partition_of_each_leader(&self, now: Instant) -> Vec<(usize, i32)> {
        let mut partitions = Vec::new();
        for queues in self.queues_by_leader(now).values() {
            let queue = &self.queues[queues[0]];
            if let Some(partition) = queue.partition() {
                partitions.push((queue.topic(), partition));
            }
        }
        partitions
    }

    fn queues_by_leader(&self, now: Instant) -> BTreeMap<i32, Vec<usize>> {
        let mut by_leader: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
        for (index, queue) in self.queues.iter().enumerate() {
            if let Some(last) = queue.last_acknowledgement()
                && (now < last.at + IN_USE_FOR || !queue.is_idle())
            {
                by_leader.entry(last.leader).or_default().push(index);
            }
        }
        by_leader
    }
}
