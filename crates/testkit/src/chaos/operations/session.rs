//! A blocking PostgreSQL session.

use std::error::Error as _;

use tokio::runtime::{Builder, Runtime};
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::failure::Error;
use crate::workload::connection::connect;

/// The prefix of the `application_name` of the harness's sessions. All other clients are walpost.
pub(super) const HARNESS: &str = "chaos-";

pub(super) struct Session {
    client: Client,
    runtime: Runtime,
}

impl Session {
    /// Connects with `role` as the last part of the `application_name`.
    pub(super) fn open(url: &str, role: &str) -> Result<Self, Error> {
        let runtime = Builder::new_current_thread().enable_all().build().map_err(Error::io("create a runtime"))?;
        let url = format!("{url}?application_name={HARNESS}{role}");
        let client = runtime.block_on(connect(&url)).map_err(|error| describe(&error, "connect"))?;
        Ok(Self { client, runtime })
    }

    /// Runs statements, and returns their rows as text. NULL is an empty string.
    pub(super) fn rows(&self, sql: &str) -> Result<Vec<Vec<String>>, Error> {
        let messages = self.runtime.block_on(self.client.simple_query(sql)).map_err(|error| describe(&error, sql))?;
        let mut rows = Vec::new();
        for message in messages {
            if let SimpleQueryMessage::Row(row) = message {
                rows.push((0..row.len()).map(|column| row.get(column).unwrap_or_default().to_owned()).collect());
            }
        }
        Ok(rows)
    }

    pub(super) fn run(&self, sql: &str) -> Result<(), Error> {
        self.rows(sql).map(drop)
    }

    /// Returns the first value of the result, or an empty string if there is none.
    pub(super) fn value(&self, sql: &str) -> Result<String, Error> {
        Ok(self.rows(sql)?.into_iter().flatten().next().unwrap_or_default())
    }
}

fn describe(error: &tokio_postgres::Error, sql: &str) -> Error {
    let start: String = sql.chars().take(80).collect();
    let cause = error.source().map_or_else(|| error.to_string(), ToString::to_string);
    Error::Undone(format!("`{start}` failed: {}", cause.replace('\n', " ")))
}
