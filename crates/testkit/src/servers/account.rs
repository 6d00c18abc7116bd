//! Chooses the OS account that runs PostgreSQL, which refuses to run as root.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

use super::{Error, Result};

/// A local OS account that a server runs as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Account {
    user: u32,
    group: u32,
}

impl Account {
    /// Returns the account for a server that refuses to run as root: Debian's `postgres`, or else `nobody`. Returns
    /// `None` if this process is not root.
    pub(super) fn for_server() -> Result<Option<Self>> {
        if !is_root()? {
            return Ok(None);
        }
        let accounts = fs::read_to_string("/etc/passwd").map_err(Error::io("read /etc/passwd"))?;
        let found = ["postgres", "nobody"].iter().find_map(|name| Self::parse(&accounts, name));
        found
            .map(Some)
            .ok_or(Error::Malformed { what: "/etc/passwd, which lists neither postgres nor nobody", text: accounts })
    }

    fn parse(accounts: &str, name: &str) -> Option<Self> {
        let mut fields = accounts.lines().map(|line| line.split(':')).find(|line| line.clone().next() == Some(name))?;
        Some(Self { user: fields.nth(2)?.parse().ok()?, group: fields.next()?.parse().ok()? })
    }

    /// Returns the `setpriv` arguments that switch to this account.
    pub(super) fn setpriv_arguments(&self) -> [String; 3] {
        [format!("--reuid={}", self.user), format!("--regid={}", self.group), "--clear-groups".to_owned()]
    }

    /// Makes this account the owner of a file or directory.
    pub(super) fn make_owner_of(&self, path: &Path) -> Result<()> {
        chown(path, Some(self.user), Some(self.group))
            .map_err(Error::io(format_args!("change the owner of {}", path.display())))
    }
}

/// Returns whether this process runs as root, based on the owner of `/proc/self`.
///
/// # Errors
///
/// [`Error::Io`] if `/proc` is not mounted.
pub fn is_root() -> Result<bool> {
    Ok(fs::metadata("/proc/self").map_err(Error::io("stat /proc/self"))?.uid() == 0)
}

/// Returns the temporary directory, or `/tmp` if other accounts, such as a server's, cannot enter the configured one.
#[must_use]
pub fn temporary_folder() -> PathBuf {
    let configured = std::env::temp_dir();
    let open_to_all = |dir: &Path| fs::metadata(dir).is_ok_and(|found| found.permissions().mode() & 0o001 != 0);
    if configured.ancestors().all(open_to_all) { configured } else { PathBuf::from("/tmp") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_only_the_full_account_name() {
        let accounts =
            "postgresql:x:1:2::/:/bin/sh\npostgres:x:101:104::/var/lib/postgresql:/bin/bash\nbad:x:no:1::/:/bin/sh\n";
        assert_eq!(Account::parse(accounts, "postgres"), Some(Account { user: 101, group: 104 }));
        for absent in ["postgre", "x", "bad", ""] {
            assert_eq!(Account::parse(accounts, absent), None, "{absent}");
        }
    }
}
