//! The compact form of a row id, which indexes records and dead letters.

/// Parses a UUID into its high and low 64 bits.
pub(super) fn parse_uuid(text: &str) -> Option<[u64; 2]> {
    let digits: String = text.chars().filter(|character| *character != '-').collect();
    let number = (digits.len() == 32).then(|| u128::from_str_radix(&digits, 16).ok())??;
    let half = |shift: u32| u64::try_from((number >> shift) & u128::from(u64::MAX)).ok();
    Some([half(64)?, half(0)?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_valid_uuids() {
        assert_eq!(parse_uuid("00000000-0000-0001-0000-0000000000ff"), Some([1, 255]));
        for text in ["", "7", "0000000000000001000000000000000g", "00000000-0000-0001-0000-0000000000f"] {
            assert_eq!(parse_uuid(text), None, "{text}");
        }
    }
}
