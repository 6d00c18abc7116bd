//! The output in a terminal that is 80 columns wide.

use walpost_testkit::ordinary::{Mode, ROUTE};

use super::{prepare, shell};

/// Returns what stays on the terminal. A progress bar erases its line before the text begins.
fn without_progress(output: &str) -> String {
    let shown: Vec<&str> = output.lines().map(|line| line.rsplit("\x1b[2K").next().unwrap()).collect();
    shown.join("\n")
}

#[test]
fn reports_are_coloured_and_wrapped() {
    let shop = prepare(Mode::Wal);
    shop.insert(ROUTE, "1", "1").unwrap();
    let shell = shell(&shop);
    for command in ["init", "check", "status", "explain --key 1", "remove"] {
        let [coloured, plain] = ["", "1"].map(|no_colour| {
            shell
                .run(&format!(
                    "TERM=xterm NO_COLOR={no_colour} script -qc 'stty cols 80 rows 24; walpost {command}' /dev/null"
                ))
                .output
        });
        let [coloured, plain] = [coloured, plain].map(|output| without_progress(&output));
        assert!(coloured.contains('\x1b') && !plain.contains('\x1b'), "{coloured}\n{plain}");
        let mut prose =
            plain.lines().filter(|line| !line.trim_start().starts_with("kafka-") && !line.starts_with("hint: kafka-"));
        assert!(prose.all(|line| line.chars().count() <= 80), "{plain}");
    }
    let log = shell.run("script -qc 'walpost run --drain' /dev/null").output;
    assert!(log.contains("no event from before the start is waiting") && !log.contains("code="), "{log}");
}

#[test]
fn previews_fit_the_terminal() {
    let shop = prepare(Mode::Wal);
    shop.insert(ROUTE, "1", "1").unwrap();
    let shell = shell(&shop);
    for command in [
        "repair",
        "checkpoint show",
        "prune --older-than 1d",
        "replay --since 1h",
        "dlq replay --all",
        "dlq erase --key 1",
    ] {
        let output =
            shell.run(&format!("NO_COLOR=1 script -qc 'stty cols 80 rows 24; walpost {command}' /dev/null")).output;
        assert!(!output.contains("Usage:") && !output.trim().is_empty(), "{output}");
        let shown = without_progress(&output);
        let mut prose = shown.lines().filter(|line| !line.trim_start().starts_with("walpost "));
        assert!(prose.all(|line| line.chars().count() <= 80), "{output}");
    }
}
