//! Sets up the log on standard error: one line per event as text or JSON, or a [brief] form for people. Standard output
//! belongs to the sink.
//!
//! walpost never logs a payload or a secret. Some libraries log statement parameters at `debug`, so libraries are
//! limited to `info` and above regardless of the configuration.

mod brief;
mod journal;
mod notice;
mod one_line;
mod text_fields;

use std::hash::{BuildHasher as _, RandomState};
use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, OnceLock};

use tracing::{Metadata, Subscriber};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

pub(crate) use self::notice::Notice;
use crate::config::log_filter::{OURS, env_filter};
use crate::config::settings::{Log, LogFormat};

/// Switches between the configured filter and another, and returns the filter that now applies.
type Toggle = Box<dyn Fn() -> Option<String> + Send + Sync>;

static TOGGLE: OnceLock<Toggle> = OnceLock::new();

static HAS_EVENT_KEYS: AtomicBool = AtomicBool::new(false);

/// Installs the global log subscriber. Only the first call has an effect.
pub(crate) fn start(log: &Log) {
    if let Some((subscriber, toggle)) = subscriber(log, journal::Stderr::detect(), std::io::stderr().is_terminal())
        && subscriber.try_init().is_ok()
    {
        TOGGLE.get_or_init(|| toggle);
        HAS_EVENT_KEYS.store(log.has_event_keys(), Ordering::Relaxed);
    }
}

/// Returns whether log lines may show an event's key.
pub(crate) fn has_event_keys() -> bool {
    HAS_EVENT_KEYS.load(Ordering::Relaxed)
}

/// Turns debug logging on, or restores the configured filter. If that already includes it, switches to `info` instead.
pub(crate) fn toggle_debug() {
    if let Some(filter) = TOGGLE.get().and_then(|toggle| toggle()) {
        tracing::warn!(code = "log_level_changed", filter, "SIGUSR1: changed the log level");
    }
}

/// Returns the name of this process in log lines, spans and leases: its host, its PID and a random suffix.
pub(crate) fn instance() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        format!("{}-{}-{:08x}", host.trim(), std::process::id(), RandomState::new().hash_one(()) & 0xffff_ffff)
    });
    &NAME
}

/// Builds the subscriber. Returns `None` if the filter is invalid, which [`check`] has ruled out.
fn subscriber<W>(log: &Log, writer: W, is_terminal: bool) -> Option<(impl Subscriber + Send + Sync + use<W>, Toggle)>
where
    W: for<'w> MakeWriter<'w> + Send + Sync + 'static,
{
    let filter = env_filter(log.filter()).ok()?;
    let has_debug = log.filter().trim().parse::<tracing::Level>().is_ok_and(|level| level >= tracing::Level::DEBUG);
    let filters = [log.filter(), if has_debug { "info" } else { "debug" }].map(str::to_owned);
    let ((filter, handle), is_toggled) = (reload::Layer::new(filter), AtomicBool::new(false));
    let toggle = move || {
        let filter = &filters[usize::from(!is_toggled.fetch_not(Ordering::Relaxed))];
        handle.reload(env_filter(filter).ok()?).ok().map(|()| filter.clone())
    };
    let layer = layer::<Registry, W>(log, writer, is_terminal);
    // Use global filters. A per-layer filter remembers that it rejected a library's `enabled` check, and then drops our
    // next event.
    Some((tracing_subscriber::registry().with(layer).with(filter).with(filter_fn(is_safe_to_log)), Box::new(toggle)))
}

fn layer<S, W>(log: &Log, writer: W, is_terminal: bool) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'s> LookupSpan<'s>,
    W: for<'w> MakeWriter<'w> + Send + Sync + 'static,
{
    if log.is_brief(is_terminal) {
        return brief::Brief::new(writer).boxed();
    }
    let layer = fmt::layer().with_ansi(false);
    match log.format() {
        LogFormat::Text => layer.fmt_fields(text_fields::TextFields).with_writer(one_line::OneLine(writer)).boxed(),
        LogFormat::Json => layer.with_writer(writer).json().flatten_event(true).boxed(),
    }
}

