//! Reads the JSON files of a contract directory.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use walpost_core::codes;
use walpost_core::problem::Problem;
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
pub(crate) fn read(directory: &Path) -> Result<Files, Problem> {
    let cannot_read =
        |path: &Path| Problem::new(codes::CONTRACT_UNREADABLE, format!("cannot read {}", input::shown(path)));
    let unreadable = |path: &Path, cause: &io::Error| cannot_read(path).caused_by(cause);
    let root = directory.canonicalize().map_err(|error| unreadable(directory, &error))?;
    if !root.is_dir() {
        return Err(cannot_read(directory).cause("it is a file").hint("name the directory that holds the schemas"));
    }
    let mut files = Files::new();
    let mut directories = vec![String::new()];
    let mut count = 0;
    let mut targets = BTreeSet::new();
    let mut repeated_bytes = 0;
    while let Some(prefix) = directories.pop() {
        let parent = directory.join(&prefix);
        for entry in parent.read_dir().map_err(|error| unreadable(&parent, &error))? {
            let entry = entry.map_err(|error| unreadable(&parent, &error))?;
            let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
            count += 1;
            if count > MAX_ENTRIES {
                return Err(cannot_read(directory).cause(format!("it has more than {MAX_ENTRIES} files")));
            }
            let is_json = Path::new(&name).extension().is_some_and(|extension| extension == "json");
            if name.starts_with('.') || !(is_json || path.is_dir()) {
                continue;
            }
            let target = path.canonicalize().map_err(|error| unreadable(&path, &error))?;
            if !target.starts_with(&root) {
                return Err(cannot_read(&path)
                    .cause("it is a link that leaves the contract directory")
                    .hint("copy its target into the directory"));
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
                    return Err(cannot_read(directory).cause(cause));
                }
                files.insert(format!("{prefix}{name}"), content);
            }
        }
    }
    Ok(files)
}
