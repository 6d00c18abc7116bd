//! Lists the software in the binary: the linked crates, and the C libraries that some of them compile from source.
//!
//! The list comes from `cargo tree`, which resolves features as a build of walpost does. `cargo metadata` supplies only
//! the details, because its graph also has the features and dependencies of tests. A crate is listed even if the
//! linker discards all of its code.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::notices;
use crate::cargo::{cargo, host, workspace};
use crate::files::{output_of, read, text_of};

/// A crate or a C library in the binary.
#[derive(Debug)]
pub(super) struct Component {
    pub(super) name: String,
    pub(super) version: String,
    /// The package URL, which also identifies the component.
    pub(super) purl: String,
    /// An SPDX licence expression.
    pub(super) licence: Option<String>,
    pub(super) repository: Option<String>,
    /// The SHA-256 hash of the crate's registry archive.
    pub(super) checksum: Option<String>,
    /// The licence files, or `None` for walpost's own crates.
    pub(super) notices: Option<Vec<PathBuf>>,
    /// The package URLs of the direct dependencies.
    pub(super) dependencies: BTreeSet<String>,
}

/// A C library whose source is part of a crate.
struct Bundled {
    name: &'static str,
    /// The crate that links the library.
    linked_by: &'static str,
    /// The feature of `linked_by` that selects the bundled copy, and the crate that then holds the source.
    vendored: Option<(&'static str, &'static str)>,
    /// The header and the macros that hold the version. Without them, it follows the `+` in the crate's version.
    version: Option<(&'static str, &'static [&'static str])>,
    /// The GitHub repository, and the prefix of its release tags.
    upstream: (&'static str, &'static str),
    licence: &'static str,
    notice: &'static str,
}

const BUNDLED: &[Bundled] = &[
    Bundled {
        name: "librdkafka",
        linked_by: "rdkafka-sys",
        vendored: None,
        version: None,
        upstream: ("confluentinc/librdkafka", "v"),
        licence: "BSD-2-Clause",
        notice: "librdkafka/LICENSES.txt",
    },
    Bundled {
        name: "LZ4",
        linked_by: "rdkafka-sys",
        vendored: None,
        version: Some(("librdkafka/src/lz4.h", &["LZ4_VERSION_MAJOR", "LZ4_VERSION_MINOR", "LZ4_VERSION_RELEASE"])),
        upstream: ("lz4/lz4", "v"),
        licence: "BSD-2-Clause",
        notice: "librdkafka/LICENSE.lz4",
    },
    Bundled {
        name: "OpenSSL",
        linked_by: "openssl-sys",
        vendored: Some(("vendored", "openssl-src")),
        version: None,
        upstream: ("openssl/openssl", "openssl-"),
        licence: "Apache-2.0",
        notice: "openssl/LICENSE.txt",
    },
    Bundled {
        name: "zlib",
        linked_by: "libz-sys",
        vendored: Some(("static", "libz-sys")),
        version: Some(("src/zlib/zlib.h", &["ZLIB_VERSION"])),
        upstream: ("madler/zlib", "v"),
        licence: "Zlib",
        notice: "src/zlib/LICENSE",
    },
    Bundled {
        name: "Zstandard",
        linked_by: "zstd-sys",
        vendored: None,
        version: Some(("zstd/lib/zstd.h", &["ZSTD_VERSION_MAJOR", "ZSTD_VERSION_MINOR", "ZSTD_VERSION_RELEASE"])),
        upstream: ("facebook/zstd", "v"),
        licence: "BSD-3-Clause",
        notice: "zstd/LICENSE",
    },
    Bundled {
        name: "AWS-LC",
        linked_by: "aws-lc-sys",
        vendored: None,
        version: Some(("aws-lc/include/openssl/base.h", &["AWSLC_VERSION_NUMBER_STRING"])),
        upstream: ("aws/aws-lc", "v"),
        licence: "Apache-2.0 OR ISC",
        notice: "aws-lc/LICENSE",
    },
];

/// Returns the components of a walpost binary with these cargo features, sorted by package URL.
pub(super) fn linked(features: &str) -> Result<Vec<Component>> {
    let selection = ["--locked", "--features", features];
    let mut tree = cargo();
    tree.args(["tree", "--package=walpost", "--edges=normal,no-proc-macro", "--prefix=depth", "--format={p}|{f}"]);
    let tree = text_of(tree.arg("--color=never").args(selection))?;
    let mut metadata = cargo();
    metadata.args(["metadata", "--format-version=1", "--filter-platform", &host()?]).args(selection);
    let metadata: Value = serde_json::from_slice(&output_of(&mut metadata)?).context("cannot parse cargo metadata")?;
    let packages = metadata["packages"].as_array().context("cargo metadata lists no packages")?;
    let lockfile = read(&workspace().join("Cargo.lock"))?;

    let mut components = Vec::new();
    for ((name, version), node) in parse_tree(&tree)? {
        let find = |name: &str, version: Option<&str>| {
            let is_match =
                |package: &&Value| package["name"] == name && version.is_none_or(|v| package["version"] == v);
            packages.iter().find(is_match).with_context(|| format!("cargo metadata does not list {name}"))
        };
        let package = find(name, Some(version))?;
        let mut dependencies = node.dependencies;
        for library in BUNDLED.iter().filter(|library| library.linked_by == name) {
            let source = match library.vendored {
                None => package,
                Some((feature, source)) if node.features.contains(&feature) => find(source, None)?,
                Some(_) => continue,
            };
            let library = library.describe(source)?;
            dependencies.insert(library.purl.clone());
            components.push(library);
        }
        components.push(Component {
            name: name.to_owned(),
            version: version.to_owned(),
            purl: crate_purl(name, version),
            // Old crates separate alternatives with a slash, which SPDX does not allow.
            licence: package["license"].as_str().map(|licence| licence.replace(" / ", "/").replace('/', " OR ")),
            repository: package["repository"].as_str().map(str::to_owned),
            checksum: checksum(&lockfile, name, version).map(str::to_owned),
            notices: if package["source"].is_null() { None } else { Some(notices::find(directory_of(package)?)?) },
            dependencies,
        });
    }
    components.sort_by(|a, b| a.purl.cmp(&b.purl));
    Ok(components)
}

impl Bundled {
    /// Describes the copy of the library in the crate `source`.
    fn describe(&self, source: &Value) -> Result<Component> {
        let directory = directory_of(source)?;
        let version = match self.version {
            Some((header, macros)) => version_in_header(&read(&directory.join(header))?, macros),
            None => source["version"].as_str().and_then(|version| Some(version.split_once('+')?.1.to_owned())),
        };
        let version = version.with_context(|| format!("cannot find the version of {}", self.name))?;
        let (repository, tag) = self.upstream;
        Ok(Component {
            name: self.name.to_owned(),
            purl: format!("pkg:github/{repository}@{tag}{version}"),
            version,
            licence: Some(self.licence.to_owned()),
            repository: Some(format!("https://github.com/{repository}")),
            checksum: None,
            notices: Some(vec![directory.join(self.notice)]),
            dependencies: BTreeSet::new(),
        })
    }
}

/// A crate in the output of `cargo tree`.
#[derive(Debug, Default)]
struct Node<'a> {
    features: Vec<&'a str>,
    dependencies: BTreeSet<String>,
}

/// Parses lines such as `3openssl-sys v0.9.118|openssl-src,vendored (*)` into crates by name and version.
fn parse_tree(tree: &str) -> Result<BTreeMap<(&str, &str), Node<'_>>> {
    let (mut nodes, mut ancestors) = (BTreeMap::<_, Node<'_>>::new(), Vec::new());
    for line in tree.lines() {
        let (depth, id, features) = parse_line(line).with_context(|| format!("cargo tree printed {line:?}"))?;
        ancestors.truncate(depth);
        if let Some(&parent) = ancestors.last() {
            nodes.entry(parent).or_default().dependencies.insert(crate_purl(id.0, id.1));
        }
        ancestors.push(id);
        nodes.entry(id).or_default().features = features.split(',').collect();
    }
    Ok(nodes)
}

fn parse_line(line: &str) -> Option<(usize, (&str, &str), &str)> {
    let (depth, rest) = line.split_at(line.find(|c: char| !c.is_ascii_digit())?);
    let (package, features) = rest.trim_end_matches(" (*)").rsplit_once('|')?;
    let mut words = package.split(' ');
    Some((depth.parse().ok()?, (words.next()?, words.next()?.strip_prefix('v')?), features))
}

fn crate_purl(name: &str, version: &str) -> String {
    format!("pkg:cargo/{name}@{}", version.replace('+', "%2B"))
}

fn checksum<'a>(lockfile: &'a str, name: &str, version: &str) -> Option<&'a str> {
    let start = format!("\nname = \"{name}\"\nversion = \"{version}\"\n");
    let entry = lockfile.split("[[package]]").find(|entry| entry.starts_with(&start))?;
    entry.lines().find_map(|line| line.strip_prefix("checksum = \"")?.strip_suffix('"'))
}

