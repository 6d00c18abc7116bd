//! Builds the commands that we print for the user to paste, and quotes their arguments for the shell.

use std::path::Path;

use walpost_core::problem::hint;
pub(crate) use walpost_core::problem::hint::command;
pub(crate) use walpost_core::quoting::shell_word as quoted;

/// Records the configuration file of this invocation, so that printed commands use the same one.
pub(crate) fn set_config_file(path: &Path) {
    let implied = std::env::var_os("WALPOST_CONFIG").unwrap_or_else(|| "walpost.toml".into());
    let resolved = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    if resolved(path) != resolved(Path::new(&implied)) {
        hint::set_config_file(&quoted(&path.to_string_lossy()));
    }
}
