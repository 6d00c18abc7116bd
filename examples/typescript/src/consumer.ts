// Reserves stock once for each order, however often its event arrives.

import { Consumer, type Message, stringDeserializers } from "@platformatic/kafka";
import { Client } from "pg";

import { type Order, requiredEnv, transaction } from "./shared.ts";

type TextRecord = Message<string, string, string, string>;

const RECEIVE = "SELECT walpost_inbox.receive('inventory', $1) AS delivery";
const RESERVE = "INSERT INTO reservations (order_id, sku, quantity) VALUES ($1, $2, $3)";

function header(record: TextRecord, name: string): string {
  const value = record.headers.get(name);
  if (!value) {
    throw new Error(`the record at offset ${record.offset.toString()} has no ${name} header`);
  }
  return value;
}

async function handle(database: Client, record: TextRecord): Promise<void> {
  const id = header(record, "id");
  // The ID and the reservation commit or roll back together.
  const delivery = await transaction(database, async () => {
    const { rows } = await database.query<{ delivery: string }>(RECEIVE, [id]);
    if (rows[0].delivery === "first" && header(record, "event_type") === "OrderPlaced") {
      const order = JSON.parse(record.value) as Order;
      await database.query(RESERVE, [order.order_id, order.sku, order.quantity]);
    }
    return rows[0].delivery;
  });
  console.log(`${id}: ${delivery}`);
}

const database = new Client(requiredEnv("DATABASE_URL"));
await database.connect();

const consumer = new Consumer({
  bootstrapBrokers: requiredEnv("KAFKA_BROKERS").split(","),
  clientId: "inventory",
  groupId: process.env.KAFKA_GROUP ?? "inventory",
  deserializers: stringDeserializers,
  maxWaitTime: 500,
});
try {
  const records = await consumer.consume({
    topics: [process.env.KAFKA_TOPIC ?? "outbox.event.order"],
    mode: "committed",
    fallbackMode: "earliest",
    autocommit: false,
  });
  for await (const record of records) {
    await handle(database, record);
    // The offset commits last, so a failed record arrives again.
    await record.commit();
  }
} finally {
  await database.end();
  await consumer.close();
}
