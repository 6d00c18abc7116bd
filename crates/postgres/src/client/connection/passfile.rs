//! libpq's password file: `host:port:database:user:password`, first match wins.

use std::path::Path;

use super::{Endpoint, Host, SettingsError};

/// Reads the password for this server, database and role.
///
/// Unless the file was configured explicitly (`is_explicit`), it may be missing or in an inaccessible directory.
pub(super) fn password(
    path: &Path,
    is_explicit: bool,
    endpoint: &Endpoint,
    database: &str,
    user: &str,
) -> Result<Option<String>, SettingsError> {
    let metadata = match std::fs::metadata(path) {
        Ok(metadata) => metadata,
        Err(_) if !is_explicit => return Ok(None),
        Err(source) => return Err(SettingsError::PasswordFile { path: path.to_owned(), source }),
    };
    if is_open_to_others(&metadata) {
        return Err(SettingsError::PasswordFileMode { path: path.to_owned() });
    }
    let text = crate::client::text_file::read(path)
        .map_err(|source| SettingsError::PasswordFile { path: path.to_owned(), source })?;
    let port = endpoint.port.to_string();
    let host = match &endpoint.host {
        Host::Name(name) => name.clone(),
        // libpq matches "localhost" if the socket is in its default directory, and the directory path otherwise.
        Host::SocketFolder(directory) if is_default_directory(directory) => "localhost".to_owned(),
        Host::SocketFolder(directory) => directory.display().to_string(),
    };
    Ok(find(&text, [&host, &port, database, user]))
}

fn is_default_directory(directory: &Path) -> bool {
    directory == Path::new("/var/run/postgresql") || directory == Path::new("/tmp")
}

#[cfg(unix)]
fn is_open_to_others(metadata: &std::fs::Metadata) -> bool {
    use std::os::unix::fs::PermissionsExt;
    metadata.is_file() && metadata.permissions().mode() & 0o077 != 0
}

#[cfg(not(unix))]
fn is_open_to_others(_: &std::fs::Metadata) -> bool {
    false
}

/// Returns the password from the first line whose first four fields match.
fn find(text: &str, target: [&str; 4]) -> Option<String> {
    text.lines().filter(|line| !line.starts_with('#')).find_map(|line| {
        let fields = split(line);
        let (password, keys) = fields.split_last().filter(|(_, keys)| keys.len() == target.len())?;
        let is_match = keys.iter().zip(target).all(|(field, target)| field.is_wildcard || field.text == target);
        is_match.then(|| password.text.clone())
    })
}

#[derive(Default)]
struct Field {
    text: String,
    /// Whether the field is a single unescaped asterisk.
    is_wildcard: bool,
}

/// Splits a line at its first four unescaped colons. The rest is the password, in which only a backslash is special.
fn split(line: &str) -> Vec<Field> {
    let mut fields = vec![Field::default()];
    let mut raw = String::new();
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        let is_last = fields.len() == 5;
        let Some(field) = fields.last_mut() else { break };
        match character {
            '\\' => {
                raw.push('\\');
                field.text.extend(characters.next());
            }
            ':' if !is_last => {
                field.is_wildcard = raw == "*";
                raw.clear();
                fields.push(Field::default());
            }
            _ => {
                raw.push(character);
                field.text.push(character);
            }
        }
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_first_matching_line() {
        let text = "# comment\nbroken line\nother:5432:app:u:no\n*:*:app:u:one\n*:*:*:*:two\n";
        for (target, password) in [
            (["h", "5432", "app", "u"], Some("one")),
            (["h", "5432", "db", "u"], Some("two")),
            (["other", "5432", "app", "u"], Some("no")),
        ] {
            assert_eq!(find(text, target).as_deref(), password, "{target:?}");
        }
        assert_eq!(find("a:1:b:c:d", ["a", "2", "b", "c"]), None);
    }

    #[test]
    fn escaped_colons_backslashes_and_asterisks_are_literal() {
        assert_eq!(find(r"\:\:1:5432:a:u:p\:w\\", ["::1", "5432", "a", "u"]).as_deref(), Some(r"p:w\"));
        assert_eq!(find("h:1:a:u:p:w", ["h", "1", "a", "u"]).as_deref(), Some("p:w"));
        assert_eq!(find(r"h:1:\*:u:p", ["h", "1", "a", "u"]), None);
        assert_eq!(find(r"h:1:\*:u:p", ["h", "1", "*", "u"]).as_deref(), Some("p"));
    }

    #[cfg(unix)]
    #[test]
    fn rejects_open_permissions_and_ignores_missing_default() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pgpass");
        let endpoint = Endpoint::new("h", 5432);
        assert!(matches!(password(&path, false, &endpoint, "a", "u"), Ok(None)));
        assert!(matches!(password(&path, true, &endpoint, "a", "u"), Err(SettingsError::PasswordFile { .. })));
        std::fs::write(&path, "h:5432:a:u:secret\n").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        assert!(matches!(password(&path, false, &endpoint, "a", "u"), Err(SettingsError::PasswordFileMode { .. })));
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(password(&path, false, &endpoint, "a", "u").unwrap().as_deref(), Some("secret"));
    }
}
