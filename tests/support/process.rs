//! A running example program, and its output.

use std::fs::{self, File};
use std::process::{Child, Command};

use walpost_testkit::servers::{Scratch, spawn_dependent};

use crate::support::rig::eventually;

/// A running program. On drop, it is killed, and its output is printed if the test is failing.
pub(crate) struct Process {
    child: Child,
    directory: Scratch,
}

impl Process {
    pub(crate) fn start(mut command: Command) -> Self {
        let directory = Scratch::new("example").unwrap();
        let log = File::create(directory.path().join("log")).unwrap();
        command.stdout(log.try_clone().unwrap()).stderr(log);
        Self { child: spawn_dependent(command).unwrap(), directory }
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Waits for the program to exit, and returns whether it succeeded.
    pub(crate) fn succeeds(&mut self) -> bool {
        eventually("the program to exit", || self.has_exited());
        self.child.wait().unwrap().success()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("output of process {}:\n{}", self.child.id(), self.log());
        }
    }
}
