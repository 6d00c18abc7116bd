//! The router's input: one row inserted into an outbox table.

use bytes::Bytes;

use crate::position::Identity;
use crate::protocol::pgoutput::Cell;
use crate::time::Timestamp;

/// An inserted row and its transaction metadata. It borrows from the frame that carried the row.
#[derive(Debug, Clone, Copy)]
pub struct Event<'a> {
    /// The row's position in the stream.
    pub identity: Identity,
    /// The transaction's commit time. It is the record's timestamp unless a timestamp column is configured.
    pub commit_time: Timestamp,
    /// The row's values, one for each column of the relation.
    pub cells: &'a [Cell<'a>],
    /// The bytes that `cells` borrow from, so that a record's parts can be slices of them.
    pub frame: &'a Bytes,
}

impl Event<'_> {
    /// Returns `part` as bytes that outlive the event. This is a slice of the frame, or a copy if `part` is outside the
    /// frame, which only happens for tuples that were not parsed from it.
    #[must_use]
    pub fn bytes_of(&self, part: &[u8]) -> Bytes {
        let start = part.as_ptr().addr().checked_sub(self.frame.as_ptr().addr());
        let range = start.and_then(|start| start.checked_add(part.len()).map(|end| start..end));
        match range {
            Some(range) if range.end <= self.frame.len() => self.frame.slice(range),
            _ => Bytes::copy_from_slice(part),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::Event;
    use crate::position::{Identity, Timeline};
    use crate::protocol::lsn::Lsn;
    use crate::time::Timestamp;

    #[test]
    fn slices_bytes_inside_frame_and_copies_others() {
        let frame = Bytes::from_static(b"0123456789");
        let elsewhere = b"0123456789".to_vec();
        let identity = Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 };
        let event = Event { identity, commit_time: Timestamp::default(), cells: &[], frame: &frame };
        for (from, to) in [(0, 10), (3, 7), (10, 10), (0, 0)] {
            let part = event.bytes_of(&frame[from..to]);
            assert_eq!(part, &frame[from..to]);
            assert!(part.is_empty() || part.as_ptr() == frame[from..].as_ptr());
            assert_eq!(event.bytes_of(&elsewhere[from..to]), &frame[from..to]);
        }
    }
}
