//! Writes the download instructions into the README and the installation page, once the repository has an address.

use anyhow::{Context as _, Result, ensure};

use crate::cargo::workspace;
use crate::dist::VERSION;
use crate::files::{read, write};
use crate::repository::Repository;

const PAGES: [&str; 2] = ["README.md", "docs/installation.md"];

const BEGIN: &str = "<!-- Begin the download, which `cargo xtask docs --links` writes. -->\n";
const END: &str = "<!-- End the download. -->\n";

pub(super) fn update_pages() -> Result<()> {
    let repository = Repository::configured()?;
    for path in PAGES.map(|page| workspace().join(page)) {
        let page = updated(&read(&path)?, repository.as_ref());
        write(&path, page.with_context(|| format!("{} lacks the markers of the download", path.display()))?)?;
    }
    Ok(())
}

/// Fails if the pages offer another version or repository.
pub(crate) fn ensure_current() -> Result<()> {
    let repository = Repository::configured()?;
    for path in PAGES {
        let page = read(&workspace().join(path))?;
        let is_current = updated(&page, repository.as_ref()).is_some_and(|current| current == page);
        ensure!(is_current, "{path} is stale; run: cargo xtask docs --links");
    }
    Ok(())
}

fn updated(page: &str, repository: Option<&Repository>) -> Option<String> {
    let (before, rest) = page.split_once(BEGIN)?;
    let (_, after) = rest.split_once(END)?;
    let text = repository.map_or_else(|| "No release can be downloaded yet.\n".to_owned(), instructions);
    Some(format!("{before}{BEGIN}\n{text}\n{END}{after}"))
}

fn instructions(repository: &Repository) -> String {
    let url = repository.url();
    let image = repository.image();
    let chart = repository.chart();
    let site = repository.site();
    let name = format!("walpost-{VERSION}-x86_64-unknown-linux-gnu");
    format!(
        "The [releases]({url}/releases) have archives for Linux and macOS, Debian packages, an image and a chart.\n\
         The [manual]({site}) is also a site with search.\n\n\
         ```console\n\
         $ curl -fsSL {url}/releases/download/v{VERSION}/{name}.tar.gz | tar -xz\n\
         $ sudo install {name}/walpost /usr/local/bin/\n\
         $ docker run {image}:{VERSION} --version   # or use the image\n\
         $ helm show values {chart}   # or the chart\n\
         ```\n\n\
         Verify a download with `sha256sum --check --ignore-missing SHA256SUMS`, and its origin with\n\
         `gh attestation verify`. The packages link OpenSSL statically, so an OpenSSL fix needs a new release.\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_offer_a_download_only_from_the_configured_repository() {
        ensure_current().unwrap();
        let other = Repository::parse("https://github.com/some/other").unwrap();
        for path in PAGES {
            let page = read(&workspace().join(path)).unwrap();
            assert!(updated(&page, other.as_ref()).unwrap().contains("some/other/releases/download"));
            assert!(!updated(&page, None).unwrap().contains("/releases"));
        }
    }
}
