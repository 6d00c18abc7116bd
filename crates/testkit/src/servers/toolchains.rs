//! Finds the compilers and runtimes of other languages, and installs those that are missing or too old.

use std::env;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::Command;

use super::install::is_program;
use super::jars;
use super::process::run;
use super::{Error, Result, Tool};

/// A program for which Debian's version is too old.
#[derive(Clone, Copy, Debug)]
pub(super) struct Toolchain {
    program: &'static str,
    version_script: &'static str,
    minimum: (u32, u32),
    fallback: Fallback,
}

/// What replaces a program that is missing or too old.
#[derive(Clone, Copy, Debug)]
enum Fallback {
    Conda(Tool),
    /// Maven's distribution, which an older Maven downloads.
    Maven,
    /// The user must install it.
    None,
}

impl Toolchain {
    pub(super) const GO: Self =
        Self { program: "go", version_script: "go version", minimum: (1, 27), fallback: Fallback::None };
    pub(super) const JAVA: Self = Self {
        program: "java",
        version_script: "javac --version",
        minimum: (25, 0),
        fallback: Fallback::Conda(Tool::JAVA),
    };
    pub(super) const MAVEN: Self = Self {
        program: "mvn",
        version_script: "mvn --batch-mode --version",
        minimum: (3, 10),
        fallback: Fallback::Maven,
    };
    pub(super) const NODE: Self = Self {
        program: "node",
        version_script: "node --version && npm --version",
        minimum: (26, 0),
        fallback: Fallback::Conda(Tool::NODE),
    };
    pub(super) const PYTHON: Self = Self {
        program: "python3",
        version_script: "python3 --version",
        minimum: (3, 15),
        fallback: Fallback::Conda(Tool::PYTHON),
    };

    /// Returns whether it is installed, or can be.
    pub(super) fn is_available(&self) -> bool {
        match self.fallback {
            Fallback::Conda(_) => is_program("micromamba") || self.is_on_path(),
            Fallback::Maven => is_program("mvn"),
            Fallback::None => self.is_on_path(),
        }
    }

    /// Returns the program to run, and installs it first if necessary.
    pub(super) fn program(&self) -> Result<PathBuf> {
        if self.is_on_path() {
            return Ok(self.program.into());
        }
        Ok(self.install_fallback()?.join(self.program))
    }

    fn is_on_path(&self) -> bool {
        let mut shell = Command::new("sh");
        shell.args(["-c", self.version_script]);
        let output = run(shell, self.version_script).unwrap_or_default();
        parse_version(&output).is_some_and(|version| version >= self.minimum)
    }

    /// Returns the directory of the fallback's programs.
    fn install_fallback(&self) -> Result<PathBuf> {
        match self.fallback {
            Fallback::Conda(tool) => {
                let mut directory = tool.path()?;
                directory.pop();
                Ok(directory)
            }
            Fallback::Maven => {
                jars::MAVEN.download()?;
                Ok(jars::MAVEN.unpack()?.join(format!("apache-maven-{}/bin", jars::MAVEN.version)))
            }
            Fallback::None => {
                let (major, minor) = self.minimum;
                Err(Error::Refused {
                    doing: format!("cannot use {}", self.program),
                    answer: format!("it is missing or too old; put version {major}.{minor} or later on the PATH"),
                })
            }
        }
    }
}

/// Returns a `PATH` that has these toolchains, and installs them first if necessary.
pub(super) fn search_path(toolchains: &[Toolchain]) -> Result<OsString> {
    let mut directories = Vec::new();
    for toolchain in toolchains {
        if !toolchain.is_on_path() {
            directories.push(toolchain.install_fallback()?.into_os_string());
        }
    }
    directories.push(env::var_os("PATH").unwrap_or_default());
    Ok(directories.join(OsStr::new(":")))
}

/// Returns the first version in a text, as major and minor. The first release of a JDK has no minor version.
fn parse_version(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.split(|ch: char| !ch.is_ascii_digit()).filter_map(|digits| digits.parse().ok());
    Some((numbers.next()?, numbers.next().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_toolchain_versions() {
        assert_eq!(parse_version("go version go1.27.5 linux/amd64"), Some((1, 27)));
        assert_eq!(parse_version("v26.15.1\n11.21.3"), Some((26, 15)));
        assert_eq!(parse_version("javac 25"), Some((25, 0)));
        assert_eq!(parse_version(""), None);
    }
}
