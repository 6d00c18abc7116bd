//! `cargo xtask lint`: every formatter, linter and type checker.

mod rust;
mod scripts;

use std::env;

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use walpost_testkit::servers::{Example, Language, Library, Need, is_program};

pub(crate) use self::rust::clippy_with_tests;
use crate::cargo::run_cargo;
use crate::cli::name_of;
use crate::dependencies;
use crate::packages::install_or_warn;
use crate::summary::Summary;

/// The lints, in the order in which they run. The doc comments on the variants are their help text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Lint {
    /// rustfmt
    Format,
    /// Clippy on all code and tests, and on a build without Kafka
    Clippy,
    /// rustdoc's warnings
    Rustdoc,
    /// All test builds enable the same features
    Features,
    /// cargo-deny
    Dependencies,
    /// Ruff and mypy
    Python,
    /// Deno's linter and type checker
    Javascript,
    /// ESLint and tsc
    Typescript,
    /// javac and Checkstyle
    Java,
    /// gofmt and go vet
    Go,
    /// RuboCop
    Ruby,
    /// Luacheck
    Lua,
    /// actionlint
    Workflows,
    /// helm lint, and promtool's check of the alerts
    Deploy,
}

/// Runs these lints, or all if none is named.
pub(crate) fn run(named: &[Lint]) -> Result<()> {
    let lints = if named.is_empty() { Lint::value_variants() } else { named };
    let needs: Vec<Need> = lints.iter().flat_map(|lint| lint.needs()).copied().collect();
    install_or_warn(&needs);
    let may_skip = named.is_empty() && env::var_os("CI").is_none();
    let mut summary = Summary::default();
    for lint in lints {
        let name = name_of(lint);
        if may_skip && !lint.is_available() {
            summary.skip(&name, lint.skip_reason());
        } else {
            summary.step(&name, &format!("cargo xtask lint {name}"), || lint.run())?;
        }
    }
    summary.print();
    summary.ensure_passed()
}

impl Lint {
    fn needs(self) -> &'static [Need] {
        match self {
            Self::Clippy | Self::Rustdoc => &[Need::Build],
            // Deno comes from PyPI.
            Self::Python | Self::Javascript => &[Need::Python],
            Self::Java => &[Need::Java],
            Self::Ruby => &[Need::Ruby],
            Self::Lua => &[Need::Luacheck],
            _ => &[],
        }
    }

    /// Returns whether its tools are installed, or can be.
    fn is_available(self) -> bool {
        match self {
            Self::Python | Self::Javascript => Language::Python.is_available(),
            Self::Java => Language::Java.is_available(),
            Self::Go => Language::Go.is_available(),
            Self::Typescript => Language::TypeScript.is_available(),
            Self::Workflows | Self::Deploy => is_program("micromamba"),
            _ => true,
        }
    }

    fn skip_reason(self) -> &'static str {
        match self {
            Self::Go => "it needs Go 1.27 or later on the PATH",
            _ => "its tools need micromamba (mamba.readthedocs.io)",
        }
    }

    fn run(self) -> Result<()> {
        match self {
            Self::Format => {
                run_cargo(&["fmt", "--all", "--check"], &[]).context("to format the code, run `cargo fmt --all`")
            }
            Self::Clippy => rust::clippy(),
            Self::Rustdoc => rust::rustdoc(),
            Self::Features => rust::features(),
            Self::Dependencies => dependencies::run(),
            Self::Python => {
                scripts::python()?;
                lint_programs(Language::Python, &[Library::SqlAlchemy, Library::DjangoOrm, Library::FirstService])
            }
            Self::Javascript => scripts::javascript(),
            Self::Typescript => lint_programs(Language::TypeScript, &[Library::Node]),
            Self::Java => lint_programs(Language::Java, &[Library::Modulith, Library::SpringJpa]),
            Self::Go => lint_programs(Language::Go, &[Library::Watermill, Library::Goose]),
            Self::Ruby => Ok(Example::of_library(Library::Rails)?.lint()?),
            Self::Lua => scripts::lua(),
            Self::Workflows => scripts::workflows(),
            Self::Deploy => scripts::deploy(),
        }
    }
}

/// Lints a language's example, and the tests' programs for these libraries.
fn lint_programs(language: Language, libraries: &[Library]) -> Result<()> {
    Example::install(language)?.lint()?;
    for library in libraries {
        Example::of_library(*library)?.lint()?;
    }
    Ok(())
}
