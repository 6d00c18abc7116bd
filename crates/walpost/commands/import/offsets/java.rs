//! Parses the file of Kafka Connect's `FileOffsetBackingStore`, a Java-serialized `HashMap<byte[], byte[]>`.
//!
//! The parser follows the "Object Serialization Stream Protocol" and `HashMap.writeObject`. It supports nothing else:
//! no other classes, exceptions or resets. It checks every length against the remaining input before reading.

use walpost_core::problem::Problem;

/// The entries of the map. `None` represents a Java null.
pub(super) type Pairs = Vec<(Vec<u8>, Option<Vec<u8>>)>;

const MAGIC: [u8; 4] = [0xAC, 0xED, 0x00, 0x05];
const TC_NULL: u8 = 0x70;
const TC_REFERENCE: u8 = 0x71;
const TC_CLASSDESC: u8 = 0x72;
const TC_OBJECT: u8 = 0x73;
const TC_ARRAY: u8 = 0x75;
const TC_BLOCKDATA: u8 = 0x77;
const TC_ENDBLOCKDATA: u8 = 0x78;
const BASE_HANDLE: u32 = 0x007E_0000;
const SC_WRITE_METHOD: u8 = 0x01;
const SC_SERIALIZABLE: u8 = 0x02;

/// Parses the contents of an offsets file.
///
/// # Errors
/// The input is malformed. The message gives the problem and its byte offset.
pub(super) fn parse(bytes: &[u8]) -> Result<Pairs, Problem> {
    let mut stream = Stream { bytes, rest: bytes, handles: Vec::new() };
    stream.map().map_err(|problem| {
        let at = stream.bytes.len() - stream.rest.len();
        super::invalid("not a Kafka Connect offsets file").cause(format!("{problem} (at byte {at})"))
    })
}

/// The object that a stream handle refers to.
#[derive(Clone)]
enum Handle {
    Class(String),
    Bytes(Vec<u8>),
    Other,
}

struct Stream<'a> {
    bytes: &'a [u8],
    rest: &'a [u8],
    handles: Vec<Handle>,
}

