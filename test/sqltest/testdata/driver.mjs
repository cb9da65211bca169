// Runs the command that the argument names. It reads the command's arguments as JSON, and prints its result as JSON.
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { json } from "node:stream/consumers";

const recipes = new URL("../../../examples/rowfilters/", import.meta.url);
const { Client, PembaError } = createRequire(recipes)("@pemba-authz/client");

const input = await json(process.stdin);
const client = new Client({ urls: [input.url], timeoutMs: 120_000 });
const queryOf = (id) => ({ type: "document", permission: "view", subject: { type: "user", id } });
const columnsOf = (mapping) => Object.fromEntries(Object.entries(mapping).map(([name, c]) => [name, { sql: c.SQL, type: c.Type, template: c.Template }]));

async function* pages(module, close) {
  const { connect, listDocuments } = await import(new URL(module, recipes));
  const db = connect(input.database.URL);
  for (const [user, number] of input.visits) {
    const { total, rows } = await listDocuments(client, db, { type: "user", id: user }, number);
    yield { user, number, total, ids: rows.map((row) => String(row.id)) };
  }
  await close(db);
}

const commands = {
  async *render({ dialect, questions }) {
    for (const { User, Columns, Within } of questions) {
      try {
        const options = { columns: columnsOf(Columns), ...(Within && { within: { column: Within.Column, ids: Within.IDs } }) };
        yield (await client.rowFilter(queryOf(User), options)).sql(dialect, ["first"]);
      } catch (error) {
        if (!(error instanceof PembaError)) throw error;
        yield { error: error.reason };
      }
    }
  },
  async *mistakes({ mappings }) {
    const query = queryOf("0");
    const columns = { id: { sql: "id", type: "text" } };
    for (const wrong of [...mappings.map(columnsOf), ["id"], { id: "id" }, { id: { type: "text", join: "shares" } }]) {
      await assert.rejects(client.rowFilter(query, { columns: wrong }), TypeError);
    }
    for (const wrong of [{ within: undefined }, { within: { column: "org@org", ids: "acme" } }, { limt: 1 }, { tenant: undefined }]) {
      await assert.rejects(client.rowFilter(query, { columns, ...wrong }), TypeError);
    }
    const withoutSql = await client.rowFilter(query, { columns: { id: { type: "text" } } });
    assert.throws(() => withoutSql.sql("sqlite"), TypeError);
    const filter = await client.rowFilter(query, { columns });
    assert.throws(() => filter.sql("oracle"), TypeError);
    assert.throws(() => filter.fold({ in: String }), TypeError);
    assert.throws(() => filter.fold({ in() {}, notIn: String, or: String, and: String }), TypeError);
    await assert.rejects(filter.checkPage([1], Number), TypeError);
  },
  drizzle: () => pages("dist/drizzle.js", (db) => db.$client.end()),
  prisma: () => pages("prisma/dist/list.js", (prisma) => prisma.$disconnect()),
};

const results = [];
for await (const result of commands[process.argv[2]](input)) results.push(result);
console.log(JSON.stringify(results));