fn directory_of(package: &Value) -> Result<&Path> {
    package["manifest_path"].as_str().and_then(|path| Path::new(path).parent()).context("a package has no manifest")
}

/// Joins the values of C macros with dots.
fn version_in_header(header: &str, macros: &[&str]) -> Option<String> {
    let value = |name: &&str| {
        header.lines().find_map(|line| {
            let mut words = line.strip_prefix("#define")?.split_whitespace();
            (words.next()? == *name).then(|| words.next()).flatten().map(|value| value.trim_matches('"'))
        })
    };
    Some(macros.iter().map(value).collect::<Option<Vec<_>>>()?.join("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tree_lines_become_direct_dependencies() {
        let tree = "0app v1.0.0 (/a b)|default\n1a v2.0.0+3.1|x,y\n2b v0.1.0|\n1c v1.0.0|\n2a v2.0.0+3.1|x,y (*)";
        let nodes = parse_tree(tree).unwrap();
        let dependencies = |name, version| Vec::from_iter(&nodes[&(name, version)].dependencies);
        assert_eq!(dependencies("app", "1.0.0"), ["pkg:cargo/a@2.0.0%2B3.1", "pkg:cargo/c@1.0.0"]);
        assert_eq!(dependencies("a", "2.0.0+3.1"), ["pkg:cargo/b@0.1.0"]);
        assert_eq!(nodes[&("a", "2.0.0+3.1")].features, ["x", "y"]);
        assert!(parse_tree("warning: something").is_err());
    }

    #[test]
    #[ignore = "slow: downloads the sources of the release features"]
    fn only_a_release_bundles_openssl() {
        let release = linked(crate::dist::FEATURES).unwrap();
        for library in BUNDLED {
            let found = release.iter().find(|component| component.name == library.name).expect(library.name);
            assert!(found.version.split('.').all(|part| part.parse::<u32>().is_ok()), "{found:?}");
        }
        assert!(notices::render(&release).unwrap().contains("\nOpenSSL 4."));
        assert!(!linked("").unwrap().iter().any(|component| component.name == "OpenSSL"));
    }
}