impl<'a> Stream<'a> {
    fn map(&mut self) -> Result<Pairs, &'static str> {
        self.expect(&MAGIC, "it does not begin with the Java serialization header")?;
        self.expect(&[TC_OBJECT], "expected an object")?;
        if self.class()? != "java.util.HashMap" {
            return Err("expected a HashMap");
        }
        self.handles.push(Handle::Other);
        // Skip the fields loadFactor and threshold. HashMap.writeObject then writes the bucket count and the entry
        // count.
        self.take(8)?;
        self.expect(&[TC_BLOCKDATA, 8], "the map size is missing")?;
        self.take(4)?;
        let size = usize::try_from(self.number()?).map_err(|_| "the map size is negative")?;
        let mut pairs = Vec::new();
        for _ in 0..size {
            let (key, value) = (self.array()?, self.array()?);
            pairs.extend(key.map(|key| (key, value)));
        }
        self.expect(&[TC_ENDBLOCKDATA], "expected the end of the map")?;
        Ok(pairs)
    }

    /// Reads a class descriptor, or a reference to an earlier one, and returns the class name.
    fn class(&mut self) -> Result<String, &'static str> {
        match self.byte()? {
            TC_CLASSDESC => self.described_class(),
            TC_REFERENCE => match self.reference()? {
                Handle::Class(name) => Ok(name),
                _ => Err("expected a class descriptor"),
            },
            _ => Err("expected a class descriptor"),
        }
    }

    fn described_class(&mut self) -> Result<String, &'static str> {
        let length = self.length()?;
        let name = String::from_utf8(self.take(length)?.to_vec()).map_err(|_| "a class name is not valid UTF-8")?;
        // Skip the serialVersionUID, because the name identifies the class.
        self.take(8)?;
        self.handles.push(Handle::Class(name.clone()));
        let flags = self.byte()?;
        if flags & SC_SERIALIZABLE == 0 || flags & !(SC_SERIALIZABLE | SC_WRITE_METHOD) != 0 {
            return Err("a class has unsupported flags");
        }
        for _ in 0..self.length()? {
            if !matches!(self.byte()?, b'F' | b'I') {
                return Err("a class has fields other than int or float");
            }
            let length = self.length()?;
            self.take(length)?;
        }
        self.expect(&[TC_ENDBLOCKDATA], "a class has annotations")?;
        self.expect(&[TC_NULL], "a class has a superclass")?;
        Ok(name)
    }

    /// Reads a `byte[]` or a null.
    fn array(&mut self) -> Result<Option<Vec<u8>>, &'static str> {
        match self.byte()? {
            TC_NULL => Ok(None),
            TC_REFERENCE => match self.reference()? {
                Handle::Bytes(bytes) => Ok(Some(bytes)),
                _ => Err("a map entry is not a byte array"),
            },
            TC_ARRAY => {
                if self.class()? != "[B" {
                    return Err("a map entry is not a byte array");
                }
                let length = usize::try_from(self.number()?).map_err(|_| "an array has a negative length")?;
                let bytes = self.take(length)?.to_vec();
                self.handles.push(Handle::Bytes(bytes.clone()));
                Ok(Some(bytes))
            }
            _ => Err("a map entry is not a byte array"),
        }
    }

    fn reference(&mut self) -> Result<Handle, &'static str> {
        let handle = self.number()?.cast_unsigned().checked_sub(BASE_HANDLE);
        let handle = handle.and_then(|index| self.handles.get(usize::try_from(index).ok()?));
        handle.cloned().ok_or("a reference points to an unknown handle")
    }

    fn take(&mut self, count: usize) -> Result<&'a [u8], &'static str> {
        let (taken, rest) = self.rest.split_at_checked(count).ok_or("the file is truncated")?;
        self.rest = rest;
        Ok(taken)
    }

    fn expect(&mut self, expected: &[u8], otherwise: &'static str) -> Result<(), &'static str> {
        if self.take(expected.len())? == expected { Ok(()) } else { Err(otherwise) }
    }

    fn byte(&mut self) -> Result<u8, &'static str> {
        self.take(1)?.first().copied().ok_or("the file is truncated")
    }

    fn length(&mut self) -> Result<usize, &'static str> {
        let bytes = self.take(2)?.try_into().map_err(|_| "the file is truncated")?;
        Ok(usize::from(u16::from_be_bytes(bytes)))
    }

    fn number(&mut self) -> Result<i32, &'static str> {
        let bytes = self.take(4)?.try_into().map_err(|_| "the file is truncated")?;
        Ok(i32::from_be_bytes(bytes))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The `serialVersionUID` of `java.util.HashMap`, and that of `byte[]`.
    const HASH_MAP_VERSION: [u8; 8] = [0x05, 0x07, 0xDA, 0xC1, 0xC3, 0x16, 0x60, 0xD1];
    const BYTES_VERSION: [u8; 8] = [0xAC, 0xF3, 0x17, 0xF8, 0x06, 0x08, 0x54, 0xE0];

    /// Serializes a map as `ObjectOutputStream` does.
    pub(in super::super) fn serialised(pairs: &[(&[u8], Option<&[u8]>)]) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        let text = |bytes: &mut Vec<u8>, text: &str| {
            bytes.extend(u16::try_from(text.len()).unwrap().to_be_bytes());
            bytes.extend(text.as_bytes());
        };
        bytes.extend([TC_OBJECT, TC_CLASSDESC]);
        text(&mut bytes, "java.util.HashMap");
        bytes.extend(HASH_MAP_VERSION);
        bytes.extend([0x03, 0x00, 0x02, b'F']);
        text(&mut bytes, "loadFactor");
        bytes.push(b'I');
        text(&mut bytes, "threshold");
        bytes.extend([TC_ENDBLOCKDATA, TC_NULL, 0x3F, 0x40, 0, 0, 0, 0, 0, 12, TC_BLOCKDATA, 8, 0, 0, 0, 16]);
        bytes.extend(u32::try_from(pairs.len()).unwrap().to_be_bytes());
        let mut is_described = false;
        let mut array = |bytes: &mut Vec<u8>, content: Option<&[u8]>| {
            let Some(content) = content else { return bytes.push(TC_NULL) };
            bytes.push(TC_ARRAY);
            if std::mem::replace(&mut is_described, true) {
                bytes.push(TC_REFERENCE);
                bytes.extend((BASE_HANDLE + 2).to_be_bytes());
            } else {
                bytes.push(TC_CLASSDESC);
                text(bytes, "[B");
                bytes.extend(BYTES_VERSION);
                bytes.extend([0x02, 0, 0, TC_ENDBLOCKDATA, TC_NULL]);
            }
            bytes.extend(u32::try_from(content.len()).unwrap().to_be_bytes());
            bytes.extend(content);
        };
        for (key, value) in pairs {
            array(&mut bytes, Some(key));
            array(&mut bytes, *value);
        }
        bytes.push(TC_ENDBLOCKDATA);
        bytes
    }

    #[test]
    fn parses_a_map_written_by_java() {
        // The output of JDK 17's ObjectOutputStream for a HashMap that maps "k" to "v" and "n" to null.
        let golden = "aced0005737200116a6176612e7574696c2e486173684d61700507dac1c31660d103000246000a6c6f6164466163746f724900097468\
                      726573686f6c6478703f4000000000000c7708000000100000000275720002\
                      5b42acf317f8060854e0020000787000000001\
                      6b7571007e0002000000017675\
                      71007e0002000000016e7078";
        let digits: String = golden.split_whitespace().collect();
        let bytes: Vec<u8> =
            (0..digits.len() / 2).map(|at| u8::from_str_radix(&digits[2 * at..2 * at + 2], 16).unwrap()).collect();
        let expected: Pairs = vec![(b"k".to_vec(), Some(b"v".to_vec())), (b"n".to_vec(), None)];
        assert_eq!(parse(&bytes).unwrap(), expected);
        assert_eq!(serialised(&[(b"k", Some(b"v")), (b"n", None)]), bytes);
        assert_eq!(parse(&serialised(&[])).unwrap(), Pairs::new());
    }

    #[test]
    fn rejects_truncated_input_and_never_panics_on_corruption() {
        let bytes = serialised(&[(b"key", Some(b"value")), (b"key2", None)]);
        for end in 0..bytes.len() {
            assert!(parse(&bytes[..end]).is_err(), "{end}");
        }
        for at in 0..bytes.len() {
            for flip in [1, 0x80, 0xFF] {
                let mut altered = bytes.clone();
                altered[at] ^= flip;
                let _ = parse(&altered);
            }
        }
        for (bytes, word) in [(&b"{}"[..], "truncated"), (&[0u8; 64][..], "begin"), (&bytes[..20], "byte")] {
            let error = parse(bytes).unwrap_err().to_string();
            assert!(error.contains(word), "{error}");
        }
    }
}
