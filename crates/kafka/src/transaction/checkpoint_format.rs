//! Encodes a checkpoint as a JSON record value. The field names match those of the file store.
//!
//! The value has no checksum, because Kafka already keeps one for each batch.

use serde_json::{Map, Value, json};
use walpost_core::position::{Checkpoint, Epoch, SettledRows, SystemIdentifier, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;

/// An error in decoding a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    /// A newer version of walpost wrote the value.
    #[error("format {0}")]
    Newer(u64),
    /// The value is not JSON, or a field is missing or invalid.
    #[error("{0}")]
    Damaged(String),
}

/// Encodes a checkpoint as JSON.
pub(crate) fn encode(checkpoint: &Checkpoint) -> Vec<u8> {
    let mut document = json!({
        "format_version": Checkpoint::FORMAT_VERSION,
        "relay": checkpoint.relay,
        // A string, because many JSON parsers lose precision on large integers.
        "system_identifier": checkpoint.system.0.to_string(),
        "timeline": checkpoint.timeline.0,
        "database": checkpoint.database,
        "slot": checkpoint.slot,
        "position": checkpoint.position.to_string(),
        "commit_time_postgres_micros": checkpoint.commit_time.map(Timestamp::postgres_micros),
        "epoch": checkpoint.epoch.0,
    });
    if let (Some(rows), Some(fields)) = (checkpoint.settled_rows, document.as_object_mut()) {
        let rows = json!({ "commit_lsn": rows.commit_lsn.to_string(), "through": rows.through.to_string() });
        fields.insert("settled_rows".to_owned(), rows);
    }
    document.to_string().into_bytes()
}

/// Decodes a checkpoint. Ignores unknown fields as long as the format version is supported.
pub(crate) fn decode(bytes: &[u8]) -> Result<Checkpoint, DecodeError> {
    let document: Value = serde_json::from_slice(bytes).map_err(|error| DecodeError::Damaged(error.to_string()))?;
    let fields =
        document.as_object().ok_or_else(|| DecodeError::Damaged("the value is not a JSON object".to_owned()))?;
    let format = number(fields, "format_version")?;
    if format > u64::from(Checkpoint::FORMAT_VERSION) {
        return Err(DecodeError::Newer(format));
    }
    let timeline = number(fields, "timeline")?;
    let settled_rows = fields.get("settled_rows").and_then(Value::as_object).map(|rows| {
        Ok::<_, DecodeError>(SettledRows { commit_lsn: parsed(rows, "commit_lsn")?, through: parsed(rows, "through")? })
    });
    Ok(Checkpoint {
        relay: text(fields, "relay")?.to_owned(),
        system: SystemIdentifier(parsed(fields, "system_identifier")?),
        timeline: Timeline(u32::try_from(timeline).map_err(|_| invalid("timeline"))?),
        database: text(fields, "database")?.to_owned(),
        slot: text(fields, "slot")?.to_owned(),
        position: parsed::<Lsn>(fields, "position")?,
        commit_time: match fields.get("commit_time_postgres_micros") {
            None | Some(Value::Null) => None,
            Some(micros) => {
                let micros = micros.as_i64().ok_or_else(|| invalid("commit_time_postgres_micros"))?;
                Some(Timestamp::from_postgres_micros(micros))
            }
        },
        settled_rows: settled_rows.transpose()?,
        epoch: Epoch(number(fields, "epoch")?),
    })
}

fn invalid(name: &str) -> DecodeError {
    DecodeError::Damaged(format!("field {name} is missing or invalid"))
}

fn text<'a>(fields: &'a Map<String, Value>, name: &str) -> Result<&'a str, DecodeError> {
    fields.get(name).and_then(Value::as_str).ok_or_else(|| invalid(name))
}

fn number(fields: &Map<String, Value>, name: &str) -> Result<u64, DecodeError> {
    fields.get(name).and_then(Value::as_u64).ok_or_else(|| invalid(name))
}

fn parsed<T: std::str::FromStr>(fields: &Map<String, Value>, name: &str) -> Result<T, DecodeError> {
    text(fields, name)?.parse().map_err(|_| invalid(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint() -> Checkpoint {
        Checkpoint {
            relay: "relay \"x\"\n".to_owned(),
            system: SystemIdentifier(u64::MAX),
            timeline: Timeline(3),
            database: "app".to_owned(),
            slot: "walpost".to_owned(),
            position: Lsn::new(0x16_B374_D848),
            commit_time: Some(Timestamp::from_postgres_micros(-5)),
            settled_rows: None,
            epoch: Epoch(7),
        }
    }

    #[test]
    fn checkpoint_round_trips() {
        let rows = SettledRows { commit_lsn: Lsn::new(u64::MAX), through: Lsn::new(15) };
        for written in [
            checkpoint(),
            Checkpoint { commit_time: None, ..checkpoint() },
            Checkpoint { settled_rows: Some(rows), ..checkpoint() },
        ] {
            assert_eq!(decode(&encode(&written)), Ok(written));
        }
    }

    #[test]
    fn encoding_matches_format_version_1() {
        let expected = "{\"commit_time_postgres_micros\":-5,\"database\":\"app\",\"epoch\":7,\"format_version\":1,\
                        \"position\":\"16/B374D848\",\"relay\":\"relay \\\"x\\\"\\n\",\"slot\":\"walpost\",\
                        \"system_identifier\":\"18446744073709551615\",\"timeline\":3}";
        let encoded: Value = serde_json::from_slice(&encode(&checkpoint())).unwrap();
        assert_eq!(encoded, serde_json::from_str::<Value>(expected).unwrap());
    }

    #[test]
    fn distinguishes_newer_format_from_damage() {
        assert_eq!(decode(br#"{"format_version":2,"more":true}"#), Err(DecodeError::Newer(2)));
        let bytes = encode(&checkpoint());
        for length in 0..bytes.len() {
            assert!(matches!(decode(&bytes[..length]), Err(DecodeError::Damaged(_))), "{length} bytes");
        }
        for (field, value) in [("timeline", json!(1_u64 << 33)), ("position", json!("x")), ("epoch", json!(-1))] {
            let mut document: Value = serde_json::from_slice(&bytes).unwrap();
            document[field] = value;
            let error = decode(document.to_string().as_bytes()).unwrap_err();
            assert_eq!(error, DecodeError::Damaged(format!("field {field} is missing or invalid")));
        }
    }
}
