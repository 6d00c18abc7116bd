//! The keys for the HTTP endpoints and the log.

use toml::de::DeTable;

use super::{Key, Section, key_name};
use crate::config::field::Field;
use crate::config::finding::Place;
use crate::config::reader::TomlReader;
use crate::config::value::{Millis, Text, Value, choice};

section! {
    /// The HTTP endpoints of a running relay: the status page at `/`, `/metrics` for Prometheus, `/livez` (restart the
    /// relay if it fails) and `/readyz` (investigate if it fails). Without a `token`, anyone who can connect can read
    /// topic names and error messages.
    "[http]" Http {
        /// The listen address: `IP:PORT`, `localhost:PORT`, `:PORT` for all IPv4 interfaces, or `off`. Change it to
        /// reach the endpoints from outside a container, or to run two relays on one host. With port 0, the operating
        /// system picks a port and walpost logs it.
        listen: Text = Text::from("127.0.0.1:9464"), "\"0.0.0.0:9465\"" | "\"off\"";
        /// A bearer token that `/metrics` and the status page require. Without it, the probes report only codes. Use at
        /// least 16 visible ASCII characters, such as the output of `openssl rand -hex 16`, and keep them out of this
        /// file with `${file:/path}` or `${VARIABLE}`. A new token needs a restart.
        token: Option<Text> = None, "\"${file:/run/secrets/http-token}\"" | "\"another-token-of-16-characters\"";
        /// How long pending work may make no progress before `/readyz` fails; at least 1000. Pending work means
        /// unacknowledged records, a checkpoint that is due, or WAL that the server has not sent. It is also how long
        /// the sink may be unreachable while no records are pending. Raise it if short stalls cause false alarms.
        stalled_after_ms: Millis = Millis(10_000), "30000" | "10000";
        /// Shows the whole status page without a token to a browser that opens `localhost` or `127.0.0.1`, although
        /// `listen` is another address. It is for a development container whose port is published only on the host's
        /// loopback. Any client that can reach the port can then read the page.
        forwarded_from_loopback: bool = false, "true" | "false";
    }
}

choice! {
    /// The format of log lines.
    pub(crate) enum LogFormat ("`\"text\"` or `\"json\"`") {
        /// Human-readable text.
        Text = "text",
        /// One JSON object per line, for log collectors.
        Json = "json",
    }
}

choice! {
    /// How much a text log says.
    pub(crate) enum LogStyle ("`\"auto\"`, `\"brief\"` or `\"full\"`") {
        /// `brief` on a terminal, and otherwise `full`.
        Auto = "auto",
        /// A short line or two when something starts, goes wrong or recovers.
        Brief = "brief",
        /// One line for each log event, with all of its fields.
        Full = "full",
    }
}

section! {
    /// Logging to standard error. The log never contains payloads or secrets.
    "[log]" Log {
        /// The log format: `text` for people, or `json` (one object per line) for log collectors.
        format: LogFormat = LogFormat::Text, "\"json\"" | "\"text\"";
        /// The form of the `text` format. `brief` is for people, and leaves out repetitions. `full` has one line with
        /// all fields for each log event. `auto` is `brief` on a terminal, and `full` in a pipe or a file.
        style: LogStyle = LogStyle::Auto, "\"brief\"" | "\"full\"";
        /// The log level (`error`, `warn`, `info`, `debug` or `trace`), or filter directives such as
        /// `info,walpost_kafka=debug`. Use `debug` for troubleshooting. The environment variable `WALPOST_LOG`
        /// overrides it. Other libraries never log below `info`, because those messages may contain query parameters.
        level: Text = Text::from("info"), "\"debug\"" | "\"info\"";
        /// Whether log lines about an event show its key as `aggregate_id`. Turn it off if keys are personal data.
        event_keys: bool = true, "false" | "true";
    }
}
