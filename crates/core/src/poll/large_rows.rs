//! Shares the limit on bytes among the rows that exceed a bucket's share of it.
//!
//! Smaller rows need no room, so large ones delay only their own buckets. A read learns a row's size when it receives
//! the row. If there is no room then, it drops the row, and the bucket queues for its turn.

use super::Rows;

/// The large rows that one read may take.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Room {
    /// The buckets whose turn it is. Each takes one.
    reserved: Vec<u8>,
    /// The bytes for the other buckets. The row that crosses them is the last one.
    bytes: usize,
}

impl Room {
    /// Takes the room for a large row, and returns whether there was any.
    pub fn take(&mut self, bucket: u8, bytes: usize) -> bool {
        if self.reserved.contains(&bucket) {
            return true;
        }
        let has_room = self.bytes > 0;
        self.bytes = self.bytes.saturating_sub(bytes);
        has_room
    }
}

/// The buckets that wait for room, in order of arrival, each with the size of its row.
#[derive(Debug, Default)]
pub(super) struct Queue(Vec<(u8, usize)>);

impl Queue {
    /// Gives `bytes` to the waiting buckets among `buckets` in turn, and removes those that must go on waiting.
    pub(super) fn share(&mut self, bytes: usize, buckets: &mut Vec<(u8, i64)>) -> Room {
        let mut room = Room { reserved: Vec::new(), bytes };
        for &(waiting, row_bytes) in &self.0 {
            let Some(index) = buckets.iter().position(|(bucket, _)| *bucket == waiting) else { continue };
            if room.take(waiting, row_bytes) {
                room.reserved.push(waiting);
            } else {
                buckets.remove(index);
            }
        }
        self.0.retain(|(waiting, _)| !room.reserved.contains(waiting));
        room
    }

    /// Adds the buckets for which a read had no room.
    pub(super) fn extend(&mut self, result: &[Rows]) {
        self.0.extend(result.iter().filter_map(|rows| Some((rows.bucket, rows.waiting_bytes?))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(queue: &mut Queue, bytes: usize) -> (Vec<u8>, Room) {
        let mut buckets = Vec::from_iter((0..4).map(|bucket| (bucket, 0)));
        let room = queue.share(bytes, &mut buckets);
        (buckets.into_iter().map(|(bucket, _)| bucket).collect(), room)
    }

    #[test]
    fn waiting_buckets_take_turns_and_the_others_are_always_read() {
        let waiting = |bucket| Rows { waiting_bytes: Some(700), ..Rows::new(bucket) };
        let mut queue = Queue::default();
        queue.extend(&[waiting(3), waiting(1), waiting(2)]);
        assert_eq!(share(&mut queue, 0).0, [0]);

        let (buckets, mut room) = share(&mut queue, 1000);
        assert_eq!(buckets, [0, 1, 3]);
        assert_eq!([0, 1, 3].map(|bucket| room.take(bucket, 700)), [false, true, true]);

        queue.extend(&[waiting(0)]);
        assert_eq!(share(&mut queue, 1).0, [1, 2, 3]);
        assert_eq!(share(&mut queue, 1).0, [0, 1, 2, 3]);
    }
}
