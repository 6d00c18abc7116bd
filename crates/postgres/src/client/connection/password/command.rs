//! Runs `source.password_command`.

use std::time::Duration;

/// Returns the command's output without the final line break. An error is a phrase such as "printed nothing", which the
/// caller puts after "source.password_command".
pub(super) async fn run(command: &str, limit: Duration) -> Result<String, String> {
    let timed_out = |_| format!("did not finish within {limit:?}, a limit derived from source.connect_timeout_ms");
    let output = tokio::time::timeout(limit, walpost_shell::read_secret(command)).await.map_err(timed_out)??;
    let output = String::from_utf8(output).map_err(|_| "printed bytes that are not UTF-8")?;
    let password = output.trim_end_matches(['\r', '\n']);
    if password.contains(['\n', '\0']) {
        return Err("printed more than one line, or a NUL character".to_owned());
    }
    Ok(password.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn strips_trailing_line_break() {
        for (command, password) in [("echo 'a b '", "a b "), ("printf 'x\\r\\n'; echo note >&2", "x")] {
            assert_eq!(run(command, LIMIT).await.as_deref(), Ok(password));
        }
    }

    #[tokio::test]
    async fn errors_include_status_but_not_output() {
        let error = run("echo hunter2; echo expired hunter2 >&2; exit 7", LIMIT).await.unwrap_err();
        assert!(error.contains('7') && error.contains("expired") && !error.contains("hunter2"), "{error}");
        for command in ["true", "echo hunter2; echo hunter2", "printf '\\377'", "yes hunter2", "a\0b"] {
            assert!(!run(command, LIMIT).await.expect_err(command).contains("hunter2"), "{command}");
        }
        assert!(run("sleep 600", Duration::from_millis(50)).await.unwrap_err().contains("50ms"));
    }
}
