//! Fails if a crate has gained a public item, because each one has to be kept in every later release.
//!
//! It reads the output of `cargo doc`, which omits the hidden modules.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};

use crate::cargo::{target_directory, workspace};

/// Each line has the path of a released item, followed by the names of its members.
const RELEASED: &str = "tests/compat/public_items.txt";

/// The inbox is missing, because its public API is meant to grow.
const CRATES: [&str; 5] = ["walpost", "walpost_core", "walpost_events", "walpost_kafka", "walpost_postgres"];

/// How rustdoc's anchors for members start.
const MEMBER_KINDS: [&str; 6] =
    ["method", "tymethod", "structfield", "variant", "associatedconstant", "associatedtype"];

/// The anchors of the sections that list the members of other items.
const FOREIGN_SECTIONS: [&str; 5] =
    ["deref-methods", "trait-implementations", "synthetic-implementations", "foreign-impls", "implementors"];

/// Checks the documentation that `cargo doc` has just built.
pub(crate) fn check() -> Result<()> {
    let released = parse_list(&read(&workspace().join(RELEASED))?);
    let documentation = target_directory()?.join("doc");
    let mut added = Vec::new();
    for name in CRATES {
        let items = documented_items(&documentation, name)?;
        ensure!(!items.is_empty(), "the documentation of {name} lists no items; has rustdoc's HTML changed?");
        added.extend(items.difference(&released).cloned());
    }
    ensure!(
        added.is_empty(),
        "make these new public items pub(crate), or move them to a hidden, unstable module:\n{}",
        added.join("\n")
    );
    Ok(())
}

fn parse_list(text: &str) -> BTreeSet<String> {
    let mut items = BTreeSet::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let Some(path) = words.next() else { continue };
        items.insert(path.to_owned());
        items.extend(words.map(|member| format!("{path}::{member}")));
    }
    items
}

/// Returns the paths of a crate's items and of their members.
fn documented_items(documentation: &Path, name: &str) -> Result<BTreeSet<String>> {
    let directory = documentation.join(name);
    let index = read(&directory.join("all.html"))?;
    let mut items = BTreeSet::new();
    for (page, path) in links(&index) {
        items.insert(format!("{name}::{path}"));
        for member in members(&read(&directory.join(page))?) {
            items.insert(format!("{name}::{path}::{member}"));
        }
    }
    Ok(items)
}

/// Returns the target and the text of each link in the list of all items.
fn links(index: &str) -> Vec<(&str, &str)> {
    let main = index.split_once("<main").map_or("", |(_, main)| main);
    let mut links = Vec::new();
    for link in main.split("<li><a href=\"").skip(1) {
        let link = link.split("</a>").next().unwrap_or_default();
        links.extend(link.split_once("\">"));
    }
    links
}

/// Returns the names of the members that an item's page defines.
fn members(page: &str) -> Vec<&str> {
    let mut members = Vec::new();
    for attribute in page.split(" id=\"").skip(1) {
        let anchor = attribute.split('"').next().unwrap_or_default();
        if FOREIGN_SECTIONS.iter().any(|section| anchor.starts_with(section)) {
            break;
        }
        if let Some((kind, name)) = anchor.split_once('.')
            && MEMBER_KINDS.contains(&kind)
        {
            members.push(name);
        }
    }
    members
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_own_members_but_not_those_of_implemented_traits() {
        let page = r#"<a id="structfield.size"><a id="method.new"><h2 id="trait-implementations"><a id="method.fmt">"#;
        assert_eq!(members(page), ["size", "new"]);
    }

    #[test]
    fn reads_the_list_of_all_items_without_the_sidebar() {
        let index = r##"<li><a href="#structs">Structs</a><main><li><a href="a/struct.B.html">a::B</a></li>"##;
        assert_eq!(links(index), [("a/struct.B.html", "a::B")]);
    }
}
