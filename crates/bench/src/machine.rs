//! On what a figure was taken, without which it means nothing. Each thing is asked itself.

use std::fmt::Display;
use std::path::Path;
use std::process::Command;
use std::{fs, thread};

use anyhow::{Context as _, Result};

use crate::stand::Stand;
use crate::{meter, workspace};

/// The settings that bear on the figures.
const OF_POSTGRES: &[&str] =
    &["fsync", "synchronous_commit", "shared_buffers", "logical_decoding_work_mem", "autovacuum"];
const OF_WALPOST: &[&str] = &[
    "source.engine",
    "checkpoint.interval_ms",
    "checkpoint.events",
    "checkpoint.group_interval_ms",
    "limits.in_flight_records",
    BUDGET,
];
const BUDGET: &str = "limits.in_flight_bytes";

/// Each thing, and what is to be said of it.
pub(crate) fn facts(stand: &Stand) -> Result<Vec<(String, String)>> {
    let java = said_by("java", &["--version"]).lines().next().unwrap_or_default().to_owned();
    let facts = [
        ("date", said_by("date", &["-u", "+%Y-%m-%d %H:%M UTC"])),
        ("work tree", said_by("git", &["describe", "--always", "--dirty"])),
        ("machine", machine()),
        ("walpost", walpost(stand)),
        ("PostgreSQL", postgres(stand)?),
        ("Java", java),
        ("Kafka", java_program(stand.broker()?.pid(), &["kafka_"])),
    ];
    Ok(facts.map(|(name, fact)| (name.to_owned(), fact)).into())
}

/// How much the program under test may have in flight, in bytes.
pub(crate) fn budget_bytes(stand: &Stand) -> Result<u32> {
    let manual = manual(stand);
    let mebibytes = default_of(&manual, BUDGET).and_then(|size| size.strip_suffix("MiB")?.parse::<u32>().ok());
    Ok(mebibytes.with_context(|| format!("`walpost config reference` tells no default of {BUDGET} in MiB"))? << 20)
}

/// A running Java program, by its jars whose names begin so and by the options of its machine.
pub(crate) fn java_program(pid: u32, jars: &[&str]) -> String {
    let line = meter::read(pid, "cmdline");
    let all = line.split(['\0', ':', '/']).filter_map(|name| name.strip_suffix(".jar"));
    let named: Vec<&str> = all.filter(|name| jars.iter().any(|jar| name.starts_with(jar))).collect();
    let options: Vec<&str> = line.split('\0').filter(|word| word.starts_with("-X") && !word.contains('/')).collect();
    format!("{}; `{}`", named.join(", "), options.join(" "))
}

/// Settings as the page shows them.
pub(crate) fn settings(pairs: &[(&str, impl Display)]) -> String {
    pairs.iter().map(|(name, value)| format!("`{name}={value}`")).collect::<Vec<_>>().join(", ")
}

fn machine() -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let cpuinfo = read("/proc/cpuinfo");
    let model = cpuinfo.lines().find_map(|line| Some(line.strip_prefix("model name")?.split_once(':')?.1.trim()));
    format!(
        "{} × {}, {} GiB, Linux {}",
        thread::available_parallelism().map_or(1, std::num::NonZero::get),
        model.unwrap_or(std::env::consts::ARCH),
        meter::field(&read("/proc/meminfo"), "MemTotal:").unwrap_or(0).div_ceil(1 << 20),
        read("/proc/sys/kernel/osrelease").trim(),
    )
}

fn postgres(stand: &Stand) -> Result<String> {
    let values: Vec<_> = OF_POSTGRES.iter().map(|&name| Ok((name, stand.setting(name)?))).collect::<Result<_>>()?;
    Ok(format!("{}; {}", stand.setting("server_version")?, settings(&values)))
}

/// Its librdkafka is ours, by the workspace's lock file.
fn walpost(stand: &Stand) -> String {
    let manual = manual(stand);
    let defaults: Vec<_> = OF_WALPOST.iter().filter_map(|&key| Some((key, default_of(&manual, key)?))).collect();
    let (version, (_, librdkafka)) = (said_by(&stand.walpost, &["--version"]), rdkafka::util::get_rdkafka_version());
    format!("{version}, librdkafka {librdkafka}; its defaults, among them {}", settings(&defaults))
}

fn manual(stand: &Stand) -> String {
    said_by(&stand.walpost, &["config", "reference"])
}

fn default_of<'a>(manual: &'a str, key: &str) -> Option<&'a str> {
    let summary = manual.split_once(&format!("### `{key}`"))?.1.trim_start().lines().next()?;
    Some(summary.split_once("default: `")?.1.split_once('`')?.0.trim_matches('"'))
}

/// The output of a program, or a word for what it could not say.
fn said_by(program: impl AsRef<Path>, arguments: &[&str]) -> String {
    let output = Command::new(program.as_ref()).args(arguments).current_dir(workspace()).output();
    let output = output.ok().filter(|output| output.status.success());
    output.map_or("unknown".to_owned(), |output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_is_that_of_its_own_entry() {
        let manual = "### `a.b`\n\ntext\n\n### `a.c`\n\nsize · default: `\"1MiB\"` · example: `c = 2`\n";
        assert_eq!(["a.b", "a.c", "a.d"].map(|key| default_of(manual, key)), [None, Some("1MiB"), None]);
    }
}
