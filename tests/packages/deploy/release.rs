//! The workflows that test and publish a release.

use std::fs;

use super::{items, repository, yaml};
use crate::support::manual::read;

fn workflows() -> Vec<String> {
    let files = fs::read_dir(repository(".github/workflows")).unwrap();
    files.map(|file| read(file.unwrap().path())).collect()
}

#[test]
fn workflows_pin_their_actions_and_use_the_pinned_toolchain() {
    let toolchain = read("rust-toolchain.toml");
    let image = format!("image: rust:{}-bookworm", toolchain.split('"').nth(1).unwrap());
    let all = workflows().join("\n") + &read(".github/actions/prepare/action.yml");
    assert_eq!(all.matches("image: rust:").count(), all.matches(&image).count());
    let actions: Vec<&str> = all.lines().filter_map(|line| Some(line.split_once("uses: ")?.1)).collect();
    assert!(actions.len() > 10, "{actions:?}");
    for action in actions.iter().filter(|action| !action.starts_with("./")) {
        assert!(action.split_once("@v").is_some_and(|(_, version)| version.split('.').count() == 3), "{action}");
    }
}

#[test]
fn no_job_that_may_write_checks_out_the_sources() {
    let mut writers = 0;
    for workflow in workflows() {
        let workflow = &yaml(&workflow)[0];
        assert_eq!(workflow["permissions"], serde_json::json!({ "contents": "read" }));
        for job in workflow["jobs"].as_object().unwrap().values().filter(|job| !job["permissions"].is_null()) {
            writers += 1;
            assert!(items(&job["steps"]).all(|step| !step.to_string().contains("actions/checkout")), "{job}");
        }
    }
    assert_eq!(writers, 3);
}
