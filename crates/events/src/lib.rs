//! Validates, redacts and encodes events.
