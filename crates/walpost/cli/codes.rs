//! Renders `docs/codes.md` from the table of codes.

use walpost_core::codes::{Nature, SECTIONS};

const HEADER: &str = "\
# Error and log codes

<!-- Generated: `walpost config codes > docs/codes.md`. A test fails when it is stale. -->

Every error, warning and log event has a stable code. Match on the code, because message text can change in any release.
Each section starts with the usual next step. To search by symptom, use the [runbook](runbook.md).

- In the log, the code is the `code` field. An error of the Kafka client also has librdkafka's code in `kafka_code`.
- In command output, `/readyz` and a dead letter's reason, the code is in brackets: `error: [slot_missing] …`.
- A message that includes its cause has several codes, with the outermost first.
- Command-line syntax errors and debug events have no code. [cli.md](cli.md) lists the exit codes.

The column *kind* describes the warnings and errors of a running relay:

- *passing*: an event, such as one failed attempt. If its cause lasts, another code reports that.
- *lasting*: a [finding](monitoring.md#findings-of-the-running-relay). The page, `walpost status`,
  `walpost_findings` and an alert show it until its cause ends.

Any error can also end the relay. Its log event then has the field `exit`.
";

pub(super) fn render() -> String {
    let mut page = HEADER.to_owned();
    for section in SECTIONS {
        page += &format!("\n## {}\n\n", section.title);
        if !section.introduction.is_empty() {
            page += &format!("{}\n\n", section.introduction);
        }
        page += "| code | meaning | kind |\n|---|---|---|\n";
        for entry in section.entries {
            let kind = match entry.nature {
                Some(Nature::Passing) => "passing ",
                Some(Nature::Lasting) => "lasting ",
                None => "",
            };
            page += &format!("| `{}` | {} | {kind}|\n", entry.code.name(), entry.meaning);
        }
    }
    page
}
