// Checks, stores, reads and writes back each value in the table of values_test.go.
import { Client } from "@pemba-authz/client";

const [url, rows] = process.argv.slice(2);
const client = new Client({ urls: [url], timeoutMs: 120_000, readYourWrites: true });
const subject = { type: "user", id: "ida" };

function rejected(error) {
  if (error instanceof TypeError || ["invalid_argument", "failed_precondition"].includes(error.code)) return "error";
  throw error;
}

async function store(tuple) {
  await client.write({ touch: [tuple] });
  return client.check({ object: tuple.object, permission: "has", subject });
}

const results = {};
for (const [type, source] of JSON.parse(rows)) {
  const context = { v: eval(source) };
  const asked = await client.check({ object: { type, id: "asked" }, permission: "has", subject, context }).catch(rejected);

  const object = { type, id: "typescript" };
  const stored = await store({ object, relation: "has", subject, caveat: { name: `${type}_holds`, context } }).catch(rejected);

  let rewritten = "error";
  for await (const tuple of client.readTuples(object)) rewritten = await store(tuple).catch(rejected);

  results[type] = `${asked} ${stored} ${rewritten}`;
}
console.log(JSON.stringify(results));
