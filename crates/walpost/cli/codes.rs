//! Renders `docs/codes.md` from the table of codes.

use walpost_core::internal::codes::SECTIONS;

const HEADER: &str = "\
# Error and log codes

<!-- Generated: `walpost config codes > docs/codes.md`. A test fails when it is stale. -->

Every error, warning and log event has a stable code. Match on the code, because message text can change in any release.
Each section starts with the usual next step. To search by symptom, use the [runbook](runbook.md).

- In the log, the code is the `code` field. Three Kafka client events use that field for librdkafka's error code, and
  start their message with walpost's code instead.
- In command output, `/readyz` and a dead letter's reason, the code is in brackets: `error: [slot_missing] …`.
- A message that includes its cause has several codes, with the outermost first.
- Command-line syntax errors and debug events have no code. [cli.md](cli.md) lists the exit codes.
";

pub(super) fn render() -> String {
    let mut page = HEADER.to_owned();
    for section in SECTIONS {
        page += &format!("\n## {}\n\n", section.title);
        if !section.introduction.is_empty() {
            page += &format!("{}\n\n", section.introduction);
        }
        page += "| code | meaning |\n|---|---|\n";
        for entry in section.entries {
            page += &format!("| `{}` | {} |\n", entry.code.name(), entry.meaning);
        }
    }
    page
}
