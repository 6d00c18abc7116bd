//! Two services that walpost connects: one takes orders, and the other reserves stock for them. See `README.md`.

mod inventory;
mod orders;

use anyhow::{Context as _, Result};
use clap::Parser;
use tokio_postgres::{Client, NoTls};

/// The services of an example shop.
#[derive(Parser)]
enum Service {
    /// Place orders, and write an event for each to the outbox
    Orders(orders::Options),
    /// Consume the events, and reserve stock once for each order
    Inventory(inventory::Options),
}

fn main() -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match Service::parse() {
        Service::Orders(options) => runtime.block_on(orders::run(&options)),
        Service::Inventory(options) => inventory::run(&runtime, &options),
    }
}

async fn connect(url: &str) -> Result<Client> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await.context("cannot connect to PostgreSQL")?;
    // If the connection fails, the client's next query returns an error.
    tokio::spawn(connection);
    Ok(client)
}
