//! Builds the commands that we print for the user to paste.

use std::path::Path;
use std::sync::OnceLock;

use super::dlq::quoted;

/// The `-c` option of this invocation, with a leading space. Unset if the file is found without the option.
static CONFIG_OPTION: OnceLock<String> = OnceLock::new();

/// Records the configuration file of this invocation, so that printed commands use the same one.
pub(crate) fn set_config_file(path: &Path) {
    let implied = std::env::var_os("WALPOST_CONFIG").unwrap_or_else(|| "walpost.toml".into());
    let resolved = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    if resolved(path) != resolved(Path::new(&implied)) {
        CONFIG_OPTION.get_or_init(|| format!(" -c {}", quoted(&path.to_string_lossy())));
    }
}

/// Returns a complete command line. `arguments` must already be quoted for the shell.
pub(super) fn command(arguments: &str) -> String {
    format!("walpost {arguments}{}", CONFIG_OPTION.get().map_or("", String::as_str))
}
