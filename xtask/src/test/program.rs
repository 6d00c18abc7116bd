//! The test programs of the workspace, and how cargo builds only some of them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use super::suite::Suite;
use crate::cargo::{TEST_FEATURES, cargo};
use crate::files::{self, output_of};
use crate::interrupt;

/// A target whose tests cargo compiles into one executable.
#[derive(Debug, Clone)]
pub(super) struct Program {
    pub(super) package: String,
    target: Target,
    /// The crate's root file.
    pub(super) root: PathBuf,
    /// The package's directory, in which its tests run.
    pub(super) directory: PathBuf,
    /// The suite of all its tests. The program in `tests/` has none, because each of its directories is a suite.
    suite: Option<Suite>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Target {
    Library,
    Binary(String),
    Test(String),
}

impl Program {
    /// Returns the programs of all packages. It compiles nothing.
    pub(super) fn all() -> Result<Vec<Self>> {
        let metadata = output_of(cargo().args(["metadata", "--no-deps", "--format-version", "1"]))?;
        let metadata: Value = serde_json::from_slice(&metadata).context("cannot parse cargo's metadata")?;
        let mut programs = Vec::new();
        for package in items(&metadata["packages"]) {
            let is_product = items(&metadata["workspace_default_members"]).contains(&package["id"]);
            for target in items(&package["targets"]) {
                programs.extend(Self::of_target(package, target, is_product)?);
            }
        }
        Ok(programs)
    }

    fn of_target(package: &Value, target: &Value, is_product: bool) -> Result<Option<Self>> {
        let root = PathBuf::from(text(&target["src_path"])?);
        let is_tested = target["test"] == true;
        let target = match target["kind"][0].as_str() {
            Some("lib") => Target::Library,
            Some("bin") if is_tested => Target::Binary(text(&target["name"])?),
            Some("bin") if files::read(&root)?.contains("#[cfg(test)]") => {
                bail!("the tests in {} would not run; remove `test = false` from its target", root.display())
            }
            Some("test") => Target::Test(text(&target["name"])?),
            _ if is_tested => bail!("xtask cannot run the tests in {}; move them to a test target", root.display()),
            _ => return Ok(None),
        };
        let mut directory = PathBuf::from(text(&package["manifest_path"])?);
        directory.pop();
        let package = text(&package["name"])?;
        let suite = match package.as_str() {
            _ if is_product && is_tested => Some(Suite::Unit),
            "walpost" => None,
            "walpost-inbox" | "shop" => Some(Suite::Records),
            "walpost-testkit" => Some(Suite::Testkit),
            "walpost-bench" | "xtask" => Some(Suite::Code),
            _ => bail!("no suite runs the tests of {package}; add it to `default-members`, or to {}", file!()),
        };
        Ok(Some(Self { package, target, root, directory, suite }))
    }

    /// Returns whether this is the program in `tests/`.
    pub(super) fn is_integration(&self) -> bool {
        self.suite.is_none()
    }

    /// Returns whether all its tests belong to one of these suites.
    pub(super) fn belongs_to(&self, suites: &[Suite]) -> bool {
        self.suite.is_some_and(|suite| suites.contains(&suite))
    }

    /// Returns the suite of one of its tests or modules.
    pub(super) fn suite_of(&self, path: &str) -> Result<Suite> {
        let directory = path.split("::").next().unwrap_or_default();
        let suite = self.suite.or_else(|| Suite::of_directory(directory));
        suite.with_context(|| format!("no suite runs {path}; move it into the directory of a suite in tests/"))
    }

    /// Returns the cargo options that select this program.
    fn selection(&self) -> Vec<String> {
        let target = match &self.target {
            Target::Library => "--lib".to_owned(),
            Target::Binary(name) => format!("--bin={name}"),
            Target::Test(name) => format!("--test={name}"),
        };
        let mut options = vec![format!("--package={}", self.package), target];
        if self.package == "shop" && matches!(self.target, Target::Test(_)) {
            // Its test runs walpost, which cargo builds only for the tests of walpost's own package.
            options.extend(["--package=walpost".to_owned(), "--test=integration".to_owned()]);
        }
        options
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> Result<String> {
    value.as_str().map(str::to_owned).with_context(|| format!("cargo reported {value} in place of a string"))
}

/// Compiles the programs with these further options of cargo, and returns their executables in the same order.
pub(super) fn build(programs: &[&Program], options: &[&str]) -> Result<Vec<PathBuf>> {
    let mut executables = BTreeMap::new();
    for selection in selections(programs) {
        let mut command = cargo();
        command.args(["test", "--locked", "--no-run", "--message-format=json-render-diagnostics"]);
        command.args(["--package", TEST_FEATURES]).args(selection).args(options);
        let status = interrupt::run_with_output(&mut command, |line| {
            let message: Value = serde_json::from_str(line).unwrap_or_default();
            if message["profile"]["test"] == true
                && let Some(root) = message["target"]["src_path"].as_str()
                && let Some(executable) = message["executable"].as_str()
            {
                executables.insert(PathBuf::from(root), PathBuf::from(executable));
            }
        })?;
        ensure!(status.success(), "the tests do not compile");
    }
    let mut built = Vec::new();
    for Program { root, .. } in programs {
        built.push(executables.remove(root).with_context(|| format!("cargo did not build {}", root.display()))?);
    }
    Ok(built)
}

/// Returns the options for at most two calls of cargo, because `--lib` applies to all packages of a call.
fn selections(programs: &[&Program]) -> Vec<BTreeSet<String>> {
    let mut with_library = BTreeSet::new();
    let mut others = BTreeSet::new();
    for program in programs {
        if programs.iter().any(|other| other.package == program.package && other.target == Target::Library) {
            with_library.extend(program.selection());
        } else {
            others.extend(program.selection());
        }
    }
    [with_library, others].into_iter().filter(|selection| !selection.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(root: &str) -> Program {
        let root = crate::cargo::workspace().join(root);
        Program::all().unwrap().into_iter().find(|program| program.root == root).unwrap()
    }

    #[test]
    fn directory_decides_the_suite() {
        let integration = program("tests/integration.rs");
        assert_eq!(integration.suite_of("outages::broker::a").unwrap(), Suite::Outages);
        assert_eq!(integration.suite_of("dead_letters::parking::outages::a").unwrap(), Suite::DeadLetters);
        assert_eq!(program("crates/core/src/lib.rs").suite_of("memory::a").unwrap(), Suite::Unit);
    }

    #[test]
    fn test_outside_all_suites_is_named() {
        let error = program("tests/integration.rs").suite_of("support::a").unwrap_err();
        assert!(error.to_string().contains("support::a"), "{error}");
    }

    #[test]
    fn unit_tests_of_one_package_do_not_select_those_of_another() {
        let selections = selections(&[&program("crates/core/src/lib.rs"), &program("tests/integration.rs")]);
        let selections: Vec<String> = selections.into_iter().map(|options| Vec::from_iter(options).join(" ")).collect();
        assert_eq!(selections, ["--lib --package=walpost-core", "--package=walpost --test=integration"]);
    }
}
