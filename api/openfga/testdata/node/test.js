import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { CredentialsMethod, FgaApiNotFoundError, FgaApiValidationError, OpenFgaClient } from "@openfga/sdk";

// The ES module of this package works only with a bundler.
const { FGAFilter } = createRequire(process.cwd() + "/")("@auth0/ai");

const fga = new OpenFgaClient({
  apiUrl: process.env.FGA_API_URL,
  credentials: { method: CredentialsMethod.ApiToken, config: { token: process.argv[2] } },
});
fga.storeId = (await fga.createStore({ name: "documents" })).id;
assert.deepEqual((await fga.listStores()).stores.map((s) => s.id), [fga.storeId]);

const users = { directly_related_user_types: [{ type: "user" }, { type: "user", wildcard: {} }] };
const { authorization_model_id: model } = await fga.writeAuthorizationModel({
  schema_version: "1.1",
  type_definitions: [
    { type: "user" },
    {
      type: "doc",
      relations: { owner: { this: {} }, viewer: { union: { child: [{ this: {} }, { computedUserset: { relation: "owner" } }] } } },
      metadata: { relations: { owner: users, viewer: users } },
    },
  ],
});
assert.equal((await fga.readLatestAuthorizationModel()).authorization_model.id, model);

const owner = { user: "user:ann", relation: "owner", object: "doc:plan" };
await fga.write({ writes: [owner, { user: "user:*", relation: "viewer", object: "doc:faq" }, { ...owner, user: "user:bob", object: "doc:pay" }] });
await fga.write({ writes: [owner] }, { conflict: { onDuplicateWrites: "ignore" } });
await assert.rejects(fga.write({ writes: [owner] }), (e) => e instanceof FgaApiValidationError && e.apiErrorCode === "write_failed_due_to_invalid_input");

const check = await fga.check({ ...owner, relation: "viewer" });
assert.equal(check.allowed, true);
assert.equal(check.$response.headers["openfga-authorization-model-id"], model);
const { result } = await fga.batchCheck({ checks: [owner, { ...owner, object: "doc:pay" }] });
assert.deepEqual(result.filter((r) => r.allowed).map((r) => r.request.object), ["doc:plan"]);

const list = { user: "user:ann", relation: "viewer", type: "doc" };
assert.deepEqual((await fga.listObjects(list)).objects.sort(), ["doc:faq", "doc:plan"]);
const streamed = [];
for await (const { object } of fga.streamedListObjects(list)) streamed.push(object);
assert.deepEqual(streamed.sort(), ["doc:faq", "doc:plan"]);
const listed = await fga.listUsers({ object: { type: "doc", id: "faq" }, relation: "viewer", user_filters: [{ type: "user" }] });
assert.deepEqual(listed.users, [{ wildcard: { type: "user" } }]);
assert.deepEqual((await fga.expand({ object: "doc:plan", relation: "owner" })).tree.root.leaf.users.users, ["user:ann"]);
assert.equal((await fga.read()).tuples.length, 3);
assert.equal((await fga.readChanges({ type: "doc" })).changes.length, 3);
await fga.writeAssertions([{ ...owner, expectation: true }], { authorizationModelId: model });
assert.equal((await fga.readAssertions({ authorizationModelId: model })).assertions.length, 1);

// The filter takes the address and its client credentials from the environment.
process.env.FGA_STORE_ID = fga.storeId;
const filter = FGAFilter.create({ buildQuery: (id) => ({ user: "user:ann", relation: "viewer", object: `doc:${id}` }) });
const drafts = Array.from({ length: 120 }, (_, i) => `draft${i}`);
assert.deepEqual(await filter.filter(["plan", "pay", ...drafts, "faq"]), ["plan", "faq"]);

await fga.deleteStore();
await assert.rejects(fga.getStore(), FgaApiNotFoundError);
console.log("ok");
