//! The directory for downloads and for programs that are built once. All of a user's clones share it.

use std::env;
use std::fs::File;
use std::path::PathBuf;

use super::account::is_root;
use super::scratch::create_dir;
use super::{Error, Result};

/// Root runs PostgreSQL under another account, which cannot enter root's home directory.
const CACHE_OF_ROOT: &str = "/var/cache/walpost-dev";

/// Returns `$WALPOST_SERVICES`, or else `walpost-dev` in the user's cache directory.
#[must_use]
pub fn services_folder() -> PathBuf {
    if let Some(chosen) = path_in("WALPOST_SERVICES") {
        // The test programs run in different directories, and must agree on a relative path.
        let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..").join(chosen);
        return directory.canonicalize().unwrap_or(directory);
    }
    if is_root().unwrap_or(false) {
        return CACHE_OF_ROOT.into();
    }
    let home = env::home_dir().unwrap_or_else(env::temp_dir);
    let configured = path_in("XDG_CACHE_HOME").filter(|path| path.is_absolute());
    configured.unwrap_or_else(|| home.join(".cache")).join("walpost-dev")
}

fn path_in(variable: &str) -> Option<PathBuf> {
    env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// Keeps other threads and processes from installing the program with this name. Closing the file releases the lock.
///
/// # Errors
///
/// [`Error::Io`] if the cache is not writable.
pub fn lock(name: &str) -> Result<File> {
    let directory = services_folder().join("locks");
    create_dir(&directory)?;
    let path = directory.join(name);
    let file = File::create(&path).map_err(Error::io(format_args!("write {}", path.display())))?;
    file.lock().map_err(Error::io(format_args!("lock {}", path.display())))?;
    Ok(file)
}
