//! Reads the archives of pruned rows.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use crate::support::rig::Rig;

/// Checks each file's count and checksum against its name, and returns the rows.
pub(crate) fn archived(directory: &Path) -> Vec<serde_json::Value> {
    let mut rows = Vec::new();
    for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        let Some(name) = path.to_str().unwrap().strip_suffix(".v1.jsonl.gz") else { continue };
        let mut text = String::new();
        flate2::read::GzDecoder::new(std::fs::File::open(&path).unwrap()).read_to_string(&mut text).unwrap();
        let checksum = u64::from_be_bytes(*Sha256::digest(&text).first_chunk().unwrap());
        assert!(name.ends_with(&format!("-{}-{checksum:016x}", text.lines().count())), "{name}");
        rows.extend(text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()));
    }
    rows
}

pub(crate) fn archive_directory(rig: &Rig) -> PathBuf {
    let directory = rig.walpost.folder().join("archive");
    std::fs::create_dir(&directory).unwrap();
    directory
}
