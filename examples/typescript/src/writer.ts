// Writes an order and its event in one transaction.

import { Client } from "pg";

import { place } from "./orders.ts";
import { requiredEnv, transaction } from "./shared.ts";

const [orderId, sku, quantity] = process.argv.slice(2);
if (!orderId || !sku || !quantity) {
  throw new Error("usage: writer ORDER_ID SKU QUANTITY");
}

const database = new Client(requiredEnv("DATABASE_URL"));
await database.connect();
try {
  const order = { order_id: orderId, sku, quantity: Number(quantity) };
  await transaction(database, () => place(database, order));
} finally {
  await database.end();
}
