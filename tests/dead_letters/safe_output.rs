//! What `walpost dlq` prints is safe to show on a terminal and to paste into a shell.

use super::*;

#[test]
fn row_text_cannot_control_the_terminal_or_imitate_our_lines() {
    let mut fixture = TableFixture::new("escapes");
    let text = format!("\u{1b}[31mred\u{7}\u{9b}2J\u{202e}\nstate:      sent\r{}", "x".repeat(100_000));
    let mut entry = dead_letter(0, &text, row_error("odd\u{1b}[2J"));
    entry.record.as_mut().unwrap().value = Some(Bytes::from(text.clone()));
    fixture.add(&[entry]);
    for arguments in [&["show", "1"][..], &["show", "1", "--json"], &["list"], &["list", "--json"], &["drop", "--all"]]
    {
        let ended = fixture.dlq(arguments);
        ended.assert_success();
        let is_unsafe = |c: char| (c.is_control() && c != '\n') || c == '\u{202e}';
        assert!(!ended.output.contains(is_unsafe), "{arguments:?}");
    }
    let shown = fixture.dlq(&["show", "1"]).output;
    assert_eq!(shown.lines().filter(|line| line.starts_with("state:")).count(), 1, "{shown}");
    assert!(shown.len() < 5000, "{} bytes", shown.len());
    let json: serde_json::Value = serde_json::from_str(&fixture.dlq(&["show", "1", "--json"]).output).unwrap();
    assert!(json["record"]["payload"] == text.as_str());
}

#[test]
fn suggested_drop_of_a_key_leaves_other_routes_alone() {
    for (label, other_topic) in [("hint_topics", "invoices"), ("hint_one_topic", "orders")] {
        let mut fixture = TableFixture::new(label);
        // Without `-c`, the pasted command would read this file.
        fixture.walpost.set_variable("WALPOST_CONFIG", "other.toml");
        let invoice = |ordinal, cause| {
            let mut entry = dead_letter(ordinal, "42", cause);
            entry.parking_key.as_mut().unwrap().route = Some(Bytes::from_static(b"invoice"));
            entry.record.as_mut().unwrap().topic = other_topic.into();
            entry
        };
        fixture.add(&[dead_letter(0, "42", row_error("large")), dead_letter(1, "42", Cause::Parked)]);
        fixture.add(&[invoice(2, row_error("large")), invoice(3, Cause::Parked)]);
        let preview = fixture.dlq(&["drop", "--id", "1"]).output;
        let command = preview.lines().find_map(|line| line.split_once("walpost dlq ")).unwrap().1;
        let (arguments, config) = command.split_once(" -c ").unwrap();
        assert!(config.contains("walpost.toml"), "{command}");
        fixture.dlq(&arguments.split(' ').chain(["--yes"]).collect::<Vec<_>>()).assert_success();
        assert_eq!(fixture.states(), "1 drop, 2 drop, 3 waiting, 4 waiting", "{command}");
    }
}
