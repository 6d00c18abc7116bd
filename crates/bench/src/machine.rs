//! Describes the hardware, versions and settings of a run. Each value is queried from the component itself.

use std::fmt::Display;
use std::path::Path;
use std::process::Command;
use std::{fs, thread};

use anyhow::{Context as _, Result};

use crate::testbed::Testbed;
use crate::{meter, workspace};

/// The settings that affect the results.
const POSTGRES_SETTINGS: &[&str] =
    &["fsync", "synchronous_commit", "shared_buffers", "logical_decoding_work_mem", "autovacuum"];
const WALPOST_SETTINGS: &[&str] = &[
    "source.engine",
    "checkpoint.interval_ms",
    "checkpoint.events",
    "checkpoint.group_interval_ms",
    "limits.in_flight_records",
    BUDGET,
];
const POLL_SETTINGS: &[&str] = &["poll.ordering", "poll.after_publish", "poll.idle_interval_ms"];
const BUDGET: &str = "limits.in_flight_bytes";

/// Returns the name and description of each part of the environment.
pub(crate) fn facts(testbed: &Testbed, is_polling: bool) -> Result<Vec<(String, String)>> {
    let java = output_of("java", &["--version"]).lines().next().unwrap_or_default().to_owned();
    let facts = [
        ("date", output_of("date", &["-u", "+%Y-%m-%d %H:%M UTC"])),
        ("commit", output_of("git", &["describe", "--always", "--dirty"])),
        ("machine", machine()),
        ("walpost", walpost(testbed, if is_polling { POLL_SETTINGS } else { WALPOST_SETTINGS })),
        ("PostgreSQL", postgres(testbed)?),
        ("Java", java),
        ("Kafka", java_program(testbed.broker()?.pid(), &["kafka_"])),
    ];
    Ok(facts.map(|(name, fact)| (name.to_owned(), fact)).into())
}

/// Returns the default of `limits.in_flight_bytes` in the walpost binary under test.
pub(crate) fn budget_bytes(testbed: &Testbed) -> Result<u32> {
    let reference = reference(testbed);
    let mebibytes = default_of(&reference, BUDGET).and_then(|size| size.strip_suffix("MiB")?.parse::<u32>().ok());
    Ok(mebibytes.with_context(|| format!("`walpost config reference` shows no default in MiB for {BUDGET}"))? << 20)
}

/// Describes a running JVM by its options and by the jars whose names start with one of `jars`.
pub(crate) fn java_program(pid: u32, jars: &[&str]) -> String {
    let line = meter::read(pid, "cmdline");
    let all = line.split(['\0', ':', '/']).filter_map(|name| name.strip_suffix(".jar"));
    let named: Vec<&str> = all.filter(|name| jars.iter().any(|jar| name.starts_with(jar))).collect();
    let options: Vec<&str> = line.split('\0').filter(|word| word.starts_with("-X") && !word.contains('/')).collect();
    format!("{}; `{}`", named.join(", "), options.join(" "))
}

/// Formats settings for the page.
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

fn postgres(testbed: &Testbed) -> Result<String> {
    let values: Vec<_> =
        POSTGRES_SETTINGS.iter().map(|&name| Ok((name, testbed.setting(name)?))).collect::<Result<_>>()?;
    Ok(format!("{}; {}", testbed.setting("server_version")?, settings(&values)))
}

/// Describes walpost. It links the same librdkafka as this crate, because both use the workspace's lock file.
fn walpost(testbed: &Testbed, keys: &[&str]) -> String {
    let reference = reference(testbed);
    let defaults: Vec<_> = keys.iter().filter_map(|&key| Some((key, default_of(&reference, key)?))).collect();
    let (version, (_, librdkafka)) =
        (output_of(&testbed.walpost, &["--version"]), rdkafka::util::get_rdkafka_version());
    format!("{version}, librdkafka {librdkafka}; default settings, including {}", settings(&defaults))
}

fn reference(testbed: &Testbed) -> String {
    output_of(&testbed.walpost, &["config", "reference"])
}

fn default_of<'a>(reference: &'a str, key: &str) -> Option<&'a str> {
    let summary = reference.split_once(&format!("### `{key}`"))?.1.trim_start().lines().next()?;
    Some(summary.split_once("default: `")?.1.split_once('`')?.0.trim_matches('"'))
}

/// Returns a program's output, or "unknown" if it fails.
fn output_of(program: impl AsRef<Path>, arguments: &[&str]) -> String {
    let output = Command::new(program.as_ref()).args(arguments).current_dir(workspace()).output();
    let output = output.ok().filter(|output| output.status.success());
    output.map_or("unknown".to_owned(), |output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_default_from_the_matching_section() {
        let reference = "### `a.b`\n\ntext\n\n### `a.c`\n\nsize · default: `\"1MiB\"` · example: `c = 2`\n";
        assert_eq!(["a.b", "a.c", "a.d"].map(|key| default_of(reference, key)), [None, Some("1MiB"), None]);
    }
}
