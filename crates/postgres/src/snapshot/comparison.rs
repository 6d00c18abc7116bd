//! Builds the condition that a column or a JSON field has some text.

use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::Session;
use crate::json_fields;
use crate::json_fields::ColumnPath;

/// How to compare a column with a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Comparison {
    /// In the column's own type, which an index needs.
    InOwnType,
    /// No value of that type has this text.
    Impossible,
    /// With the value's text, for a JSON field or a type without an equality operator.
    AsText,
}

impl Comparison {
    /// Asks the server how a column of this type can be compared with a text.
    pub(crate) async fn choose(session: &Session, type_name: &str, value: &str) -> Result<Self, Error> {
        let literal = quote_literal(value);
        match session.query(&format!("SELECT {literal}::{type_name} = {literal}::{type_name}"), &[]).await {
            Ok(_) => Ok(Self::InOwnType),
            Err(error) if error.sqlstate().is_some_and(|state| state.starts_with("22")) => Ok(Self::Impossible),
            Err(Error::Server { .. }) => Ok(Self::AsText),
            Err(error) => Err(error),
        }
    }

    /// Returns the condition on the row `o`.
    pub(crate) fn condition(self, path: &ColumnPath, value: &str) -> String {
        let expression = json_fields::expression("o.", path);
        let literal = quote_literal(value);
        match self {
            Self::InOwnType => format!("{expression} = {literal}"),
            Self::Impossible => "false".to_owned(),
            Self::AsText => format!("format('%s', {expression}) = {literal}"),
        }
    }

    /// Returns whether the server must read all rows.
    pub(crate) fn needs_scan(self, is_indexed: bool) -> bool {
        match self {
            Self::InOwnType => !is_indexed,
            Self::Impossible => false,
            Self::AsText => true,
        }
    }
}
