import type { ClientBase } from "pg";

/** The payload of an OrderPlaced event. */
export interface Order {
  order_id: string;
  sku: string;
  quantity: number;
}

export function requiredEnv(name: string): string {
  const value = process.env[name];
  if (!value) {
    throw new Error(`set the environment variable ${name}`);
  }
  return value;
}

/** Commits if `work` succeeds, and rolls back if it throws. Nothing else may use the client meanwhile. */
export async function transaction<T>(database: ClientBase, work: () => Promise<T>): Promise<T> {
  await database.query("BEGIN");
  try {
    const result = await work();
    await database.query("COMMIT");
    return result;
  } catch (error) {
    await database.query("ROLLBACK");
    throw error;
  }
}
