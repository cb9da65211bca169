// The driver for the TypeScript client. ../go_driver_test.go describes the commands.
import { AsyncLocalStorage } from "node:async_hooks";
import { readFile } from "node:fs/promises";
import { createInterface } from "node:readline";
import { Client, PembaError } from "@pemba-authz/client";
import { WriteTokens } from "./node_modules/@pemba-authz/client/dist/esm/tokens.js";

let client;
let edgeConfig = {};
let gatewayToken;
const traceparent = new AsyncLocalStorage();
const userOf = (id) => ({ type: "user", id });
const removalText = ({ deletedTuples, keptTuples, consistencyToken }) =>
  `deleted=${deletedTuples.map((t) => t.object.id)} kept=${keptTuples.map((k) => k.tuple.object.id)} ${consistencyToken}`;
const documentOf = (id) => ({ type: "document", id });
const checkOf = (user, text) => ({ object: documentOf(text.split("/")[0]), permission: text.split("/")[1], subject: userOf(user) });
const filterOf = ({ subject, ...rest }) => ({ ...rest, ...(subject && { subjectType: subject.type }), ...(subject?.id && { subjectId: subject.id }) });
const viewer = (document, user) => ({ object: documentOf(document), relation: "viewer", subject: userOf(user) });

function describe(error) {
  if (error instanceof TypeError) return "refused";
  if (!(error instanceof PembaError)) throw error;
  return `error ${error.reason ?? ""}`.trim();
}

function keyOf(text) {
  if (text.startsWith("@")) return async () => (await readFile(text.slice(1), "utf8")).trim();
  return text === "-" ? undefined : text;
}

async function sorted(items, text) {
  const texts = [];
  for await (const item of items) texts.push(text(item));
  return texts.sort().join(" ");
}

const columns = { id: { type: "text" }, "folder@folder": { type: "text" } };
const idOf = (row) => row.split("/")[0];
let lastFilter;

function matches(filter, row) {
  const has = (column, ids) => ids.includes(row.split("/")[column === "id" ? 0 : 1]);
  return filter.fold({ in: has, notIn: (column, ids) => !has(column, ids), or: (parts) => parts.some(Boolean), and: (parts) => parts.every(Boolean) });
}

