//! Fuzzes the archive reader. The input is read as a file. It is also archived, and that file is then damaged.
#![no_main]

#[path = "../../crates/walpost/operations/prune/archive/encryption.rs"]
mod encryption;
#[path = "../../crates/walpost/operations/prune/archive/reader.rs"]
mod reader;

use std::io::{self, Cursor, Read as _, Write as _};

use encryption::{Encryptor, OpenError};
use flate2::Compression;
use flate2::write::GzEncoder;
use libfuzzer_sys::fuzz_target;
use walpost_events::Key;

fn read(file: &[u8], key: &Key) -> Result<Vec<u8>, OpenError> {
    let mut content = Vec::new();
    reader::read(Cursor::new(file.to_vec()), std::slice::from_ref(key))?.read_to_end(&mut content)?;
    Ok(content)
}

fn archive(content: &[u8], key: &Key) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Encryptor::new(Vec::new(), key)?, Compression::none());
    encoder.write_all(content)?;
    encoder.finish()?.finish()
}

fuzz_target!(|data: &[u8]| {
    let key = Key::parse("k1", &"0b".repeat(32)).unwrap();
    let _ = read(data, &key);

    let &[high, low, copies, ..] = data else { return };
    // The copies make the file span several chunks.
    let content = data.repeat(usize::from(copies % 16));
    let mut file = archive(&content, &key).unwrap();
    assert_eq!(read(&file, &key).unwrap(), content);
    assert!(read(&[&file, data].concat(), &key).is_err());
    let position = usize::from(u16::from_be_bytes([high, low])) % file.len();
    assert!(read(&file[..position], &key).is_err());
    file[position] ^= 1;
    assert!(read(&file, &key).is_err());
});
