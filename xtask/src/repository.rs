//! The repository's address, from `workspace.package.repository` in `Cargo.toml`. Every published link comes from it.

use std::path::Path;

use anyhow::{Context as _, Result};

use crate::dist::VERSION;
use crate::files::{read, write};

const HOST: &str = "https://github.com/";

/// The files under `deploy` that link to the runbook by its path.
const LINKING_FILES: [&str; 3] =
    ["prometheus/alerts.yml", "prometheus/alerts.test.yml", "grafana/dashboards/walpost.json"];

/// A repository on GitHub.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Repository {
    owner: String,
    name: String,
}

impl Repository {
    /// Returns `None` until the owner has set the address.
    pub(crate) fn configured() -> Result<Option<Self>> {
        Self::parse(env!("CARGO_PKG_REPOSITORY"))
    }

    pub(crate) fn parse(url: &str) -> Result<Option<Self>> {
        if url.is_empty() {
            return Ok(None);
        }
        let path = url.strip_prefix(HOST).map(|path| path.trim_end_matches('/').trim_end_matches(".git"));
        let parts = path.and_then(|path| path.split_once('/')).filter(|(owner, name)| is_name(owner) && is_name(name));
        let (owner, name) =
            parts.with_context(|| format!("the repository in Cargo.toml is {url:?}, not {HOST}OWNER/NAME"))?;
        Ok(Some(Self { owner: owner.to_owned(), name: name.to_owned() }))
    }

    pub(crate) fn url(&self) -> String {
        format!("{HOST}{}/{}", self.owner, self.name)
    }

    /// Returns the path below which GitHub Pages serves the manual.
    pub(crate) fn site_path(&self) -> String {
        format!("/{}/", self.name)
    }

    /// Returns the manual's address.
    pub(crate) fn site(&self) -> String {
        format!("https://{}.github.io{}", self.owner.to_lowercase(), self.site_path())
    }

    /// Returns the address of a file or a directory in this version.
    pub(crate) fn link(&self, path: &str) -> String {
        format!("{}/blob/v{VERSION}/{path}", self.url())
    }

    /// Returns the image's name, which must be in lower case.
    pub(crate) fn image(&self) -> String {
        format!("ghcr.io/{}/{}", self.owner, self.name).to_lowercase()
    }

    /// Returns the chart's address, to which the release workflow pushes it.
    pub(crate) fn chart(&self) -> String {
        format!("oci://ghcr.io/{}/charts/walpost", self.owner.to_lowercase())
    }

    /// Turns the paths of the runbook in a text into links.
    fn link_runbook(&self, text: &str) -> String {
        const RUNBOOK: &str = "docs/runbook.md";
        text.replace(RUNBOOK, &self.link(RUNBOOK))
    }

    fn link_files(&self, deploy: &Path) -> Result<()> {
        for path in LINKING_FILES.map(|file| deploy.join(file)) {
            write(&path, self.link_runbook(&read(&path)?))?;
        }
        let metadata = deploy.join("helm/walpost/Chart.yaml");
        write(&metadata, format!("{}home: {}\n", read(&metadata)?, self.url()))?;
        let values = deploy.join("helm/walpost/values.yaml");
        let image = format!("repository: {}\n", self.image());
        write(&values, read(&values)?.replace("repository: walpost\n", &image))
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

/// Gives a copy of `deploy` full links to the runbook, and its chart the published image, if the address is known.
pub(crate) fn link_deployment_files(deploy: &Path) -> Result<()> {
    Repository::configured()?.map_or(Ok(()), |repository| repository.link_files(deploy))
}

#[cfg(test)]
mod tests {
    use walpost_testkit::servers::Scratch;

    use super::*;
    use crate::files::copy_tracked;

    #[test]
    fn derives_the_links_and_the_image_from_the_address() {
        let repository = Repository::parse("https://github.com/Owner/Name.git").unwrap().unwrap();
        assert_eq!(repository.image(), "ghcr.io/owner/name");
        assert_eq!(
            repository.link_runbook("url: docs/runbook.md#wal-grows"),
            format!("url: https://github.com/Owner/Name/blob/v{VERSION}/docs/runbook.md#wal-grows")
        );
        assert_eq!(Repository::parse("").unwrap(), None);
        assert_eq!(repository.site(), "https://owner.github.io/Name/");
        assert!(Repository::parse("https://example.com/owner/name").is_err());
        for path in ["owner/name?tab=readme", "owner/name#readme", "owner/name ", "/name", "owner/name/tree"] {
            assert!(Repository::parse(&format!("{HOST}{path}")).is_err(), "{path}");
        }
    }

    #[test]
    fn packaged_files_name_the_published_image_and_runbook() {
        let repository = Repository::parse("https://github.com/owner/name").unwrap().unwrap();
        let scratch = Scratch::new("deploy").unwrap();
        copy_tracked("deploy", scratch.path()).unwrap();
        repository.link_files(scratch.path()).unwrap();
        let text = |file| read(&scratch.path().join(file)).unwrap();
        assert!(text("helm/walpost/values.yaml").contains("repository: ghcr.io/owner/name\n"));
        for file in ["prometheus/alerts.yml", "prometheus/alerts.test.yml"] {
            assert!(text(file).contains(&repository.link("docs/runbook.md")), "{file}");
        }
    }
}
