//! Files, values and command lines in the forms that users ordinarily write.

use std::io::Write;
use std::process::{Command, Stdio};

use walpost_testkit::relay::Says;

use crate::support::rig::WALPOST;
use crate::support::temp_dir::TempDir;

const CONFIG: &str = "[source]\nurl = \"postgres://walpost:hunter2@127.0.0.1:1/app\"\n\
                      [sink]\ntype = \"stdout\"\n[[outbox]]\ntable = \"public.outbox\"\n";

/// Runs the binary. Returns the exit code, and standard output followed by standard error.
fn walpost(arguments: &[&str], variables: &[(&str, &str)], input: &[u8]) -> (i32, String) {
    let mut command = Command::new(&*WALPOST);
    command.args(arguments).env_clear().envs(variables.iter().copied());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // The binary may exit before it has read everything.
    let _ = child.stdin.take().unwrap().write_all(input);
    let output = child.wait_with_output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn check(config: &str, variables: &[(&str, &str)]) -> (i32, String) {
    walpost(&["-c", "-", "config", "check"], variables, config.as_bytes())
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").replace('\n', "\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn content_given_in_place_of_a_file_name_is_never_printed() {
    for value in [CONFIG, &CONFIG.replace('\n', " "), "postgres://walpost:hunter2@127.0.0.1:1/app"] {
        for (arguments, expected) in [(&["run"][..], 3), (&["run", "--help"], 0), (&["import", "debezium", value], 3)] {
            let (code, output) = walpost(arguments, &[("WALPOST_CONFIG", value)], b"");
            assert!(code == expected && !output.contains("hunter2"), "{code}: {output}");
        }
    }
    for keys in ["password_file = \"hunter2\"", "sslcert = \"/c\"\nsslkey = \"-----BEGIN PRIVATE KEY-----\\nhunter2\""]
    {
        let (code, output) =
            check(&CONFIG.replace(":hunter2", "").replace("\n[sink]", &format!("\n{keys}\n[sink]")), &[]);
        assert!(code == 3 && !output.contains("hunter2"), "{code}: {output}");
    }
}

#[test]
fn a_configuration_and_the_files_that_it_names_may_be_utf_16() {
    let directory = TempDir::new();
    let name = directory.path().join("name");
    std::fs::write(&name, utf16("orders\n")).unwrap();
    let config = utf16(&format!("name = \"${{file:{}}}\"\n{CONFIG}", name.display()));
    let (code, output) = walpost(&["config", "check", "-c", "-"], &[], &config);
    assert!(code == 0 && output.contains("\"orders\""), "{code}: {output}");
}

#[test]
fn a_huge_or_wrong_file_is_refused_with_a_short_message() {
    let dump = "INSERT INTO t VALUES (1, 'a');\n";
    let keys: String = (0..60_000).map(|number| format!("k{number} = 1\n")).collect();
    let (code, output) = check(&dump.repeat(100_000), &[]);
    assert!(code == 3 && output.contains("1 MiB"), "{code}: {output}");
    for config in [dump.repeat(30_000), format!("{CONFIG}{keys}"), format!("{CONFIG}[outbox.router]\n{keys}")] {
        let (code, output) = check(&config, &[]);
        assert!(code == 3 && output.lines().count() <= 101, "{code}: {} lines", output.lines().count());
    }
}

#[test]
fn the_router_reads_variables_and_refuses_topics_that_cannot_be_legal() {
    for (replacement, regex, expected, word) in [
        ("${env:PREFIX}.${routedByValue}", "(?<routedByValue>.*)", 0, "public.outbox"),
        ("${env:UNSET}.${routedByValue}", "(?<routedByValue>.*)", 3, "UNSET"),
        ("${TOPIC_PREFIX}.${routedByValue}", "(?<routedByValue>.*)", 3, "${env:TOPIC_PREFIX}"),
        ("${PREFIX}.events", "(?<PREFIX>.*)", 0, "public.outbox"),
        ("outbox event/${routedByValue}", "(?<routedByValue>.*)", 3, "route.topic.replacement"),
        ("events:$1", "(.+)", 3, "route.topic.replacement"),
        ("events:$1", "Legacy(.+)", 0, "public.outbox"),
    ] {
        let router = format!("route.topic.replacement = '{replacement}'\nroute.topic.regex = '{regex}'");
        let (code, output) = check(&format!("{CONFIG}[outbox.router]\n{router}"), &[("PREFIX", "shop")]);
        assert!(code == expected && output.says(word), "{replacement}: {code}: {output}");
    }
}
