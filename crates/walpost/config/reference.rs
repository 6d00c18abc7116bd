//! Renders the reference page, `docs/configuration.md`, from the key definitions in `raw`.

use std::fmt::Write;

use walpost_core::connect;
use walpost_core::router::Mapping;
use walpost_core::util::options::KnownOption;

use super::raw::{self, Key, Section};

const INTRODUCTION: &str = "\
# Configuration

<!-- Generated: `walpost config reference > docs/configuration.md`. A test fails when it is stale. -->

walpost reads one TOML file: the one given by `-c FILE`, otherwise the one named by `WALPOST_CONFIG`, otherwise
`walpost.toml` in the working directory, otherwise `/etc/walpost/walpost.toml`. `walpost config check` validates the
file without connecting to anything. It prints one line per error, up to 100. An unknown key is an error. In CI,
add `--without-secrets`, which skips the keys whose variable or file is missing.

`-c` may come before or after the subcommand, and `-c -` reads standard input. The file must be smaller than 1 MiB, and
be UTF-8, or UTF-16 with a byte order mark. The same applies to each `${file:…}`.

For completion and validation in an editor, run `walpost config schema > walpost.schema.json` and make
`#:schema ./walpost.schema.json` the first line of the file. Taplo and Even Better TOML then check names and types,
while `walpost config check` also checks ranges and conflicts.

This minimal configuration prints records to standard output:

```toml
[source]
url = \"postgres://walpost@127.0.0.1:5432/app\"

[[outbox]]
table = \"public.outbox\"

[sink]
type = \"stdout\"
```

## Values

- A key that ends in `_ms` takes a whole number of **milliseconds**, or a string with units: `\"5s\"`, `\"1m30s\"`. The
  units are ms, s, m, h and d. A key that ends in `_days` takes a whole number of days. The properties under
  `[sink.kafka]` take no units.
- A **size** is a number of bytes, or a string with a unit: `\"16MiB\"`. The units are B, kB, MB, GB (powers of 1000)
  and KiB, MiB, GiB (powers of 1024). Ki, Mi and Gi also work. A bare k, M or G is rejected, because tools disagree
  about its meaning.
- Units, booleans, log levels and choices such as `\"kafka\"` are not case-sensitive.
- A number, boolean or size may be written as a string, so that it can come from an environment variable:
  `in_flight_records = \"${RECORDS:-5000}\"`.
- Relative paths are resolved against the working directory.

## Variables and files

walpost expands these references in every string value:

| reference | expands to |
|---|---|
| `${NAME}` | the environment variable; it is an error if the variable is unset |
| `${NAME:-default}` | the environment variable, or `default` if it is unset or empty |
| `${env:NAME}`, `${env:NAME:-default}` | the same as without `env:` |
| `${file:/path}` | the content of the file, without its final line break |
| `$$` | one `$`; a `$` before any character other than `{` and `$` is literal |

A command does not need the variables and files that it has no use for. For example, `walpost status` works without
the broker's password.

Substituted text is not expanded again. Under `[outbox.router]`, only `${env:…}` and `${file:…}` are expanded, because
the router uses `$` for regex groups: `\"route.topic.replacement\" = \"${env:TOPIC_PREFIX}.${routedByValue}\"`.

## Keys from the environment

An environment variable can set any key, and overrides the file. Its name is `WALPOST_`, the section, two underscores and
the key. walpost reads only names that contain `__`, and ignores empty values. Values are literal, without expansion.
A command that deletes something refuses an empty variable that selects its database, relay or table.

