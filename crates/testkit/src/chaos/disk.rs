//! A small file system for the checkpoint file, which can be filled or made read-only.
//!
//! Mounting it requires root. It is unmounted on drop, and also disappears with the mount namespace that
//! `cargo xtask chaos` runs in.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::Error;

/// Enough space for a checkpoint and its lock file.
const SIZE: &str = "size=64k";

/// A mounted tmpfs, which is unmounted on drop.
pub(super) struct Disk {
    directory: PathBuf,
}

impl Disk {
    /// Returns whether this process can mount a file system, by trying it on a scratch directory.
    pub(super) fn can_mount(directory: &Path) -> bool {
        Self::mount(directory).is_ok()
    }

    /// Mounts a tmpfs on an empty directory.
    pub(super) fn mount(directory: &Path) -> Result<Self, Error> {
        run_tool("mount", &["-t", "tmpfs", "-o", SIZE, "walpost-chaos"], directory)?;
        Ok(Self { directory: directory.to_owned() })
    }

    /// Fills the file system completely.
    pub(super) fn fill(&self) -> Result<(), Error> {
        let file = fs::OpenOptions::new().create(true).append(true).open(self.filler_file());
        let mut file = file.map_err(Error::io("fill the checkpoint disk"))?;
        // The write that fails because the disk is full ends the loop.
        while file.write_all(&[0; 512]).is_ok() {}
        Ok(())
    }

    /// Frees the space that [`Disk::fill`] used.
    pub(super) fn empty(&self) -> Result<(), Error> {
        fs::remove_file(self.filler_file()).map_err(Error::io("empty the checkpoint disk"))
    }

    /// Makes all writes through the directory's path fail, even for a process that has a file open in it.
    pub(super) fn make_read_only(&self) -> Result<(), Error> {
        // The kernel refuses to remount read-only while a file is open for writing, so remount a new bind mount
        // instead.
        let directory = self.directory.display().to_string();
        run_tool("mount", &["--bind", &directory], &self.directory)?;
        run_tool("mount", &["-o", "remount,bind,ro"], &self.directory)
    }

    /// Undoes [`Disk::make_read_only`].
    pub(super) fn make_writable(&self) -> Result<(), Error> {
        run_tool("umount", &[], &self.directory)
    }

    fn filler_file(&self) -> PathBuf {
        self.directory.join("filling")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // The loop also removes the read-only bind mount, if any. A lazy unmount succeeds even while files are open.
        while run_tool("umount", &["--lazy"], &self.directory).is_ok() {}
    }
}

fn run_tool(program: &str, arguments: &[&str], directory: &Path) -> Result<(), Error> {
    let doing = || format!("run {program} on the checkpoint disk");
    let mut command = Command::new(program);
    command.args(arguments).arg(directory).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let status = command.status().map_err(Error::io(doing()))?;
    let failure = std::io::Error::other(status.to_string());
    if status.success() { Ok(()) } else { Err(Error::io(doing())(failure)) }
}
