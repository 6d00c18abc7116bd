//! Rejects the removed key `constant_headers`, and prints the lines of `[outbox.headers]` that replace it.

use crate::config::problems::unknown_key;
use toml::de::DeTable;
use walpost_core::quoting::{toml_key, toml_string};

use super::overrides;
use super::reader::{TomlReader, join};
use super::show::secrets::{Hider, has_webhook};
use super::value::{Properties, Value as _};

const KEY: &str = "constant_headers";

/// Returns whether this key of `section` has its own error, so that it is not also reported as unknown.
pub(super) fn is_key(section: &str, name: &str) -> bool {
    section.starts_with("outbox[") && name == KEY
}

/// Records an error if the outbox has the key.
pub(super) fn reject(root: &DeTable<'_>, outbox: &DeTable<'_>, section: &str, reader: &mut TomlReader<'_>) {
    let Some((key, value)) = outbox.iter().find(|(key, _)| key.get_ref() == KEY) else { return };
    let path = join(section, KEY);
    let Properties(headers) = Properties::<true>::read(value, &path, reader).unwrap_or_default();
    let mut lines = Vec::new();
    for header in headers {
        // Under `[outbox.headers]`, single braces mark a placeholder. Those of a reference must stay single.
        let has_reference = header.unexpanded != header.value;
        let text = if has_reference { header.unexpanded } else { header.value.replace('{', "{{").replace('}', "}}") };
        let hider = Hider { is_literal: overrides::is_variable(header.place), has_webhook: has_webhook(root) };
        let shown = hider.hide(&join("outbox.headers", &header.name), &text);
        lines.push(format!("{} = {}", toml_key(&header.name), toml_string(&shown)));
    }
    let mut hint = format!("write these lines at the top of [outbox.headers] instead: {}", lines.join(", "));
    if hint.contains("***") {
        hint.push_str(" (*** hides a value that may be a secret)");
    }
    reader.error(&path, key, unknown_key("this key was removed").hint(hint));
}
