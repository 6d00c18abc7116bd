//! The top-level modules of each crate, and the operations, depend on each other in one direction only.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::manual::root;
use crate::support::sources::sources;

const CRATES: [&str; 5] =
    ["crates/core/src", "crates/events/src", "crates/kafka/src", "crates/postgres/src", "crates/walpost"];

/// It exists only in tests.
const EXEMPT: [&str; 1] = ["random"];

type Graph = BTreeMap<String, BTreeSet<String>>;

/// Returns the top-level modules that a file names in `crate::` paths, outside comments.
fn imported_modules(text: &str) -> BTreeSet<String> {
    let code: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let mut modules = BTreeSet::new();
    for rest in code.join(" ").split("crate::").skip(1) {
        let paths = match rest.strip_prefix('{') {
            Some(list) => list.split('}').next().unwrap().split(',').collect(),
            None => vec![rest],
        };
        for path in paths {
            let name = path.trim_start().split(|ch: char| !ch.is_alphanumeric() && ch != '_').next().unwrap();
            modules.insert(name.to_owned());
        }
    }
    modules
}

fn graph_of(directory: &str) -> Graph {
    let mut graph = Graph::new();
    for (path, text) in sources(&[directory]) {
        if EXEMPT.iter().any(|name| path.file_stem().unwrap() == *name) {
            continue;
        }
        let relative = path.strip_prefix(root().join(directory)).unwrap().with_extension("");
        let module = relative.iter().next().unwrap().to_string_lossy().into_owned();
        let mut imported = imported_modules(&text);
        imported.remove(&module);
        graph.entry(module).or_default().extend(imported);
    }
    graph
}

/// Returns the modules that are in a cycle, or import one.
fn cyclic_modules(mut graph: Graph) -> Vec<String> {
    loop {
        let remaining: BTreeSet<String> = graph.keys().cloned().collect();
        graph.retain(|_, imported| !imported.is_disjoint(&remaining));
        if graph.len() == remaining.len() {
            return graph.into_keys().collect();
        }
    }
}

#[test]
fn no_crate_has_an_import_cycle() {
    for directory in CRATES {
        let graph = graph_of(directory);
        assert!(graph.values().any(|imported| !imported.is_empty()), "{directory}");
        assert_eq!(cyclic_modules(graph), Vec::<String>::new(), "{directory}");
    }
}

/// The directories that only group operations.
const GROUPS: [&str; 6] = ["checking", "monitoring", "reading", "reconfiguring", "recovering", "setting_up"];

fn graph_of_operations() -> Graph {
    let directory = "crates/walpost/operations";
    let mut graph = Graph::new();
    for (path, text) in sources(&[directory]) {
        let relative = path.strip_prefix(root().join(directory)).unwrap().with_extension("");
        let mut names: Vec<&str> = relative.iter().map(|name| name.to_str().unwrap()).collect();
        if GROUPS.contains(&names[0]) {
            names.remove(0);
        }
        let Some(module) = names.first() else { continue };
        // Rewrite the paths as if `operations` were the crate, and had no groups.
        let mut text = text.replace("crate::", "top::").replace("top::operations::", "crate::");
        text = text.replace(&"super::".repeat(names.len()), "crate::");
        for group in GROUPS {
            text = text.replace(&format!("crate::{group}::"), "crate::");
        }
        let mut imported = imported_modules(&text);
        imported.remove(*module);
        graph.entry((*module).to_owned()).or_default().extend(imported);
    }
    let modules: BTreeSet<String> = graph.keys().cloned().collect();
    for imported in graph.values_mut() {
        imported.retain(|name| modules.contains(name));
    }
    graph
}

#[test]
fn the_operations_have_no_import_cycle_and_rows_needs_none_of_them() {
    let graph = graph_of_operations();
    assert!(graph["switch"].contains("publisher") && graph["lost_slot"].contains("rows"), "{graph:?}");
    assert!(graph["setup"].contains("backfill"), "{graph:?}");
    assert_eq!(graph["error"], BTreeSet::new());
    assert_eq!(Vec::from_iter(&graph["rows"]), ["error"]);
    assert_eq!(cyclic_modules(graph), Vec::<String>::new());
}

