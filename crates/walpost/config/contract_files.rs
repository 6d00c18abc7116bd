//! Reads the JSON files of a contract directory.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use walpost_core::util::text_file;
use walpost_events::contract::Files;

use crate::input;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// The most entries to visit, which also ends a loop of symbolic links.
const MAX_ENTRIES: usize = 10_000;

/// The most bytes to read again because several links lead to one file.
const MAX_REPEATED_BYTES: usize = 16 << 20;

/// Reads every `.json` file in and below a directory. Skips hidden entries, such as the versions of a Kubernetes
/// `ConfigMap`, whose visible files are links to them.
pub(crate) fn read(directory: &Path) -> Result<Files, String> {
    let unreadable = |path: &Path, cause: &io::Error| {
        let cause = cause.to_string();
        let (_, cause) = walpost_core::diagnostics::code::split(&cause);
        format!("[contract_unreadable] cannot read {}: {cause}", input::shown(path))
    };
    let root = directory.canonicalize().map_err(|error| unreadable(directory, &error))?;
    if !root.is_dir() {
        return Err(unreadable(
            directory,
            &io::Error::other("it is a file; name the directory that holds the schemas"),
        ));
    }
    let (mut files, mut directories, mut count) = (Files::new(), vec![String::new()], 0);
    let mut targets = BTreeSet::new();
    let mut repeated_bytes = 0;
    while let Some(prefix) = directories.pop() {
        let parent = directory.join(&prefix);
        for entry in parent.read_dir().map_err(|error| unreadable(&parent, &error))? {
            let entry = entry.map_err(|error| unreadable(&parent, &error))?;
            let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
            count += 1;
            if count > MAX_ENTRIES {
                return Err(unreadable(directory, &io::Error::other(format!("it has more than {MAX_ENTRIES} files"))));
            }
            let is_json = Path::new(&name).extension().is_some_and(|extension| extension == "json");
            if name.starts_with('.') || !(is_json || path.is_dir()) {
                continue;
            }
            let target = path.canonicalize().map_err(|error| unreadable(&path, &error))?;
            if !target.starts_with(&root) {
                let cause = "it is a link that leaves the contract directory; copy its target into the directory";
                return Err(unreadable(&path, &io::Error::other(cause)));
            }
            if target.is_dir() {
                directories.push(format!("{prefix}{name}/"));
            } else if target.is_file() {
                let bytes =
                    input::read_binary_file(&target, MAX_FILE_BYTES).map_err(|error| unreadable(&path, &error))?;
                // The directory may also hold binary files. Only the reader of a schema knows whether it needs text.
                let content = text_file::decode(&bytes).map_or(bytes, String::into_bytes);
                if !targets.insert(target) {
                    repeated_bytes += content.len();
                }
                if repeated_bytes > MAX_REPEATED_BYTES {
                    let cause = format!("its links repeat more than {} MiB of files", MAX_REPEATED_BYTES >> 20);
                    return Err(unreadable(directory, &io::Error::other(cause)));
                }
                files.insert(format!("{prefix}{name}"), content);
            }
        }
    }
    Ok(files)
}
