//! Opens an archive file. The fuzz target includes this file and `encryption.rs`, so they use no other module.

use std::io::{BufRead, BufReader, Read};

use flate2::read::MultiGzDecoder;
use walpost_events::Key;

use super::encryption::{Decryptor, OpenError};

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];

/// Returns a reader for the JSON Lines of a plain or an encrypted file. The reader fails where the file is damaged.
pub(crate) fn read<R: Read + 'static>(file: R, keys: &[Key]) -> Result<impl BufRead + use<R>, OpenError> {
    let mut file = BufReader::new(file);
    let compressed: Box<dyn Read> = match file.fill_buf()?.starts_with(GZIP_MAGIC) {
        true => Box::new(file),
        false => Box::new(Decryptor::open(file, keys)?),
    };
    // Unlike `GzDecoder`, this reads to the end of its input, so the last chunk is always authenticated.
    Ok(BufReader::new(MultiGzDecoder::new(compressed)))
}
