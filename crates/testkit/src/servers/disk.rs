//! A small disk that tests can fill: a tmpfs in a private mount namespace, which holds one server's data.
//!
//! Mounting requires root. An idle process keeps the namespace alive, so the disk survives server restarts and
//! disappears when the test process exits.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::process::{Lifetime, command, run};
use super::{Error, Result, Scratch, spawn_dependent};

/// Mounts a tmpfs of size `$1` on the directory `$0`, prints `mounted`, and sleeps to keep the namespace alive.
const MOUNT_SCRIPT: &str = r#"mount -t tmpfs -o "size=$1" walpost-test "$0" && echo mounted && exec sleep infinity"#;

/// A size-limited tmpfs for one server's data, used to test a full disk.
#[derive(Debug)]
pub struct SmallDisk {
    holder: Child,
    // Declared last, so that the mount point is removed after the holder has exited.
    mount_point: Scratch,
}

impl SmallDisk {
    /// Mounts a disk of the given size. Returns `None` if this process is not allowed to mount.
    ///
    /// # Errors
    ///
    /// [`Error::Io`] if the directory cannot be created or a program cannot be started.
    pub fn mount(megabytes: u32) -> Result<Option<Self>> {
        let mount_point = Scratch::new("disk")?;
        let mut hold = command("unshare", Lifetime::Dependent, None);
        hold.args(["--mount", "sh", "-c", MOUNT_SCRIPT]).arg(mount_point.path()).arg(format!("{megabytes}m"));
        hold.stdout(Stdio::piped()).stderr(Stdio::null());
        let mut disk = Self { holder: spawn_dependent(hold)?, mount_point };
        let mut line = String::new();
        if let Some(output) = disk.holder.stdout.take() {
            BufReader::new(output).read_line(&mut line).map_err(Error::io("read the result of mounting the disk"))?;
        }
        Ok((line == "mounted\n").then_some(disk))
    }

    /// Fills the disk completely.
    ///
    /// # Errors
    ///
    /// [`Error::Command`] if the disk's namespace cannot be entered.
    pub fn fill(&self) -> Result<()> {
        // `cat` is expected to fail with ENOSPC.
        self.shell("cat /dev/zero >\"$0\" 2>/dev/null || true")
    }

    /// Frees the space that [`SmallDisk::fill`] used.
    ///
    /// # Errors
    ///
    /// Same as [`SmallDisk::fill`].
    pub fn empty(&self) -> Result<()> {
        self.shell("rm \"$0\"")
    }

    fn shell(&self, script: &str) -> Result<()> {
        let [program, arguments @ ..] = self.nsenter_prefix();
        let mut shell = Command::new(program);
        shell.args(arguments).args(["sh", "-c", script]).arg(self.path().join("filling"));
        run(shell, "sh in the small disk's namespace").map(drop)
    }

    /// Returns the mount point, which shows the disk only inside the namespace.
    pub(super) fn path(&self) -> &Path {
        self.mount_point.path()
    }

    /// Returns the command prefix that runs a program inside the namespace.
    pub(super) fn nsenter_prefix(&self) -> [String; 3] {
        ["nsenter".to_owned(), format!("--mount=/proc/{}/ns/mnt", self.holder.id()), "--".to_owned()]
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}
