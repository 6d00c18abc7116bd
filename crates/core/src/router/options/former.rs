//! Option names from earlier versions of Debezium.
//!
//! When Debezium renames an option, it silently ignores the old name from that version on, so an old configuration
//! changes behavior. walpost accepts every old name and logs a warning.

use crate::util::options::{OptionError, boolean};

const MISSING: &str = "table.field.additional.missing";

/// A deprecated option name.
#[derive(Debug)]
pub struct FormerName {
    /// The old name.
    pub name: &'static str,
    /// The current name.
    pub now: &'static str,
    /// The first Debezium version, as `major.minor`, that ignores the old name.
    pub gone: &'static str,
    translate: fn(&str) -> Result<String, String>,
}

impl FormerName {
    /// Translates a value of the old option into a value of the current one.
    ///
    /// # Errors
    /// The value is invalid for the old option.
    pub fn value(&self, value: &str) -> Result<String, String> {
        (self.translate)(value)
    }

    /// Returns the warning for a configuration that uses the old name.
    pub(super) fn warning(&self) -> String {
        let Self { name, now, gone, .. } = self;
        let values = if *now == MISSING { " (\"error\" for true, \"ignore\" for false)" } else { "" };
        format!(
            "{name} is deprecated: walpost accepts this name, but Debezium has ignored it since {gone}; \
             rename it to \"{now}\"{values}"
        )
    }
}

/// All deprecated names, most recent first.
pub(super) static FORMER: &[FormerName] = &[
    FormerName {
        name: "table.fields.additional.error.on.missing",
        now: MISSING,
        gone: "3.6",
        translate: |value| boolean(value).map(|is_error| if is_error { "error" } else { "ignore" }.to_owned()),
    },
    former("debezium.op.invalid.behavior", "table.op.invalid.behavior", "2.0"),
    // This option named the column that served as the key when no other was configured.
    former("table.field.event.payload.id", "table.field.event.key", "2.0"),
    former("table.field.payload", "table.field.event.payload", "1.0"),
    former("table.field.payload.id", "table.field.event.key", "1.0"),
    former("table.field.schema.version", "table.field.event.schema.version", "1.0"),
];

const fn former(name: &'static str, now: &'static str, gone: &'static str) -> FormerName {
    FormerName { name, now, gone, translate: |value| Ok(value.to_owned()) }
}

/// Looks up a deprecated name.
pub(super) fn find(name: &str) -> Option<&'static FormerName> {
    FORMER.iter().find(|former| former.name == name)
}

/// Returns an error for each deprecated name that is set together with another name of the same option.
pub(super) fn conflicts(seen: &[&str]) -> Vec<OptionError> {
    let mut errors = Vec::new();
    let mut taken: Vec<&str> = seen.to_vec();
    for former in FORMER.iter().filter(|former| seen.contains(&former.name)) {
        if taken.contains(&former.now) {
            let reason = format!("this is a deprecated name of \"{}\", which is also set; remove this one", former.now);
            errors.push(OptionError::new(former.name, reason));
        }
        taken.push(former.now);
    }
    errors
}
