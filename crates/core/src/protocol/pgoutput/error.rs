//! Parse errors. Each names the message, the offset and the expected field, and never includes a value.

use std::fmt;

/// The message types of protocol 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// `B`
    Begin,
    /// `C`
    Commit,
    /// `O`
    Origin,
    /// `R`
    Relation,
    /// `Y`
    Type,
    /// `I`
    Insert,
    /// `U`
    Update,
    /// `D`
    Delete,
    /// `T`
    Truncate,
    /// `M`
    Logical,
}

impl Kind {
    /// Returns the kind for a tag, or `None` if protocol 1 does not define it.
    #[must_use]
    #[inline]
    pub const fn of_tag(tag: u8) -> Option<Self> {
        Some(match tag {
            b'B' => Self::Begin,
            b'C' => Self::Commit,
            b'O' => Self::Origin,
            b'R' => Self::Relation,
            b'Y' => Self::Type,
            b'I' => Self::Insert,
            b'U' => Self::Update,
            b'D' => Self::Delete,
            b'T' => Self::Truncate,
            b'M' => Self::Logical,
            _ => return None,
        })
    }

    /// Returns the tag that starts a message of this kind.
    #[must_use]
    pub const fn tag(self) -> u8 {
        match self {
            Self::Begin => b'B',
            Self::Commit => b'C',
            Self::Origin => b'O',
            Self::Relation => b'R',
            Self::Type => b'Y',
            Self::Insert => b'I',
            Self::Update => b'U',
            Self::Delete => b'D',
            Self::Truncate => b'T',
            Self::Logical => b'M',
        }
    }
}

impl fmt::Display for Kind {
    /// Shows the message's name in the PostgreSQL manual, and its tag.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Begin => "Begin",
            Self::Commit => "Commit",
            Self::Origin => "Origin",
            Self::Relation => "Relation",
            Self::Type => "Type",
            Self::Insert => "Insert",
            Self::Update => "Update",
            Self::Delete => "Delete",
            Self::Truncate => "Truncate",
            Self::Logical => "Message",
        };
        write!(f, "{name} ('{}')", char::from(self.tag()))
    }
}

/// An invalid `pgoutput` protocol 1 message. Offsets count from the message's tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The message is empty.
    #[error("the server sent an empty pgoutput message")]
    Empty,
    /// The message ends in the middle of a field.
    #[error("the {message} message is truncated in the {expected} that starts at byte {offset}")]
    Truncated {
        /// The message type.
        message: Kind,
        /// The offset of the field.
        offset: usize,
        /// A description of the field.
        expected: &'static str,
    },
    /// A name has no terminating NUL.
    #[error("the {message} message has no NUL after the {expected} that starts at byte {offset}")]
    Unterminated {
        /// The message type.
        message: Kind,
        /// The offset of the name.
        offset: usize,
        /// A description of the name.
        expected: &'static str,
    },
    /// A name is not valid UTF-8, although `client_encoding` is UTF-8.
    #[error("the {expected} at byte {offset} of the {message} message is not UTF-8")]
    NotUtf8 {
        /// The message type.
        message: Kind,
        /// The offset of the name.
        offset: usize,
        /// A description of the name.
        expected: &'static str,
    },
    /// A length or count is negative.
    #[error("the {expected} at byte {offset} of the {message} message is negative ({found})")]
    Negative {
        /// The message type.
        message: Kind,
        /// The offset of the number.
        offset: usize,
        /// A description of the field.
        expected: &'static str,
        /// The number.
        found: i32,
    },
    /// A count exceeds what the rest of the message can hold.
    #[error("the {expected} at byte {offset} of the {message} message is {found}, more than the message can hold")]
    Excessive {
        /// The message type.
        message: Kind,
        /// The offset of the count.
        offset: usize,
        /// A description of the field.
        expected: &'static str,
        /// The count.
        found: usize,
    },
    /// A tag inside the message is invalid.
    #[error(
        "byte {offset} of the {message} message is {:?}: expected the {expected}",
        char::from(*.found)
    )]
    UnexpectedTag {
        /// The message type.
        message: Kind,
        /// The offset of the tag.
        offset: usize,
        /// A description of the field and its valid tags.
        expected: &'static str,
        /// The tag that was found.
        found: u8,
    },
    /// The message has trailing bytes.
    #[error("the {message} message should end at byte {offset}, but has trailing bytes ({left})")]
    Trailing {
        /// The message type.
        message: Kind,
        /// Where the message should have ended.
        offset: usize,
        /// The number of trailing bytes.
        left: usize,
    },
}
