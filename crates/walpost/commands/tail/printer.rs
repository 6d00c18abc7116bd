//! Prints records: as the stdout sink does into a pipe, and for people on a terminal.

use std::io::{self, IsTerminal as _, Write as _};

use bytes::Bytes;
use walpost_core::record::Record;
use walpost_core::time::Timestamp;

use crate::backends::sink::line;
use crate::commands::dlq::{printable, text_or_hex};
use crate::output;

pub(super) struct Printer {
    is_terminal: bool,
    is_json: bool,
    is_open: bool,
}

impl Printer {
    pub(super) fn new(is_json: bool) -> Self {
        let is_terminal = io::stdout().is_terminal();
        Self { is_terminal, is_json: is_json || !is_terminal, is_open: true }
    }

    /// Returns whether every write has succeeded.
    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn print_all(&mut self, records: &[Record]) {
        for record in records {
            self.print(record);
        }
    }

    pub(super) fn print(&mut self, record: &Record) {
        let mut text = Vec::new();
        match self.is_json {
            true => line::write(&mut text, record),
            false => text = readable(record).into(),
        }
        // JSON leaves some control characters as they are.
        if self.is_terminal {
            text = output::escaped(&String::from_utf8_lossy(&text)).into();
        }
        let written = io::stdout().lock().write_all(&text);
        self.is_open &= written.is_ok();
        output::keep(written);
    }
}

fn readable(record: &Record) -> String {
    let show = |bytes: &Option<Bytes>| bytes.as_deref().map_or("(null)".to_owned(), text_or_hex);
    let time = record.timestamp_ms.checked_mul(1000).and_then(Timestamp::from_unix_micros);
    let time = time.map_or_else(|| record.timestamp_ms.to_string(), Timestamp::to_rfc3339);
    let partition = record.partition.map(|partition| format!(", partition {partition}")).unwrap_or_default();
    let mut lines = vec![format!("{time}  {}{partition}", record.topic), format!("  key     {}", show(&record.key))];
    lines.extend(record.headers.iter().map(|header| format!("  header  {}={}", header.name, show(&header.value))));
    lines.push(format!("  value   {}", show(&record.value)));
    lines.push(String::new());
    lines.iter().map(|line| printable(line) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_text_cannot_control_the_terminal_or_add_a_line() {
        let key = Some(Bytes::from("\x1b[2J\n  value   forged\u{202e}"));
        let record = Record { key, value: Some(Bytes::from_static(&[0xff, 0])), ..line::tests::record() };
        let text = readable(&record);
        let lines: Vec<&str> = text.trim_end().lines().skip(1).collect();
        assert_eq!(lines, [r"  key     \u{1b}[2J\n  value   forged\u{202e}", "  header  id=e-1", r"  value   \xff00"]);
    }
}
