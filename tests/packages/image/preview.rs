//! The workflow that publishes a preview, and the use of its image in the Compose file.
//!
//! The publishing scripts run with stand-ins for `gh` and `docker`, so these tests reach neither GitHub nor a registry.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use saphyr::{LoadableYamlNode, Yaml};
use serde_json::Value;
use walpost_testkit::servers::{Scratch, Tool};

use crate::packages::output_of;
use crate::support::manual::{read, root};

const WORKFLOW: &str = ".github/workflows/preview.yml";

/// Shell functions that keep GitHub's state in files. Like GitHub, they refuse to create a tag or a release that
/// exists, and to change one that does not. `docker` fails unless the archive has been released first.
const STAND_INS: &str = r#"
gh() {
    case $* in
        'api --silent repos/Owner/Name/git/ref/tags/preview') test -f tag ;;
        *' POST repos/Owner/Name/git/refs '*ref=refs/tags/preview) test ! -f tag && echo "${7#sha=}" > tag ;;
        *' PATCH repos/Owner/Name/git/refs/tags/preview '*force=true) test -f tag && echo "${7#sha=}" > tag ;;
        'release view preview') test -f release ;;
        'release delete preview --yes') rm release ;;
        'release create preview '*) test -f tag && test ! -f release && echo "$*" > release ;;
        *) echo "unexpected: gh $*" >&2; exit 2 ;;
    esac
}
docker() {
    test -f release || { echo "a refusal by the registry would prevent the release" >&2; exit 2; }
    echo "$*" >> docker.log
}
"#;

/// The working directory of the job `publish`, in the repository `Owner/Name`.
struct Publisher {
    directory: Scratch,
}

impl Publisher {
    fn new() -> Self {
        Self { directory: Scratch::new("preview").unwrap() }
    }

    fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    /// Runs the job's scripts as GitHub does, with an archive of this version.
    fn publish(&self, commit: &str, version: &str) {
        let packages = self.path("packages");
        fs::create_dir(&packages).unwrap();
        for suffix in ["tar.gz", "tar.gz.sha256"] {
            fs::write(packages.join(format!("walpost-{version}.{suffix}")), "").unwrap();
        }
        let source = read(WORKFLOW);
        let workflow = &Yaml::load_from_str(&source).unwrap()[0];
        for step in workflow["jobs"]["publish"]["steps"].as_sequence().unwrap() {
            let Some(script) = step.as_mapping_get("run") else { continue };
            let mut bash = Command::new("bash");
            bash.arg("-euc").arg(format!("{STAND_INS}{}", script.as_str().unwrap()));
            bash.env_clear().env("PATH", "/usr/bin:/bin").envs([
                ("GH_REPO", "Owner/Name"),
                ("GH_TOKEN", "unused"),
                ("GITHUB_ACTOR", "Owner"),
                ("GITHUB_SERVER_URL", "https://github.com"),
                ("GITHUB_SHA", commit),
                ("GITHUB_STEP_SUMMARY", "summary.md"),
            ]);
            output_of(bash.current_dir(self.directory.path()));
        }
        fs::remove_dir_all(packages).unwrap();
    }
}

#[test]
fn second_push_replaces_the_preview() {
    let publisher = Publisher::new();
    for (commit, version) in [("first", "1.0.0"), ("second", "2.0.0")] {
        publisher.publish(commit, version);
        assert_eq!(read(publisher.path("tag")).trim(), commit);
        let archive = format!("walpost-{version}.tar.gz");
        let release = read(publisher.path("release"));
        assert!(release.contains(&format!("packages/{archive} packages/{archive}.sha256 --prerelease")), "{release}");
        let notes = read(publisher.path("notes.md"));
        let download = format!("https://github.com/Owner/Name/releases/download/preview/{archive} ");
        assert!(notes.contains(&download), "{notes}");
    }
}

/// A fork can copy the tag, but never copies the release.
#[test]
fn preview_moves_a_tag_that_has_no_release() {
    let publisher = Publisher::new();
    fs::write(publisher.path("tag"), "upstream").unwrap();
    publisher.publish("fork", "1.0.0");
    assert_eq!(read(publisher.path("tag")).trim(), "fork");
}

#[test]
fn preview_names_its_image_in_lower_case() {
    let publisher = Publisher::new();
    publisher.publish("first", "1.0.0");
    let calls = read(publisher.path("docker.log"));
    assert!(calls.ends_with("push ghcr.io/owner/name:preview\n"), "{calls}");
    let notes = read(publisher.path("notes.md"));
    assert!(notes.contains("WALPOST_IMAGE=ghcr.io/owner/name:preview "), "{notes}");
}

#[test]
fn preview_needs_no_secret_and_no_other_workflow() {
    let workflow = read(WORKFLOW);
    // `cargo xtask release --tag` refuses a fork, and an empty `repository` in Cargo.toml.
    for text in ["secrets.", ".github/workflows/", "workflow_run", "xtask release"] {
        assert!(!workflow.contains(text), "{text}");
    }
}

#[test]
#[ignore = "slow: installs Docker Compose"]
fn compose_takes_a_built_image_from_the_environment() {
    for image in [None, Some("ghcr.io/owner/name:preview")] {
        let mut compose = Tool::COMPOSE.command().unwrap();
        compose.env_remove("WALPOST_IMAGE").args(["config", "--format", "json"]).current_dir(root());
        if let Some(image) = image {
            compose.env("WALPOST_IMAGE", image);
        }
        let project: Value = output_of(&mut compose).parse().unwrap();
        for name in ["init", "walpost"] {
            assert_eq!(project["services"][name]["image"].as_str(), image, "{name}");
        }
    }
}