| variable | key |
|---|---|
| `WALPOST_SOURCE__URL` | `url` under `[source]` |
| `WALPOST__NAME` | the top-level `name` |
| `WALPOST_OUTBOX__TABLE`, `WALPOST_OUTBOX__1__TABLE` | `table` in the first and the second `[[outbox]]` |
| `WALPOST_OUTBOX__BACKFILL__ORDER_BY` | `order_by` under the first `[outbox.backfill]`; separate list items with commas |
| `WALPOST_OUTBOX__ROUTER__ROUTE_BY_FIELD` | `route.by.field` under the first `[outbox.router]` |
| `WALPOST_SINK__TYPE` | `type` under `[sink]`, which is required |
| `WALPOST_SINK__KAFKA__BOOTSTRAP_SERVERS` | `bootstrap.servers`; in the names of Kafka's and Debezium's options, `_` stands for a dot |

A password in `WALPOST_SOURCE__URL` replaces the file's `password_file`, `password_command` or IAM login, so one
command can run as
another role.

If a variable defines an outbox, then `walpost.toml` and `/etc/walpost/walpost.toml` need not exist. A variable that the
file refers to with `${…}` sets no key.

## Secrets

A password can come from the URL, a file (`source.password_file`, or `${file:…}` in any value), an environment variable
(`PGPASSWORD`, or `${…}` in any value), libpq's password file, or `source.password_command`. walpost never logs a
password. It warns if the configuration file contains a password and is world-readable, or if `source.password_file` is
world-readable.
";

/// Returns the reference page as Markdown.
#[must_use]
pub fn render() -> String {
    let mut page = String::from(INTRODUCTION);
    for section in raw::manual() {
        render_section(&mut page, &section);
    }
    page
}

fn render_section(page: &mut String, section: &Section) {
    let title = if section.header.is_empty() { "Top-level keys".to_owned() } else { format!("`{}`", section.header) };
    line(page, &format!("\n## {title}\n"));
    line(page, &markdown(section.doc));
    let path = section.header.trim_matches(['[', ']']);
    for key in &section.keys {
        render_key(page, path, key);
    }
}

fn render_key(page: &mut String, path: &str, key: &Key) {
    let full = super::reader::join(path, key.name);
    let [sample, _] = key.samples;
    line(page, &format!("\n### `{full}`\n"));
    if key.kind == "section" {
        line(page, &format!("{}\n", markdown(key.doc)));
        let pair = sample.trim_matches(['{', '}', ' ']).replace("\", ", "\"\n");
        line(page, &format!("```toml\n[{full}]\n{pair}\n```"));
        if full == "outbox.router" {
            render_options(page, Mapping::known());
        }
        if full == "outbox.connect" {
            render_options(page, connect::Options::known());
        }
    } else {
        let default = match key.default.as_str() {
            "none" => String::new(),
            default => format!(" · default: `{default}`"),
        };
        line(page, &format!("{}{default} · example: `{} = {sample}`\n", key.kind, key.name));
        line(page, &markdown(key.doc));
    }
}

/// Renders the table of router or connector options, which `walpost-core` documents.
fn render_options<O>(page: &mut String, known: &[KnownOption<O>]) {
    line(page, "\n| option | value | default | description |\n|---|---|---|---|");
    for KnownOption { name, kind, default, doc, .. } in known {
        let kind = kind.replace('|', "\\|");
        let default = default.map(|default| format!("`{}`", default.replace('|', "\\|"))).unwrap_or_default();
        line(page, &format!("| `{name}` | {kind} | {default} | {} |", doc.replace('|', "\\|")));
    }
}

/// Joins the wrapped lines of a doc comment, so that each paragraph or list item is one line of Markdown.
pub(super) fn markdown(doc: &[&str]) -> String {
    let mut text = String::new();
    for line in doc.iter().map(|line| line.trim()) {
        if line.is_empty() {
            text.push_str("\n\n");
        } else if !text.is_empty() && !text.ends_with('\n') {
            text.push(if line.starts_with("- ") { '\n' } else { ' ' });
        }
        text.push_str(line);
    }
    text
}

fn line(page: &mut String, text: &str) {
    // Writing to a `String` cannot fail.
    let _ = writeln!(page, "{text}");
}
