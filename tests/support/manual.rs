//! Reads the repository's files and the manual's pages.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::rig::WALPOST;
use crate::support::temp_dir::TempDir;

pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

#[track_caller]
pub(crate) fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the path and text of every Markdown page.
pub(crate) fn documents() -> Vec<(PathBuf, String)> {
    let mut paths: Vec<PathBuf> = [
        "README.md",
        "CONTRIBUTING.md",
        "CHANGELOG.md",
        "SECURITY.md",
        "crates/bench/RESULTS.md",
        "examples/README.md",
        "examples/shop/README.md",
    ]
    .map(PathBuf::from)
    .into();
    let docs = fs::read_dir(root().join("docs")).unwrap().map(|entry| entry.unwrap().path());
    paths.extend(docs.filter(|path| path.extension().is_some_and(|ending| ending == "md")));
    paths.sort();
    paths.into_iter().map(|path| (path.clone(), read(path))).collect()
}

/// Returns the fenced code blocks of one language.
pub(crate) fn blocks<'a>(text: &'a str, language: &str) -> Vec<&'a str> {
    let start = format!("```{language}\n");
    text.split(start.as_str()).skip(1).filter_map(|rest| rest.split("\n```").next()).collect()
}

/// Asserts that `walpost config check` accepts a configuration without warnings.
#[track_caller]
pub(crate) fn assert_valid(config: &str, source: &str) {
    let directory = TempDir::new();
    let secret = directory.write("secret", &"A".repeat(32));
    let config =
        config.replace("/run/secrets/sink}", "webhook.secret}").replace("webhook.secret}", &format!("{secret}}}"));
    let path = directory.write("walpost.toml", &config);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    let output =
        Command::new(&*WALPOST).args(["config", "check", "-c", &path]).env_remove("PGPASSWORD").output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && errors.is_empty(), "{source}: {errors}\n{config}");
}

/// Returns the link anchor of a heading.
pub(crate) fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase();
    let kept = kept.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}
