//! `cargo xtask mutants`: checks that the simulation detects deliberate bugs. It copies the core crate and applies one
//! mutant at a time, and the simulation must fail for each. A surviving mutant shows a gap in the tests.
//!
//! The mutants are in `crates/core/mutants.txt`, in the format that [`list`] describes. [`switch`] compiles most of
//! them into one binary, and the rest are compiled individually. The simulation tests run concurrently, and the first
//! failure catches the mutant.

mod list;
mod switch;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use list::Mutant;

use crate::cargo::{cargo, workspace};
use crate::interrupt::{self, Race};

const LIST: &str = "crates/core/mutants.txt";
/// The time limit of one simulation run. A timeout fails the check, because a slow machine causes one as well.
const LIMIT: Duration = Duration::from_secs(600);

/// Fails if a mutant survives, times out, does not compile, or cannot be applied.
pub(crate) fn run() -> Result<()> {
    let mutants = load()?;
    let copy = CoreCopy::create(&workspace().join("target/mutants"))?;
    let mut uncaught = Vec::new();
    let mut test_mutant = |mutant: &Mutant, work: &dyn Fn() -> Result<Outcome>| {
        let since = Instant::now();
        let outcome = work().with_context(|| format!("mutant `{}`", mutant.name))?;
        say!("    {outcome}, {:.1} s: {}", since.elapsed().as_secs_f32(), mutant.name);
        if outcome != Outcome::Caught {
            uncaught.push(format!("{} ({outcome})", mutant.name));
        }
        anyhow::Ok(())
    };
    let unswitched = copy.insert_switches(&mutants)?;
    let binary = copy.compile()?;
    copy.check_baseline(&binary)?;
    for (number, mutant) in mutants.iter().enumerate().filter(|(number, _)| !unswitched.contains(number)) {
        test_mutant(mutant, &|| copy.simulate(&binary, Some(number)))?;
    }
    for number in unswitched {
        test_mutant(&mutants[number], &|| copy.test_separately(&mutants[number]))?;
    }
    ensure!(uncaught.is_empty(), "no assertion of the simulation caught: {}", uncaught.join(", "));
    Ok(())
}

/// Reads the list. Fails if the text that a mutant replaces does not occur exactly once.
fn load() -> Result<Vec<Mutant>> {
    let read = |path: PathBuf| fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()));
    let mutants = list::parse(&read(workspace().join(LIST))?).with_context(|| format!("cannot parse {LIST}"))?;
    ensure!(!mutants.is_empty(), "{LIST} lists no mutants");
    for mutant in &mutants {
        let source = read(workspace().join("crates/core").join(&mutant.file));
        let mutated = source.and_then(|source| mutant.apply(&source));
        mutated.with_context(|| format!("the mutant `{}` is out of date; update it in {LIST}", mutant.name))?;
    }
    Ok(mutants)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Caught,
    TimedOut,
    Survived,
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Caught => "caught",
            Self::TimedOut => "TIMED OUT",
            Self::Survived => "SURVIVED",
        })
    }
}

/// A copy of the workspace that contains only the core crate.
struct CoreCopy {
    root: PathBuf,
}

/// The compiled test binary of the core crate.
struct TestBinary {
    path: PathBuf,
    /// The full names of the simulation tests.
    simulation: Vec<String>,
}

impl CoreCopy {
    fn create(root: &Path) -> Result<Self> {
        let core = root.join("crates/core");
        if core.exists() {
            fs::remove_dir_all(&core).with_context(|| format!("cannot remove {}", core.display()))?;
        }
        copy_directory(&workspace().join("crates/core"), &core)?;
        let manifest = fs::read_to_string(workspace().join("Cargo.toml")).context("cannot read Cargo.toml")?;
        fs::write(root.join("Cargo.toml"), reduce(&manifest)).context("cannot write the manifest of the copy")?;
        fs::copy(workspace().join("Cargo.lock"), root.join("Cargo.lock")).context("cannot copy Cargo.lock")?;
        Ok(Self { root: root.to_owned() })
    }

    /// Compiles mutants in as runtime switches where possible. Returns the indexes of the other mutants.
    fn insert_switches(&self, mutants: &[Mutant]) -> Result<Vec<usize>> {
        let mut unswitched = Vec::new();
        let files: BTreeSet<&Path> = mutants.iter().map(|mutant| mutant.file.as_path()).collect();
        for file in files {
            let original = self.read(file)?;
            let of_file = mutants.iter().enumerate().filter(|(_, mutant)| mutant.file == file);
            let (text, others) = switch::with_switches(&original, of_file);
            self.write(file, &text)?;
            unswitched.extend(others);
        }
        let root = Path::new("src/lib.rs");
        self.write(root, &format!("{}\nmod {};\n", self.read(root)?, switch::MODULE))?;
        self.write(Path::new(&format!("src/{}.rs", switch::MODULE)), switch::SOURCE)?;
        Ok(unswitched)
    }

    /// Checks that the simulation passes without a mutant. Otherwise every mutant would appear to be caught.
    fn check_baseline(&self, binary: &TestBinary) -> Result<()> {
        ensure!(!binary.simulation.is_empty(), "no test of core has `simulation` in its path");
        let outcome = self.simulate(binary, None)?;
        ensure!(
            outcome == Outcome::Survived,
            "the simulation fails even without a mutant; see {}",
            self.log().display()
        );
        Ok(())
    }

