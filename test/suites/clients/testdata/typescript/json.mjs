// Tests of the values that only JavaScript has. values_test.go has those that all clients share.
import assert from "node:assert/strict";
import { test } from "node:test";
import { runInNewContext } from "node:vm";
import { Client } from "@pemba-authz/client";

const object = { type: "document", id: "json" };
const subject = { type: "user", id: "json" };

let lastRequest;
const client = new Client({
  urls: [process.env.PEMBA_URL],
  timeoutMs: 120_000,
  fetch(url, request) {
    lastRequest = JSON.parse(request.body);
    return fetch(url, request);
  },
});
const check = (context) => client.check({ object, permission: "view", subject, context });
const withoutPrototype = (properties) => Object.assign(Object.create(null), properties);

test("sends plain objects and dates of any origin", async () => {
  const shared = { a: 1 };
  for (const [v, want] of [
    [runInNewContext("({ a: [new Date(0)] })"), '{"a":["1970-01-01T00:00:00.000Z"]}'],
    [withoutPrototype({ a: 1 }), '{"a":1}'],
    [Object.setPrototypeOf({ a: 1 }, withoutPrototype()), '{"a":1}'],
    [{ get a() { return 1; }, b: undefined }, '{"a":1}'],
    [{ constructor: 1, toJSON: 2, then: 3, ["__proto__"]: 4 }, '{"constructor":1,"toJSON":2,"then":3,"__proto__":4}'],
    [[shared, shared], '[{"a":1},{"a":1}]'],
  ]) {
    await check({ v });
    assert.equal(lastRequest.contextJson, `{"v":${want}}`);
  }
});

test("names the field that it rejects, and says what to pass", async () => {
  const cycle = {};
  cycle.self = cycle;

  for (const [v, message] of [
    [{ a: [1, Promise.resolve()] }, /^context\.v\.a\[1\] is a promise; await it/],
    [new (class Entity { get a() { return 1; } })(), /^context\.v is an instance of Entity; pass a plain object/],
    [runInNewContext("new Map()"), /instance of Map/],
    [Object(1n), /instance of BigInt/],
    [Object.create({ a: 1 }), /not a plain object/],
    [Object.create(withoutPrototype({ a: 1 })), /not a plain object/],
    [{ [Symbol.toStringTag]: "Date" }, /not a plain object/],
    [{ *[Symbol.iterator]() {} }, /not a plain object/],
    [Object.defineProperty({}, "a", { value: 1 }), /^context\.v\.a is not enumerable/],
    [{ toJSON: () => 1 }, /^context\.v\.toJSON is a function/],
    [new Array(1), /^context\.v\[0\] is undefined/],
    [Symbol(), /is a symbol/],
    [Infinity, /pass a finite number/],
    [cycle, /^context\.v\.self.* contains itself/],
  ]) {
    await assert.rejects(check({ v }), { name: "TypeError", message });
  }

  await assert.rejects(check(Promise.resolve({})), /context is a promise/);
  await assert.rejects(check([]), /context is an instance of Array; pass a plain object$/);
});

test("reads large integers as bigints, and nothing else", async () => {
  const metadata = {
    integers: [2 ** 53 - 1, 2n ** 53n, { ["__proto__"]: -(2n ** 63n) }],
    doubles: [2 ** 60, 0.12345678901234568, 1e-300],
    "9007199254740993": ["\\", '" 9007199254740993 "', "9007199254740993", null],
  };
  const { consistencyToken } = await client.decide({ object, permission: "view", subject }, { consistency: "latest" });
  await client.write({ touch: [{ object, relation: "owner", subject }], metadata });

  for await (const event of client.watch({ startToken: consistencyToken })) {
    assert.deepEqual(event.metadata, metadata);
    break;
  }
});

test("call rejects an instance of a class, because a filter without its getters would match more tuples", async () => {
  class Filter {
    type = "document";
    get id() { return "json"; }
  }
  await assert.rejects(client.call("TupleService/Read", { filter: new Filter() }), /request\.filter is an instance of Filter/);
});

test("call sends a bigint as a string, even if it has toJSON", async (t) => {
  BigInt.prototype.toJSON = function () { return Number(this); };
  t.after(() => delete BigInt.prototype.toJSON);

  await client.call("PermissionService/Check", { object: { type: "document", id: 2n ** 53n + 1n }, permission: "view", subject });
  assert.equal(lastRequest.object.id, "9007199254740993");
});
