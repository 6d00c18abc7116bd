//! Builds and runs containers with buildah, in a temporary image store.
//!
//! No image is pulled. The base image is a minimal Debian 12 from debootstrap, which is cached in the services
//! directory. Containers run in a chroot on the host's network, which works where a container runtime does not.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::account::is_root;
use super::cache::lock;
use super::install::{Need, install_dependencies};
use super::process::run;
use super::scratch::create_dir;
use super::{Error, Result, Scratch, services_folder};

/// How many seconds one buildah command may take.
const LIMIT_SECONDS: &str = "600";

/// Installs Debian in the directory `$1` and packs it as `$2`, without the downloaded packages.
const BOOTSTRAP_SCRIPT: &str = r#"/usr/sbin/debootstrap --variant=minbase bookworm "$1"
rm -f "$1"/var/cache/apt/archives/*.deb "$1"/var/lib/apt/lists/*_*
tar -cf "$2.partial" --one-file-system -C "$1" .
mv "$2.partial" "$2""#;

/// A temporary image store. Dropping it removes its images and containers.
#[derive(Debug)]
pub struct Buildah {
    directory: Scratch,
}

/// A container in a [`Buildah`] store. Its files persist between commands.
#[derive(Debug)]
pub struct Container<'a> {
    store: &'a Buildah,
    name: String,
}

impl Buildah {
    /// Creates an empty store, and installs buildah if needed.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] if this process is not root, or [`Error::Missing`] if buildah cannot be installed.
    pub fn new() -> Result<Self> {
        if !is_root()? {
            let answer = "buildah and debootstrap need root; run this test as root".to_owned();
            return Err(Error::Refused { doing: "cannot build or run a container".to_owned(), answer });
        }
        install_dependencies(&[Need::Buildah, Need::Debootstrap])?;
        let directory = Scratch::new("buildah")?;
        create_dir(&directory.path().join("tmp"))?;
        Ok(Self { directory })
    }

    /// Runs buildah with these arguments and returns its trimmed output.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] if buildah fails.
    pub fn call(&self, arguments: &[&str]) -> Result<String> {
        let directory = self.directory.path();
        let mut command = Command::new("timeout");
        command.args([LIMIT_SECONDS, "buildah", "--storage-driver=vfs"]);
        command.arg("--root").arg(directory.join("store")).arg("--runroot").arg(directory.join("run")).args(arguments);
        command.env("BUILDAH_ISOLATION", "chroot").env("TMPDIR", directory.join("tmp"));
        Ok(run(command, &format!("buildah {}", arguments.join(" ")))?.trim().to_owned())
    }

    /// Creates a container from an image in this store.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] if the image does not exist.
    pub fn container(&self, image: &str) -> Result<Container<'_>> {
        Ok(Container { store: self, name: self.call(&["from", "--pull-never", image])? })
    }

    /// Creates a container with a minimal Debian 12. The first call on a machine downloads it.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] if debootstrap or buildah fails.
    pub fn debian(&self) -> Result<Container<'_>> {
        let container = self.container("scratch")?;
        self.call(&["add", "--quiet", &container.name, &debian_archive()?.display().to_string(), "/"])?;
        Ok(container)
    }
}

impl Container<'_> {
    /// Runs a command and returns its trimmed output. `options` are those of `buildah run`.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] if the command fails.
    pub fn run(&self, options: &[&str], command: &[&str]) -> Result<String> {
        self.store.call(&[&["run", "--network=host"], options, &[&self.name, "--"], command].concat())
    }

    /// Runs a shell script, which stops at the first failed command, and returns its trimmed output.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] if the script fails.
    pub fn shell(&self, script: &str) -> Result<String> {
        self.run(&["--env=DEBIAN_FRONTEND=noninteractive"], &["sh", "-exc", script])
    }

    /// Copies a file into the container.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] if the file cannot be copied.
    pub fn copy(&self, from: &Path, to: &str) -> Result<()> {
        self.store.call(&["copy", "--quiet", &self.name, &from.display().to_string(), to]).map(drop)
    }

    /// Returns the directory on the host that holds the container's files.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] if buildah fails.
    pub fn root(&self) -> Result<PathBuf> {
        self.store.call(&["mount", &self.name]).map(PathBuf::from)
    }

    /// Saves the container's files as an image with this name.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] if buildah fails.
    pub fn commit(&self, image: &str) -> Result<()> {
        self.store.call(&["commit", "--quiet", &self.name, image]).map(drop)
    }
}

/// Returns the tar archive of the base system, and creates it if needed.
fn debian_archive() -> Result<PathBuf> {
    let _lock = lock("debian-bookworm")?;
    let archive = services_folder().join("debian-bookworm.tar");
    if !archive.is_file() {
        eprintln!("downloading Debian 12 for the base image (200 MB)");
        let root = Scratch::new("debootstrap")?;
        // The mount namespace ensures that debootstrap's mounts disappear even if it is killed.
        let mut shell = Command::new("unshare");
        shell.args(["--mount", "sh", "-euc", BOOTSTRAP_SCRIPT, "sh"]).arg(root.path()).arg(&archive);
        run(shell, "debootstrap")?;
    }
    Ok(archive)
}
