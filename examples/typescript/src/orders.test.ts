// Tests the writer's events. docs/testing-applications.md prepares the database.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { test } from "node:test";

import { Client } from "pg";

import { place } from "./orders.ts";
import { requiredEnv, transaction } from "./shared.ts";

interface Published {
  topic: string;
  key: string;
  value: string;
}

function published(): Published[] {
  const output = execFileSync("walpost", ["run", "--drain"], { encoding: "utf8" });
  execFileSync("walpost", ["wait"]);
  const lines = output.split("\n").filter((line) => line !== "");
  return lines.map((line) => JSON.parse(line) as Published);
}

const database = new Client(requiredEnv("DATABASE_URL"));
await database.connect();
published(); // Discards the events of earlier runs.

await test("a commit publishes the event", async () => {
  const order = { order_id: randomUUID(), sku: "bolt", quantity: 5 };

  await transaction(database, () => place(database, order));

  const events = published().map(({ topic, key, value }) => [topic, key, JSON.parse(value) as unknown]);
  assert.deepEqual(events, [["outbox.event.order", order.order_id, order]]);
});

await test("a rollback publishes nothing", async () => {
  const failing = transaction(database, async () => {
    await place(database, { order_id: randomUUID(), sku: "bolt", quantity: 5 });
    throw new Error("the payment failed");
  });

  await assert.rejects(failing, /the payment failed/);
  assert.deepEqual(published(), []);
});

await database.end();
