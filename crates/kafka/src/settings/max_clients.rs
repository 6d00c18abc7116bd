//! The property that limits the producer's pool of clients. It is walpost's own, and never reaches librdkafka.

use super::Settings;

pub(super) const PROPERTY: &str = "max.clients";

/// The default, which is also the highest value. The bounds in `limits.md` hold for this many clients.
pub(crate) const MAX_CLIENTS: usize = 8;

impl Settings {
    /// Returns how many clients a producer may use. A Kafka transaction belongs to a single one.
    pub(crate) fn max_clients(&self) -> usize {
        if self.is_transactional() {
            return 1;
        }
        parse(self.get(PROPERTY)).unwrap_or(MAX_CLIENTS)
    }

    /// Returns a copy for a producer that never adds a client.
    pub(crate) fn with_one_client(&self) -> Self {
        self.with(PROPERTY, "1")
    }
}

/// Returns the error message for an invalid value.
pub(super) fn error(value: &str) -> Option<String> {
    if parse(value).is_some() {
        return None;
    }
    Some(format!(
        "{value:?} is not a valid number of clients; set a whole number from 1 to {MAX_CLIENTS}, or remove it"
    ))
}

fn parse(value: &str) -> Option<usize> {
    let clients = value.trim().parse().ok()?;
    (1..=MAX_CLIENTS).contains(&clients).then_some(clients)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::tests::{LIMITS, SERVERS, settings};

    #[test]
    fn limit_applies_and_stays_out_of_librdkafka() {
        assert_eq!(settings(&[]).max_clients(), MAX_CLIENTS);
        let limited = settings(&[(PROPERTY, "3")]);
        assert_eq!(limited.max_clients(), 3);
        assert_eq!(limited.in_transactions("walpost-orders").unwrap().max_clients(), 1);
        assert!(limited.client_config().create_native_config().is_ok());
    }

    #[test]
    fn rejects_a_limit_out_of_range() {
        for value in ["0", "-1", "9", "2.5", "many", ""] {
            let errors = Settings::from_properties([(PROPERTY, value), SERVERS], LIMITS).unwrap_err();
            assert_eq!(errors[0].name, PROPERTY, "{value}");
        }
    }
}