    /// Compiles and tests a mutant that cannot use a switch. The switches stay in the source, all turned off.
    fn test_separately(&self, mutant: &Mutant) -> Result<Outcome> {
        let before = self.read(&mutant.file)?;
        self.write(&mutant.file, &mutant.apply(&before)?)?;
        let outcome = self.compile().and_then(|binary| self.simulate(&binary, None));
        self.write(&mutant.file, &before)?;
        outcome
    }

    fn simulate(&self, binary: &TestBinary, mutant: Option<usize>) -> Result<Outcome> {
        let log = self.new_log()?;
        let mut tests = Vec::new();
        for name in &binary.simulation {
            let mut test = Command::new(&binary.path);
            test.args(["--exact", name]).current_dir(self.root.join("crates/core"));
            test.envs(mutant.map(|number| (switch::VARIABLE, number.to_string())));
            let outputs = (log.try_clone(), log.try_clone());
            let (Ok(output), Ok(errors)) = outputs else { bail!("cannot share the output of the simulation") };
            test.stdout(output).stderr(errors);
            tests.push(test);
        }
        Ok(match interrupt::race(&mut tests, LIMIT)? {
            Race::TimedOut => Outcome::TimedOut,
            Race::AllSucceeded => Outcome::Survived,
            Race::OneFailed => Outcome::Caught,
        })
    }

    fn compile(&self) -> Result<TestBinary> {
        let log = self.new_log()?;
        let errors = log.try_clone().context("cannot share the output of cargo")?;
        let mut test = cargo();
        test.current_dir(&self.root).args([
            "test",
            "--offline",
            "-p",
            "walpost-core",
            "--lib",
            "--no-run",
            "--target-dir",
            "built",
            "--message-format",
            "json-render-diagnostics",
        ]);
        let status = interrupt::run(test.stdin(Stdio::null()).stdout(log).stderr(errors))?;
        ensure!(status.success(), "compilation failed; see {}", self.log().display());
        let output = fs::read_to_string(self.log()).context("cannot read the output of cargo")?;
        let path = executable(&output)
            .with_context(|| format!("cargo reported no test binary in {}", self.log().display()))?;
        let listed =
            Command::new(&path).args(["simulation", "--list"]).output().context("cannot list the simulation tests")?;
        let simulation = tests_in(&String::from_utf8_lossy(&listed.stdout));
        Ok(TestBinary { path, simulation })
    }

    fn read(&self, file: &Path) -> Result<String> {
        fs::read_to_string(self.root.join("crates/core").join(file))
            .with_context(|| format!("cannot read {} of core", file.display()))
    }

    fn write(&self, file: &Path, text: &str) -> Result<()> {
        fs::write(self.root.join("crates/core").join(file), text)
            .with_context(|| format!("cannot write {} of the copy", file.display()))
    }

    fn new_log(&self) -> Result<File> {
        File::create(self.log()).context("cannot write the output of the simulation")
    }

    fn log(&self) -> PathBuf {
        self.root.join("log")
    }
}

/// Returns the last executable that cargo's JSON messages report.
fn executable(output: &str) -> Option<PathBuf> {
    let messages = output.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    messages.rev().find_map(|message| message["executable"].as_str().map(PathBuf::from))
}

/// Returns the test names in a test binary's `--list` output.
fn tests_in(listed: &str) -> Vec<String> {
    listed.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect()
}

/// Reduces the root manifest to the tables that the core crate inherits, with core as the only workspace member.
fn reduce(manifest: &str) -> String {
    let mut kept = false;
    let mut reduced = String::from("[workspace]\nresolver = \"3\"\nmembers = [\"crates/core\"]\n");
    for line in manifest.lines() {
        if line.starts_with('[') {
            kept = line.starts_with("[workspace.") || line.starts_with("[profile");
        }
        if kept {
            reduced.push_str(line);
            reduced.push('\n');
        }
    }
    reduced
}

fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to).with_context(|| format!("cannot create {}", to.display()))?;
    for entry in fs::read_dir(from).with_context(|| format!("cannot list {}", from.display()))? {
        let entry = entry.with_context(|| format!("cannot list {}", from.display()))?;
        let (path, target) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() {
            copy_directory(&path, &target)?;
        } else {
            fs::copy(&path, &target).with_context(|| format!("cannot copy {}", path.display()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_every_mutant_still_occurs() {
        load().unwrap();
    }

    #[test]
    fn parses_test_binary_path_and_test_names() {
        let output = "   Compiling x\n{\"reason\":\"compiler-artifact\",\"executable\":null}\n\
                    {\"reason\":\"compiler-artifact\",\"executable\":\"/a/b-1\"}\n{\"reason\":\"build-finished\"}\n";
        assert_eq!(executable(output), Some(PathBuf::from("/a/b-1")));
        assert_eq!(executable("    Finished"), None);
        assert_eq!(tests_in("a::b: test\nc: benchmark\n\n1 test, 1 benchmark\n"), ["a::b"]);
    }

    #[test]
    fn reduced_manifest_keeps_only_inherited_tables() {
        let manifest = fs::read_to_string(workspace().join("Cargo.toml")).unwrap();
        let reduced = reduce(&manifest);
        for kept in
            ["members = [\"crates/core\"]", "[workspace.package]", "[workspace.dependencies]", "[workspace.lints.rust]"]
        {
            assert!(reduced.contains(kept), "{kept}");
        }
        for removed in ["[package]", "[[bin]]", "[features]", "\n[dependencies]", "exclude", "\"xtask\""] {
            assert!(!reduced.contains(removed), "{removed}");
        }
    }
}