fn is_safe_to_log(line: &Metadata<'_>) -> bool {
    line.target().starts_with(OURS) || *line.level() <= tracing::Level::INFO
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::{Arc, Mutex};

    use tracing::level_filters::LevelFilter;

    use super::*;
    use crate::config::fake::Fake;
    use crate::config::log_filter::check;

    #[derive(Clone, Default)]
    struct Buffer(Arc<Mutex<Vec<u8>>>);

    impl Write for Buffer {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    fn log(section: &str) -> Log {
        let text = format!(
            "[source]\nurl = \"postgres://u@h/d\"\n[[outbox]]\ntable = \"public.outbox\"\n[sink]\ntype = \
                     \"stdout\"\n[log]\n{section}"
        );
        crate::config::parse(&text, false, &Fake::default()).unwrap().settings.log().clone()
    }

    fn capture(section: &str, emit: impl FnOnce()) -> String {
        let buffer = Buffer::default();
        let writer = buffer.clone();
        let subscriber = subscriber(&log(section), move || writer.clone(), false).unwrap().0;
        tracing::subscriber::with_default(subscriber, emit);
        let bytes = buffer.0.lock().unwrap().clone();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn text_lines_have_no_colours_without_terminal() {
        let text = capture("", || tracing::info!(slot = "orders", "the stream has started"));
        assert!(text.contains("the stream has started") && text.contains("slot=\"orders\""), "{text}");
        assert!(!text.contains('\u{1b}') && text.lines().count() == 1, "{text}");
    }

    #[test]
    fn users_text_stays_text_in_every_style() {
        let name = "a\u{1b}[2J\u{202e}\r\n12:00:00  error: b";
        for style in ["full", "brief"] {
            let text = capture(&format!("style = '{style}'"), || tracing::warn!(table = %name, "{name}"));
            assert!(!text.contains(['\u{1b}', '\u{202e}', '\r']) && text.lines().count() == 1, "{text}");
        }
    }

    #[test]
    fn style_does_not_change_json() {
        let text = capture("format = 'json'\nstyle = 'brief'", || tracing::info!(code = "stream_summary", "a"));
        assert!(text.starts_with('{') && text.contains("stream_summary"), "{text}");
    }

    #[test]
    fn library_enabled_check_does_not_drop_next_event() {
        let theirs = || tracing::warn_span!(target: "rdkafka", "line").metadata();
        let theirs = tracing::subscriber::with_default(tracing_subscriber::registry(), theirs).unwrap();
        let text = capture("level = \"error\"", || {
            assert!(!tracing::dispatcher::get_default(|log| log.enabled(theirs)));
            tracing::error!("ours");
        });
        assert!(text.contains("ours"), "{text}");
    }

    /// This matters for performance, because rdkafka has two such log statements per record.
    #[test]
    fn events_below_level_are_disabled_at_call_site() {
        assert_eq!(subscriber(&log(""), std::io::sink, false).unwrap().0.max_level_hint(), Some(LevelFilter::INFO));
    }

    #[test]
    fn json_lines_are_one_object_each() {
        let text = capture("format = \"json\"", || tracing::warn!(attempt = 3, "away\nagain"));
        assert_eq!(text.lines().count(), 1);
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(
            (&line["message"], &line["attempt"], &line["level"]),
            (&"away\nagain".into(), &3.into(), &"WARN".into())
        );
    }

    #[test]
    fn bare_level_applies_to_walpost_and_keeps_library_warnings() {
        let emit = || {
            tracing::debug!(target: "walpost_kafka", "ours");
            tracing::info!(target: "rustls", "theirs");
            tracing::warn!(target: "rustls", "their warning");
        };
        let text = capture("level = \"debug\"", emit);
        assert!(text.contains("ours") && text.contains("their warning") && !text.contains("theirs"), "{text}");
        assert_eq!(capture("level = \"error\"", emit), "");
    }

    #[test]
    fn library_debug_events_cannot_be_enabled() {
        let text = capture("level = \"trace,tokio_postgres=trace\"", || {
            tracing::debug!(target: "tokio_postgres::query", "parameters: secret");
            tracing::info!(target: "tokio_postgres", "notice");
            tracing::trace!(target: "walpost", "ours");
        });
        assert!(!text.contains("secret") && text.contains("notice") && text.contains("ours"), "{text}");
    }

    #[test]
    fn rejects_unknown_level() {
        for good in ["info", "TRACE", "off", "warn,walpost=debug", "walpost[span{relay=a}]=debug,info"] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for bad in ["", " ", "debgu", "info,debgu", "walpost=debgu", "verbose"] {
            assert!(check(bad).unwrap_err().contains("error, warn, info"), "{bad:?}");
        }
    }
}
