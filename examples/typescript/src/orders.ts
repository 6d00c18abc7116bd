import type { ClientBase } from "pg";

import type { Order } from "./shared.ts";

const INSERT = "INSERT INTO orders (id, sku, quantity) VALUES ($1, $2, $3)";
const ENQUEUE = `
  SELECT walpost.enqueue(
    aggregate_type => 'order',
    aggregate_id   => $1,
    event_type     => 'OrderPlaced',
    payload        => $2::jsonb)`;

/** Writes an order and its event. Call it inside a transaction. */
export async function place(database: ClientBase, order: Order): Promise<void> {
  await database.query(INSERT, [order.order_id, order.sku, order.quantity]);
  await database.query(ENQUEUE, [order.order_id, JSON.stringify(order)]);
}