#[test]
fn a_cycle_is_found() {
    let files = [("a", "use crate::{b, c};"), ("b", "fn f() { crate::a::g() }"), ("c", "// crate::a")];
    let graph = files.map(|(module, text)| (module.to_owned(), imported_modules(text))).into();
    assert_eq!(cyclic_modules(graph), ["a", "b"]);
}

/// Returns the methods that a module calls on a receiver.
fn methods_called(module: &str, receiver: &str) -> BTreeSet<String> {
    let mut methods = BTreeSet::new();
    for path in files_of(module) {
        for rest in fs::read_to_string(path).unwrap().split(receiver).skip(1) {
            let name: String = rest.chars().take_while(|ch| ch.is_ascii_lowercase() || *ch == '_').collect();
            if rest[name.len()..].starts_with('(') {
                methods.insert(name);
            }
        }
    }
    methods
}

/// Returns a module's file, and the files in its directory.
fn files_of(module: &str) -> Vec<PathBuf> {
    let mut files = vec![root().join(format!("{module}.rs"))];
    for entry in fs::read_dir(root().join(module)).unwrap() {
        files.push(entry.unwrap().path());
    }
    files.retain(|path| path.is_file() && !path.ends_with("tests.rs"));
    files
}

#[test]
fn the_simulation_calls_every_method_that_the_driver_calls() {
    let driver = methods_called("crates/walpost/runtime/driver", "self.session.");
    let simulation = methods_called("crates/core/src/wal/session/simulation", "session.");
    assert!(driver.len() > 30, "{driver:?}");
    assert_eq!(Vec::from_iter(driver.difference(&simulation)), Vec::<&String>::new());
}

#[test]
fn the_poll_simulation_calls_every_method_that_its_driver_calls() {
    let driver = methods_called("crates/walpost/runtime/poll", "poller.");
    let simulation = methods_called("crates/core/src/poll/simulation", "poller.");
    assert!(driver.len() > 15, "{driver:?}");
    assert_eq!(Vec::from_iter(driver.difference(&simulation)), Vec::<&String>::new());
}

/// Returns whether a `mod` names the file, or Cargo finds it by itself.
fn is_in_a_module_tree(file: &Path) -> bool {
    let is_directory = file.ends_with("mod.rs");
    let module = if is_directory { file.parent().unwrap().to_owned() } else { file.with_extension("") };
    let directory = module.parent().unwrap();
    let name = module.file_name().unwrap().to_str().unwrap();
    let is_target = ["tests", "examples", "benches", "bin"].iter().any(|kind| directory.ends_with(kind))
        && !directory.with_extension("rs").exists();
    if is_target || ["lib", "main", "build"].contains(&name) {
        return true;
    }
    let parents = ["mod.rs", "lib.rs", "main.rs", "Cargo.toml"].map(|parent| directory.join(parent));
    let mut texts = parents.into_iter().chain([directory.with_extension("rs")]).flat_map(fs::read_to_string);
    let declarations = [format!("mod {name};"), format!("path = \"{name}.rs\"")];
    texts.any(|text| declarations.iter().any(|declaration| text.contains(declaration)))
}

#[test]
fn each_source_file_is_in_a_module_tree() {
    let mut git = Command::new("git");
    let listed = git.current_dir(root()).args(["ls-files", "crates/*.rs", "xtask/*.rs"]).output().unwrap();
    let files = Vec::from_iter(String::from_utf8(listed.stdout).unwrap().lines().map(|file| root().join(file)));
    assert!(files.len() > 500, "{files:?}");
    let orphans = Vec::from_iter(files.iter().filter(|file| file.exists() && !is_in_a_module_tree(file)));
    assert_eq!(orphans, Vec::<&PathBuf>::new());
    assert!(!is_in_a_module_tree(&root().join("crates/core/src/router/orphan.rs")));
}
