//! Released paths and names that have since changed. They are hidden from the docs; do not use them in new code.

#![allow(missing_docs, reason = "each item is documented at its current path")]

pub use crate::{
    DlqAdmin as Letters, DlqCache as LetterMemory, DlqError as LetterError, DlqTopic as LetterTopic,
    SettingError as SettingFault,
};
