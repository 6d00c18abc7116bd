//! `cargo xtask release`: checks a version tag, and adds to the packages what a release has only once.

mod packages;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use walpost_testkit::servers::{Scratch, Tool};

use crate::cargo::workspace;
use crate::dist::{VERSION, archive};
use crate::docs;
use crate::files::{copy_tracked, output_of, read, text_of, write};
use crate::repository::{self, Repository};

const CHART: &str = "deploy/helm/walpost/Chart.yaml";

/// The options of `cargo xtask release`. The doc comments on the fields are their help text.
#[derive(Debug, PartialEq, Eq, clap::Args)]
pub(crate) struct Options {
    /// Fail unless the commit is ready for this tag, and the packages of all platforms are there
    #[arg(long, value_name = "TAG")]
    tag: Option<String>,
    /// Only check the tag and the sources
    #[arg(long)]
    check: bool,
    /// The directory with the packages of all platforms [default: target/dist]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let repository = Repository::configured()?;
    if let Some(tag) = &options.tag {
        check_tag(tag, repository.as_ref(), std::env::var("GITHUB_REPOSITORY").ok().as_deref())?;
        check_sources()?;
    }
    let changelog = read(&workspace().join("CHANGELOG.md"))?;
    let notes = notes(&changelog, repository.as_ref())?;
    if options.check {
        return Ok(());
    }
    let directory = std::path::absolute(options.out.clone().unwrap_or_else(|| workspace().join("target/dist")))?;
    fs::create_dir_all(&directory)?;
    let packages = packages::verified(&directory)?;
    if options.tag.is_some() {
        packages::ensure_complete(&packages)?;
    }
    pack_chart(&directory)?;

    let manual = workspace().join("target/manual");
    docs::build(&manual)?;
    archive::pack(&workspace().join("target"), "manual", &directory.join(packages::manual()))?;

    packages::write_checksums(&directory, &packages)?;
    write(&workspace().join("target/release-notes.md"), notes)?;
    say!("==> Wrote the chart, the manual and the checksums to {}", directory.display());
    Ok(())
}

/// `actual` is the repository in which a workflow runs, and to which it would publish.
fn check_tag(tag: &str, repository: Option<&Repository>, actual: Option<&str>) -> Result<()> {
    ensure!(tag == format!("v{VERSION}"), "the tag is {tag}, but the version in Cargo.toml needs v{VERSION}");
    let url = repository.context("the repository in Cargo.toml is empty; see RELEASING.md")?.url();
    if let Some(actual) = actual {
        let is_same = url.to_lowercase().ends_with(&format!("/{}", actual.to_lowercase()));
        ensure!(is_same, "Cargo.toml names {url}, but this repository is {actual}");
    }
    Ok(())
}

/// Checks that a tag would mark these sources, and that their chart and download links have this version.
fn check_sources() -> Result<()> {
    let changes = text_of(Command::new("git").args(["status", "--short"]).current_dir(workspace()))?;
    ensure!(changes.is_empty(), "commit or remove these changes first:\n{changes}");
    check_chart(&read(&workspace().join(CHART))?)?;
    docs::download::ensure_current()
}

fn check_chart(metadata: &str) -> Result<()> {
    for field in ["version", "appVersion"] {
        let value = metadata.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        let value = value.map(|value| value.trim().trim_matches('"'));
        ensure!(value == Some(VERSION), "set {field} to {VERSION} in {CHART}");
    }
    Ok(())
}

/// Returns the opening of this version's section of the changelog. A date may follow the version in its heading.
fn notes(changelog: &str, repository: Option<&Repository>) -> Result<String> {
    let is_heading = |line: &&str| line.split(' ').take(2).eq(["##", VERSION]);
    let section = changelog.lines().skip_while(|line| !is_heading(line)).skip(1);
    let opening = section.take_while(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n");
    let opening = opening.trim();
    ensure!(!opening.is_empty(), "CHANGELOG.md has no text directly below a heading \"## {VERSION}\"");
    let Some(repository) = repository else { return Ok(format!("{opening}\n")) };
    let changelog = repository.link("CHANGELOG.md");
    Ok(format!("{}\n\nThe [changelog]({changelog}) has all changes.\n", with_full_links(opening, repository)))
}

fn with_full_links(text: &str, repository: &Repository) -> String {
    let mut parts = text.split("](");
    let mut converted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        converted += "](";
        converted += &match part {
            _ if part.starts_with("http") => part.to_owned(),
            _ if part.starts_with('#') => repository.link(&format!("CHANGELOG.md{part}")),
            _ => repository.link(part),
        };
    }
    converted
}

fn pack_chart(directory: &Path) -> Result<()> {
    let scratch = Scratch::new("chart")?;
    let deploy = scratch.path().join("deploy");
    copy_tracked("deploy", &deploy)?;
    repository::link_deployment_files(&deploy)?;
    let chart = deploy.join("helm/walpost");
    output_of(Tool::HELM.command()?.arg("package").arg(chart).arg("--destination").arg(directory)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_needs_this_version_and_this_repository() {
        let repository = Repository::parse("https://github.com/owner/name").unwrap();
        let tag = format!("v{VERSION}");
        assert!(check_tag(&tag, repository.as_ref(), Some("owner/name")).is_ok());
        assert!(check_tag(&tag, repository.as_ref(), Some("Owner/Name")).is_ok());
        assert!(check_tag(&tag, repository.as_ref(), Some("fork/name")).is_err());
        assert!(check_tag(&tag, None, None).is_err());
        assert!(check_tag("v0.0.1", repository.as_ref(), None).is_err());
    }

    #[test]
    fn chart_needs_this_version_in_both_fields() {
        let metadata = read(&workspace().join(CHART)).unwrap();
        check_chart(&metadata).unwrap();
        assert!(check_chart(&metadata.replace("\nversion: ", "\nversion: 9")).is_err());
        assert!(check_chart(&metadata.replace("\nappVersion: ", "\nappVersion: 9")).is_err());
    }

    #[test]
    fn notes_have_full_links_and_are_never_empty() {
        let repository = Repository::parse("https://github.com/owner/name").unwrap().unwrap();
        let changelog = format!("## {VERSION} - 2030-01-01\n\n[a](README.md) [b](https://b.example)\n### Added\nmore");
        let text = notes(&changelog, Some(&repository)).unwrap();
        assert!(text.starts_with(&format!("[a]({}) [b](https://b.example)\n", repository.link("README.md"))), "{text}");
        assert!(!text.contains("more"), "{text}");
        assert!(notes(&format!("## {VERSION}\n\n### Added\nmore"), None).is_err());
    }

    #[test]
    fn changelog_opens_with_one_screen_of_notes() {
        let notes = notes(&read(&workspace().join("CHANGELOG.md")).unwrap(), None).unwrap();
        assert!((5..=35).contains(&notes.lines().count()), "{notes}");
    }
}
