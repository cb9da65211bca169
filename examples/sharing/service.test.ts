// Tests service.ts against a node that was started with "pemba serve --testing --load policy.yaml".
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { test } from "node:test";

process.env.PEMBA_KEY = randomUUID(); // a new key gets a fresh copy of policy.yaml
const { route } = await import("./service.js");

async function status(user: string, method: string, path: string): Promise<number> {
  const [code] = await route(method, path.split("/"), user, "127.0.0.1");
  return code;
}

test("Ben reads only while the plan is shared", async () => {
  assert.equal(await status("ben", "GET", "documents/plan"), 403);
  assert.equal(await status("ann", "PUT", "documents/plan/readers/ben"), 200);
  assert.equal(await status("ben", "GET", "documents/plan"), 200);
  assert.equal(await status("ann", "DELETE", "documents/plan/readers/ben"), 200);
  assert.equal(await status("ben", "GET", "documents/plan"), 403);
});
