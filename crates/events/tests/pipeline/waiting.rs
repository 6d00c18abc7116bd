//! An event that takes long to reject.

use std::sync::atomic::{AtomicBool, Ordering};

use walpost_core::codes;
use walpost_core::problem::Problem;

use super::*;

/// A registry whose answer is no longer recent once an event has been tried with the cached schema.
#[derive(Debug)]
struct Expiring {
    encoder: Arc<Encoder>,
    is_recent: AtomicBool,
}

impl Schemas for Expiring {
    fn encoder(&self, _: &str, committed: Option<Timestamp>) -> Result<Arc<Encoder>, RouteError> {
        let was_recent = self.is_recent.swap(committed.is_some(), Ordering::Relaxed);
        if committed.is_some() && !was_recent {
            let problem = Arc::new(Problem::new(codes::REGISTRY_UNAVAILABLE, "no recent answer"));
            return Err(RouteError::Pending(PendingSchema { problem, is_missing: false }));
        }
        Ok(Arc::clone(&self.encoder))
    }

    fn guessed(&self, _: &str, _: &str, _: &str) {}
}

#[test]
fn slow_mismatch_is_rejected_at_the_second_attempt() {
    let encoder = Encoder::new(1, "AVRO", r#""int""#, &[]).unwrap().into();
    let mut pipeline = empty();
    pipeline.encoding =
        Some(Encoding::new(Expiring { encoder, is_recent: true.into() }, Strategy::Topic, "A").unwrap());
    assert!(publish(&pipeline, "{}", &[]).unwrap_err().to_string().contains("[registry_unavailable]"));
    assert!(publish(&pipeline, "{}", &[]).unwrap_err().to_string().starts_with("[schema_mismatch]"));
}
