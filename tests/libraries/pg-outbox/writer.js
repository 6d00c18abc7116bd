// Writes a message with pg-transactional-outbox. The first one creates the table.

import { randomUUID } from "node:crypto";
import process from "node:process";

import pg from "pg";
import outbox from "pg-transactional-outbox";

const number = Number(process.argv[2]);
const client = new pg.Client(process.env.DATABASE_URL);
await client.connect();
if (number === 1) {
  await client.query(outbox.DatabaseSetup.dropAndCreateTable({ schema: "public", table: "outbox" }));
}
const config = { outboxOrInbox: "outbox", settings: { dbSchema: "public", dbTable: "outbox" } };
const store = outbox.initializeMessageStorage(config, outbox.getDisabledLogger());
const message = {
  id: randomUUID(),
  aggregateType: "order",
  aggregateId: "7",
  messageType: "placed",
  payload: { order: number },
  metadata: { tenant: "a" },
};
await store(message, client);
await client.end();
