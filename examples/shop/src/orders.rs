//! The order service. It writes each order and its event in one transaction, and does not connect to Kafka.

use anyhow::{Context as _, Result};
use tokio_postgres::Client;

const TABLE: &str = "
    CREATE TABLE IF NOT EXISTS orders (id bigint PRIMARY KEY, sku text NOT NULL, quantity bigint NOT NULL)";

const INSERT: &str = "INSERT INTO orders (id, sku, quantity) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING";

const ENQUEUE: &str = "
    SELECT walpost.enqueue(
        aggregate_type => 'order',
        aggregate_id   => id::text,
        event_type     => 'OrderPlaced',
        payload        => jsonb_build_object('order_id', id, 'sku', sku, 'quantity', quantity),
        numbered       => true)
    FROM orders WHERE id = $1";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The URL of the order database
    #[arg(long, env = "ORDERS_URL", hide_env_values = true)]
    database: String,
    /// Place the orders 1 to COUNT, except those that exist
    #[arg(long, value_parser = clap::value_parser!(i64).range(1..))]
    count: i64,
}

pub(crate) async fn run(options: &Options) -> Result<()> {
    let mut client = crate::connect(&options.database).await?;
    client.batch_execute(TABLE).await?;
    let mut placed = 0;
    for (id, sku) in (1..=options.count).zip(["bolt", "nut", "washer"].into_iter().cycle()) {
        let is_new =
            place(&mut client, id, sku, 1 + id % 5).await.with_context(|| format!("cannot place order {id}"))?;
        placed += u64::from(is_new);
    }
    println!("placed {placed} orders");
    Ok(())
}

/// Places an order unless it exists, and returns whether it is new.
async fn place(client: &mut Client, id: i64, sku: &str, quantity: i64) -> Result<bool> {
    let transaction = client.transaction().await?;
    let is_new = transaction.execute(INSERT, &[&id, &sku, &quantity]).await? == 1;
    if is_new {
        let enqueued = transaction.execute(ENQUEUE, &[&id]).await;
        enqueued.context("cannot write the event; check that `walpost init --with-outbox` has run")?;
    }
    transaction.commit().await?;
    Ok(is_new)
}