const commands = {
  connect(tenant, seconds, key, ...addrs) {
    const urls = addrs.map((addr) => (addr.includes("/") ? addr : `http://${addr}`));
    const headers = () => ({ traceparent: traceparent.getStore(), "X-Gateway-Token": gatewayToken });
    client = new Client({ urls, tenant, timeoutMs: 1000 * seconds, key: keyOf(key), headers, readYourWrites: true, merge: true, ...edgeConfig });
    return "ok";
  },
  edge(addr, key) {
    edgeConfig = { edge: addr === "-" ? undefined : `http://${addr}`, edgeKey: keyOf(key) };
    return "ok";
  },
  gateway(token) {
    gatewayToken = token;
    return "ok";
  },
  async expand(document) {
    await client.call("PermissionService/Expand", { object: documentOf(document), permission: "view" });
    return "ok";
  },
  async check(document, permission, user, hour) {
    const response = await client.decide({ ...checkOf(user, `${document}/${permission}`), context: hour && { hour: Number(hour) } });
    return `${response.decision} ${response.allowed}`;
  },
  async checks(user, ...texts) {
    return (await Promise.all(texts.map((text) => client.check(checkOf(user, text)).catch(describe)))).join(", ");
  },
  async tagged(user, ...documents) {
    const check = (id) => client.check(checkOf(user, `${id}/view`), { headers: { "x-request-id": `req-${id}` } }).catch(describe);
    return (await Promise.all(documents.map(check))).join(", ");
  },
  traced: (parent, document, user) => traceparent.run(parent, async () => String(await client.check(checkOf(user, `${document}/view`)))),
  async empty() {
    const batch = await client.batchCheck([]);
    const { created, deleted, consistencyToken: token } = await client.write({ touch: [] });
    const guarded = await client.write({ ifAbsent: [documentOf("none")] }).then(() => "accepted", describe);
    return `${batch.results.length} ${batch.consistencyToken ?? "none"}, +${created} -${deleted} ${token ?? "none"}, ${guarded}`;
  },
  async many(user, count) {
    const { results, consistencyToken: token } = await client.batchCheck(Array.from({ length: Number(count) }, (_, i) => checkOf(user, `d${i}/view`)));
    return `${results.length} ${results.filter((result) => result.allowed).length} ${token ?? "none"}`;
  },
  async batch(user, ...texts) {
    const { results } = await client.batchCheck(texts.map((text) => checkOf(user, text)));
    return results.map((result) => (result.error && !result.allowed ? describe(result.error) : result.allowed)).join(", ");
  },
  async explain(document, user) {
    const { decision, text } = await client.explain(checkOf(user, `${document}/view`));
    return `${decision} ${text.split("\n")[0]}`;
  },
  async authorized(operation, document, user, actor, hour, contextual, ...texts) {
    try {
      const { created, deleted, consistencyToken: token } = await client.write({
        ...(operation !== "-" && { [operation]: [viewer(document, user)] }),
        ifAllowed: texts.map((text) => ({ ...checkOf(actor, text), context: hour === "-" ? undefined : { hour: Number(hour) } })),
        contextualTuples: contextual === "-" ? [] : [viewer(contextual, actor)],
      });
      return `+${created} -${deleted} ${token}`;
    } catch (error) {
      if (error.reason !== "NOT_ALLOWED") throw error;
      return `${describe(error)} ${error.field}`;
    }
  },
  async write(operation, document, user, absent) {
    const write = { [operation]: [viewer(document, user)], ifAbsent: absent && [documentOf(absent)] };
    const { created, deleted, consistencyToken: token } = await client.write(write);
    return `+${created} -${deleted} ${token}`;
  },
  async purge(id) {
    const { deletedCount: deleted, consistencyToken: token } = await client.deleteMatching(id ? documentOf(id) : { type: "document" });
    return `-${deleted} ${token}`;
  },
  async request(method, text) {
    const request = JSON.parse(text);
    if (text.includes("null") || request.allowEpochExpiry) {
      await client.call(`${method === "Check" ? "Permission" : "Tuple"}Service/${method}`, request);
    } else if (method === "Write") {
      const [{ operation, tuple }] = request.updates;
      await client.write({ [operation.replace("OPERATION_", "").toLowerCase()]: [{ ...tuple, expireTime: new Date(tuple.expireTime) }] });
    } else if (method === "Watch") {
      for await (const _ of client.watch({ filter: filterOf(request.filter), heartbeats: true })) break;
    } else {
      await client.deleteMatching(filterOf(request.filter), { allowBroadFilter: request.allowBroadFilter });
    }
    return "ok";
  },
  remove: async (type, id, mode) => removalText(await client.deleteObject({ type, id }, { dryRun: mode === "dry", allowAccessGain: mode === "gain" })),
  objects: (user) => sorted(client.listObjects({ type: "document", permission: "view", subject: userOf(user) }), (id) => id),
  subjects: (id) =>
    sorted(client.listSubjects({ object: documentOf(id), permission: "view", subjectType: "user" }), (s) => `${[s.id, ...s.excludedIds].join("-")}=${s.decision}`),
  async list(text) {
    const { tenant, token, type, id, permission, subjectType, subjectId, context, limit, conditional, errors } = JSON.parse(text);
    const [object, subject] = [{ type, id }, { type: subjectType, id: subjectId }];
    const [method, query] = !id ? ["listObjects", { type, permission, subject, context }]
      : !subjectId ? ["listSubjects", { object, permission, subjectType, context }] : ["listPermissions", { object, subject, context }];
    const include = conditional || errors ? { includeConditional: conditional, includeErrors: errors } : undefined;
    const options = { tenant, consistency: { atLeast: token }, ...include };
    const response = { results: [], omitted: 0, missing: [] };
    const add = (r) => response.results.push(r.id ? { id: r.id, outcome: r.decision ?? "error", excluded: r.excludedIds } : { id: r, outcome: "allowed" });
    if (!limit && (!include || !subjectId)) {
      for await (const result of await client[method](query, options)) add(result);
      return JSON.stringify(response);
    }
    let page;
    do {
      page = await client[`${method}Page`](query, permission ? { ...options, limit, cursor: page?.cursor } : options);
      page.results.forEach(add);
      response.omitted += page.omittedCount;
      response.missing.push(...page.missingContext);
    } while (page.cursor);
    return JSON.stringify(response);
  },
  read: (id) => sorted(client.readTuples(documentOf(id)), (t) => `${t.relation}/${t.subject.id}/${t.caveat?.name ?? ""}`),
  async filter(user, context, ...rows) {
    const contextual = [{ object: documentOf("lent"), relation: "viewer", subject: userOf(user) }];
    const query = { type: "document", permission: "view", subject: userOf(user), context: JSON.parse(context) };
    lastFilter = await client.rowFilter(query, { columns, contextualTuples: contextual });
    return [...rows.filter((row) => matches(lastFilter, row)), ...lastFilter.missingContext.map((name) => `${name}?`)].join(" ");
  },
  page: async (...rows) => (await lastFilter.checkPage(rows, idOf)).join(" "),
  async watch(from, count) {
    const revisions = [];
    for await (const { changes } of client.watch({ startToken: from })) {
      revisions.push(`+${changes.filter((c) => !c.deleted).length} -${changes.filter((c) => c.deleted).length}`);
      if (revisions.length === Number(count)) return revisions.join(", ");
    }
  },
  skew(seconds) {
    Date.now = () => new Date().getTime() + 1000 * seconds;
    return "ok";
  },
  elapse(seconds) {
    const now = performance.now.bind(performance);
    performance.now = () => now() + 1000 * seconds;
    return "ok";
  },
  newest(...recorded) {
    const tokens = new WriteTokens();
    for (const token of recorded) tokens.record("tenant", token);
    return tokens.all("tenant").join(" ");
  },
  async invalid() {
    const [check, tuple] = [checkOf("ann", "plan/view"), viewer("plan", "ann")];
    for (const misuse of [
      () => new Client({ urls: ["http://127.0.0.1:1"], readYourWrite: true }),
      () => new Client({ urls: ["127.0.0.1:1"] }),
      () => new Client({ urls: ["http://127.0.0.1.example.com"], key: "secret" }),
      () => new Client({ urls: ["http://127.0.0.1:1"], edge: "127.0.0.1:2" }),
      () => new Client({ urls: ["http://127.0.0.1:1"], edge: ["http://127.0.0.1:2"] }),
      () => new Client({ urls: ["http://127.0.0.1:1"], edge: "http://127.0.0.1:2", edgeKey: "a\nb" }),
      () => client.check(check, { consistancy: "latest" }),
      () => client.check({ ...check, consistency: "latest" }),
      () => client.check(check, { consistency: { at_least: "token" } }),
      () => client.check(check, { consistency: { atLeast: undefined } }),
      () => client.check(check, { consistency: null }),
      () => client.check(check, { tenant: "" }),
      () => new Client({ urls: ["http://127.0.0.1:1"], tenant: undefined }),
      () => client.check(check, { tenant: undefined }),
      () => client.check(check, { tenant: null }),
      () => client.batchCheck([], { tenant: undefined }),
      () => client.batchCheck([], { consistency: { atLeast: undefined } }),
      () => client.write({}, { tenant: undefined }),
      () => client.explain(check, { tenant: undefined }),
      () => client.review({ wholeTenant: true }, { tenant: undefined }),
      () => client.deleteMatching(documentOf("plan"), { tenant: undefined }),
      () => client.watch({ tenant: undefined }).next(),
      () => client.rowFilter({ type: "document", permission: "view", subject: userOf("ann") }, { columns, tenant: undefined }),
      () => client.check(check, { headers: { Authorization: "Bearer other" } }),
      () => client.check(check, { headers: { "pemba-tenant": "other" } }),
      () => client.check(check, { headers: { "content-length": "0" } }),
      () => client.check(check, { headers: { "x-request-id": "a\r\nb: c" } }),
      () => client.check(check, { headers: { "a b": "c" } }),
      () => client.check(check, { headers: new Headers({ "x-request-id": "a" }) }),
      () => new Client({ urls: ["http://127.0.0.1:1"], headers: async () => ({}) }).check(check),
      () => client.check(check, { contextualTuples: tuple }),
      () => client.check(check, { contextualTuples: new Set([tuple]) }),
      () => client.check({ ...check, context: { hour: NaN } }),
      ...[undefined, null, [], check, [undefined], [{ ...check, tenant: "other" }]].map((ifAllowed) => () => client.write({ touch: [tuple], ifAllowed })),
      ...[{ ifExists: [] }, { ifAbsent: [] }, { ifUnchangedSince: undefined }].map((condition) => () => client.write({ touch: [tuple], ...condition })),
      () => client.watch({ startToken: "", heartbeats: true }).next(),
      () => client.write({ touch: [tuple] }, { ifAllowed: [check] }),
      () => client.write({ touch: [tuple], contextualTuples: [tuple] }),
      () => client.deleteMatching(documentOf("plan"), { ifAllowed: [check] }),
      () => client.deleteObject(documentOf("plan"), { ifAllowed: [check] }),
      () => client.write({ touch: [{ ...tuple, expiry: new Date() }] }),
      () => client.write({ touch: [{ ...tuple, expireTime: 2_000_000_000 }] }),
      () => client.write({ touch: [{ ...tuple, expireTime: 0 }] }),
      () => client.write({ touch: [{ ...tuple, caveat: { name: "on_duty", contxt: {} } }] }),
      () => client.write({ touch: [tuple], remove: [viewer("plan", "ben")] }),
      () => client.deleteMatching({ type: "document", id: "plan", relation: undefined }),
      () => client.deleteMatching({ type: "document", id: "plan", subject: userOf("ann") }),
      () => client.readTuples({ type: "document" }, { limit: 1 }).next(),
      () => client.watch({ form: "token" }).next(),
      () => client.rowFilter({ type: "document", permission: "view", subject: userOf("ann") }, { columns, cursor: "" }),
    ]) {
      if ((await Promise.resolve().then(misuse).catch(describe)) !== "refused") return `accepted ${misuse}`;
    }
    // An invalid check must not fail the other checks in its merged request.
    const [neighbor, misuse] = await Promise.all([check, { ...check, object: documentOf(1n) }].map((c) => client.check(c).catch(describe)));
    if (neighbor !== false || misuse !== "refused") return `merged ${neighbor} ${misuse}`;
    // Without a request ID, a retried write could take effect twice.
    const offline = new Client({ urls: ["http://127.0.0.1:1"], fetch: async () => new Response("{}") });
    const { requestId } = await offline.write({ touch: [tuple], requestId: "" }).catch((error) => error);
    return requestId ? "refused" : "sent an empty request ID";
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const [name, ...args] = line.trim().split(" ");
  console.log(await Promise.resolve().then(() => commands[name](...args)).catch(describe));
}
