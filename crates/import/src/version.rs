//! The Debezium version that a configuration was written for, which determines its defaults.

use std::fmt;
use std::str::FromStr;

/// A major and minor Debezium version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    major: u32,
    minor: u32,
}

impl Version {
    /// The latest version that the importer knows.
    pub const CURRENT: Self = Self::new(3, 8);
    /// The last version with `database.server.name`.
    pub const LAST_WITH_SERVER_NAME: Self = Self::new(1, 9);
    /// The first version that sends context headers.
    pub const FIRST_WITH_CONTEXT_HEADERS: Self = Self::new(3, 2);
    /// The first version that does not adjust schema names by default.
    pub const FIRST_WITHOUT_ADJUSTMENT: Self = Self::new(2, 0);

    /// Creates a version.
    #[must_use]
    pub const fn new(major: u32, minor: u32) -> Self {
        Self { major, minor }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

impl FromStr for Version {
    type Err = String;

    /// Parses `3.6`, ignoring any further parts as in `3.6.1.Final`.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.split('.');
        let mut number = || parts.next().and_then(|part| part.parse().ok());
        match (number(), number()) {
            (Some(major), Some(minor)) => Ok(Self { major, minor }),
            _ => Err("expected a major and minor version, such as 3.6".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Version;

    #[test]
    fn parses_major_and_minor_version() {
        for (text, expected) in [("3.6", Version::new(3, 6)), ("1.9.7.Final", Version::new(1, 9))] {
            assert_eq!(text.parse(), Ok(expected));
        }
        for bad in ["", "3", "x.y", "3.x", "-1.2"] {
            assert!(bad.parse::<Version>().is_err(), "{bad}");
        }
        assert!(Version::new(3, 10) > Version::new(3, 2) && Version::new(2, 7) < Version::new(3, 0));
    }
}
