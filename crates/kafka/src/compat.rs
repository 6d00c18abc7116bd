//! Released paths and names that have since changed. They are hidden from the docs; do not use them in new code.

#![allow(missing_docs, reason = "each item is documented at its current path")]

pub use crate::{
    DlqAdmin as Letters, DlqCache as LetterMemory, DlqError as LetterError, DlqTopic as LetterTopic,
    SettingError as SettingFault,
};

mod checkpoint_methods {
    use crate::checkpoint::CheckpointError;
    use crate::checkpoint::CheckpointTopic;
    use std::time::Duration;

    #[doc(hidden)]
    impl CheckpointTopic {
        #[deprecated(note = "renamed to `await_open_transactions`")]
        pub async fn settle(&self, limit: Duration) -> Result<bool, CheckpointError> {
            Self::await_open_transactions(self, limit).await
        }
    }
}

mod dlq_methods {
    use crate::dlq::DlqCache;
    use crate::dlq::DlqTopic;
    use crate::settings::Settings;
    use std::time::Duration;

    #[doc(hidden)]
    impl DlqTopic {
        #[deprecated(note = "renamed to `with_timeout`")]
        pub fn with_patience(self, settle_limit: Duration) -> Self {
            Self::with_timeout(self, settle_limit)
        }

        #[deprecated(note = "renamed to `with_cache`")]
        pub fn remembering(
            settings: Settings,
            relay: &str,
            topic: &str,
            keep_ended: Duration,
            memory: &DlqCache,
        ) -> Self {
            Self::with_cache(settings, relay, topic, keep_ended, memory)
        }
    }
}

mod transaction_methods {
    use crate::dlq::DlqTopic;
    use crate::settings::Settings;
    use crate::transaction::Transactional;
    use std::time::Duration;

    #[doc(hidden)]
    impl Transactional {
        #[deprecated(note = "renamed to `with_dlq`")]
        pub fn with_letters(self, settings: &Settings, topic: &str) -> Self {
            Self::with_dlq(self, settings, topic)
        }

        #[deprecated(note = "renamed to `dlq_topic`")]
        pub fn letter_topic(&self, settings: &Settings, keep_ended: Duration) -> Option<DlqTopic> {
            Self::dlq_topic(self, settings, keep_ended)
        }
    }
}
