// Writes an order and its event in one transaction.

import { Client } from "pg";

import { type Order, requiredEnv, transaction } from "./shared.js";

const INSERT = "INSERT INTO orders (id, sku, quantity) VALUES ($1, $2, $3)";
const ENQUEUE = `
  SELECT walpost.enqueue(
    aggregate_type => 'order',
    aggregate_id   => $1,
    event_type     => 'OrderPlaced',
    payload        => $2::jsonb)`;

async function place(database: Client, order: Order): Promise<void> {
  await transaction(database, async () => {
    await database.query(INSERT, [order.order_id, order.sku, order.quantity]);
    await database.query(ENQUEUE, [order.order_id, JSON.stringify(order)]);
  });
}

const [orderId, sku, quantity] = process.argv.slice(2);
if (!orderId || !sku || !quantity) {
  throw new Error("usage: writer ORDER_ID SKU QUANTITY");
}

const database = new Client(requiredEnv("DATABASE_URL"));
await database.connect();
try {
  await place(database, { order_id: orderId, sku, quantity: Number(quantity) });
} finally {
  await database.end();
}
