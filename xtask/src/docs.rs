//! `cargo xtask docs`: builds the manual as a site with mdBook, and checks every link in it.

pub(crate) mod download;
mod recording;
mod screenshot;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use walpost_testkit::servers::{Need, Scratch, Tool};

use crate::cargo::{run_cargo, workspace};
use crate::files::{copy, output_of, read, write};
use crate::packages::install;
use crate::repository::Repository;

/// The options of `cargo xtask docs`. The doc comments on the fields are their help text.
#[derive(Debug, PartialEq, Eq, clap::Args)]
pub(crate) struct Options {
    /// Output directory [default: target/manual]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// First rewrite the download links, after a change of the repository's address or the version
    #[arg(long)]
    links: bool,
    /// First make the README's terminal session and screenshot again
    #[arg(long)]
    record: bool,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    if options.links {
        download::update_pages()?;
    }
    if options.record {
        build_walpost()?;
        recording::record()?;
        screenshot::take()?;
    }
    let site = std::path::absolute(options.out.clone().unwrap_or_else(|| workspace().join("target/manual")))?;
    build(&site)?;
    say!("==> Wrote the manual; open {}", site.join("index.html").display());
    Ok(())
}

/// Builds the binary that the pictures show, and installs what they need.
fn build_walpost() -> Result<()> {
    install(&[Need::Build, Need::Chromium, Need::Postgres, Need::Kafka])?;
    // With the integration tests, cargo selects the features of `cargo xtask test`, and so reuses that build.
    let targets = ["--profile", "test", "--workspace", "--test", "integration", "--bin", "walpost"];
    run_cargo(&[&["build", "--locked"][..], &targets].concat(), &[])
}

/// Builds the site in a directory, which must be empty unless it holds an earlier site.
pub(crate) fn build(site: &Path) -> Result<()> {
    let is_empty = !fs::read_dir(site).is_ok_and(|mut entries| entries.next().is_some());
    ensure!(
        is_empty || site.join(".nojekyll").exists(),
        "{} has other files, which mdBook would delete",
        site.display()
    );
    let repository = Repository::configured()?;
    let book = Scratch::new("manual")?;
    let source = book.path().join("docs");
    copy(&workspace().join("docs"), &source)?;
    copy(&workspace().join("book.toml"), &book.path().join("book.toml"))?;
    for (name, page) in files_ending(&source, ".md")? {
        write(&source.join(name), for_site(&page, repository.as_ref()))?;
    }
    let mut mdbook = Tool::MDBOOK.command()?;
    if let Some(repository) = &repository {
        mdbook.env("MDBOOK_OUTPUT__HTML__GIT_REPOSITORY_URL", repository.url());
        // The page for a missing file finds its styles by this path.
        mdbook.env("MDBOOK_OUTPUT__HTML__SITE_URL", repository.site_path());
    }
    output_of(mdbook.arg("build").arg(book.path()).arg("--dest-dir").arg(site))?;
    let broken = broken_links(&files_ending(site, ".html")?, |path| site.join(path).exists());
    ensure!(broken.is_empty(), "the manual has broken links:\n{}", broken.join("\n"));
    Ok(())
}

/// Returns the names and the texts of the files in a directory that have this ending.
fn files_ending(directory: &Path, ending: &str) -> Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.ends_with(ending) {
            let text = read(&directory.join(&name))?;
            files.insert(name, text);
        }
    }
    Ok(files)
}

/// The site has only `docs`. So a link to another file leads to the repository, or without its address becomes text.
fn for_site(page: &str, repository: Option<&Repository>) -> String {
    let mut converted = String::new();
    let mut rest = page;
    while let Some((before, after)) = rest.split_once("](../")
        && let Some((start, label)) = before.rsplit_once('[')
        && let Some((path, after)) = after.split_once(')')
    {
        converted += start;
        converted += &match repository {
            Some(repository) => format!("[{label}]({})", repository.link(path)),
            None => format!("{label} (`{path}` in the repository)"),
        };
        rest = after;
    }
    converted + rest
}

/// Returns the links that lead to no file, or to no heading.
fn broken_links(pages: &BTreeMap<String, String>, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let mut broken = Vec::new();
    for (name, page) in pages {
        let targets = page.split("<a href=\"").skip(1).filter_map(|rest| rest.split('"').next());
        for target in targets.filter(|target| !target.contains(':')) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let is_found = match pages.get(if file.is_empty() { name.as_str() } else { file }) {
                Some(linked) => anchor.is_empty() || linked.contains(&format!(" id=\"{anchor}\"")),
                None => exists(file),
            };
            if !is_found {
                broken.push(format!("{name}: {target}"));
            }
        }
    }
    broken
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_lists_every_page_by_its_title() {
        let pages = files_ending(&workspace().join("docs"), ".md").unwrap();
        for (name, page) in &pages {
            if name != "SUMMARY.md" {
                let title = page.lines().next().unwrap().trim_start_matches("# ");
                assert!(pages["SUMMARY.md"].contains(&format!("[{title}]({name})")), "SUMMARY.md lacks {title}");
            }
        }
    }

    #[test]
    fn links_out_of_the_manual_lead_to_the_repository_or_become_text() {
        let page = "See [a](a.md), and [the unit](../deploy/unit).";
        let repository = Repository::parse("https://github.com/owner/name").unwrap();
        assert_eq!(for_site(page, None), "See [a](a.md), and the unit (`deploy/unit` in the repository).");
        assert_eq!(
            for_site(page, repository.as_ref()),
            format!("See [a](a.md), and [the unit]({}).", repository.unwrap().link("deploy/unit"))
        );
    }

    #[test]
    fn finds_a_missing_page_and_a_missing_heading() {
        let page = r##"<h2 id="one"><a href="#one"></a><a href="a.html#two"></a><a href="b.html"></a></h2>"##;
        let pages = BTreeMap::from([("a.html".to_owned(), page.to_owned())]);
        assert_eq!(broken_links(&pages, |_| false), ["a.html: a.html#two", "a.html: b.html"]);
    }
}
