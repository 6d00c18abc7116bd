//! Parses `log.level` and `WALPOST_LOG`.

use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

/// The environment variable that overrides `log.level`.
pub(crate) const VARIABLE: &str = "WALPOST_LOG";

/// The prefix of all of walpost's log targets.
pub(crate) const OURS: &str = "walpost";

/// Checks that `filter` is a log level or a valid list of filter directives.
///
/// # Errors
/// Returns a message that says why the filter is invalid and lists the accepted forms.
pub(crate) fn check(filter: &str) -> Result<(), String> {
    const LEVELS: &str = "error, warn, info, debug or trace, or directives such as info,walpost_kafka=debug";
    let is_directive_or_level = |word: &str| word.contains('=') || word.trim().parse::<LevelFilter>().is_ok();
    // `EnvFilter` treats an unknown word as a target, so a misspelled level would silence all other targets.
    if filter.trim().is_empty() || (!filter.contains('[') && !filter.split(',').all(is_directive_or_level)) {
        return Err(format!("{filter:?} is not a log level; use {LEVELS}"));
    }
    match env_filter(filter) {
        Ok(_) => Ok(()),
        Err(_) => Err(format!("{filter:?} is not a valid log filter; use {LEVELS}")),
    }
}

/// The libraries whose errors walpost logs itself.
const SILENCED: &str = "pgwire_replication=off,async_nats=off,aws_=off";

/// Builds the filter. A bare level applies to walpost, and limits its dependencies to warnings and errors. It also
/// silences some of them.
pub(crate) fn env_filter(filter: &str) -> Result<EnvFilter, tracing_subscriber::filter::ParseError> {
    match filter.trim().parse::<LevelFilter>() {
        Ok(level) => EnvFilter::builder().parse(format!("{},{OURS}={level},{SILENCED}", level.min(LevelFilter::WARN))),
        Err(_) => EnvFilter::builder().parse(filter),
    }
}
