//! Parses `log.level` and `WALPOST_LOG`.

use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;
/// The variable that goes before `log.level`.
pub const VARIABLE: &str = "WALPOST_LOG";

/// The start of every target that is ours.
pub(crate) const OURS: &str = "walpost";

/// Whether a level or directives can be used.
///
/// # Errors
/// What is wrong and what to write instead.
pub fn check(filter: &str) -> Result<(), String> {
    const LEVELS: &str = "error, warn, info, debug or trace, or directives such as info,walpost_kafka=debug";
    let is_word_known = |word: &str| word.contains('=') || word.trim().parse::<LevelFilter>().is_ok();
    // To `EnvFilter` a word that is no level is a target, and a slip of the finger would silence everything else.
    if filter.trim().is_empty() || (!filter.contains('[') && !filter.split(',').all(is_word_known)) {
        return Err(format!("{filter:?} is no level; write {LEVELS}"));
    }
    match env_filter(filter) {
        Ok(_) => Ok(()),
        Err(_) => Err(format!("{filter:?} is neither a level nor directives; write {LEVELS}")),
    }
}

/// A bare level is meant for walpost; of the libraries under it, warnings are enough. What ends a stream is said by us, so
/// `pgwire_replication` need not say it first.
pub(crate) fn env_filter(filter: &str) -> Result<EnvFilter, tracing_subscriber::filter::ParseError> {
    match filter.trim().parse::<LevelFilter>() {
        Ok(level) => EnvFilter::builder()
            .parse(format!("{},{OURS}={level},pgwire_replication=off", level.min(LevelFilter::WARN))),
        Err(_) => EnvFilter::builder().parse(filter),
    }
}
