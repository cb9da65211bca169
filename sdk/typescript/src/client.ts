import { randomUUID } from "node:crypto";
import { isConclusive, noDecision, PembaError, unknownOutcome } from "./errors.js";
import { Merger, type Scope } from "./merge.js";
import * as model from "./model.js";
import type { Answer, Check, Consistency, Filter, ObjectQuery, Result, Subject, SubjectQuery, Tuple } from "./model.js";
import { search, type SearchOptions, type SearchPage } from "./search.js";
import { WriteTokens } from "./tokens.js";
import { Transport, type Call } from "./transport.js";
import type * as wire from "./wire.js";

/** How long a watch or a deletion waits for a message. A watch gets one at least every five seconds. */
const IDLE_TIMEOUT_MS = 20_000;

export interface Config {
  /** The nodes of one cluster, such as "https://10.0.0.1:50051". The client uses one of them until it fails. */
  readonly urls: readonly string[];
  /** The client's key, as printed by "pemba key create". */
  readonly key?: string;
  /** Allows sending the key without TLS to another machine. */
  readonly insecure?: boolean;
  /** The tenant of calls that name none. The default is "default". */
  readonly tenant?: string;
  /** Limits a call with all its attempts, and the time that a list waits for more results. The default is 5,000. */
  readonly timeoutMs?: number;
  /** Makes reads without a consistency include all acknowledged writes of this client. */
  readonly readYourWrites?: boolean;
  /** Whether concurrent checks share requests. The default is true. */
  readonly merge?: boolean;
  /** Replaces the global fetch, for example to present a certificate or to trace requests. */
  readonly fetch?: typeof fetch;
}

export interface CallOptions {
  readonly tenant?: string;
  /** Ends the call with the code "canceled". A change that was already sent ends with the reason UNKNOWN_OUTCOME. */
  readonly signal?: AbortSignal;
}

export interface ReadOptions extends CallOptions {
  /** The default is "any", unless readYourWrites is set. */
  readonly consistency?: Consistency;
}

export interface QueryOptions extends ReadOptions {
  /** Tuples that this call treats as if they were stored. */
  readonly contextual?: readonly Tuple[];
}

/** An atomic change of up to 10,000 tuples. */
export interface Write {
  /** Tuples to add. The write fails if one of them exists. */
  readonly create?: readonly Tuple[];
  /** Tuples to add, or whose caveat and expiry to replace. */
  readonly touch?: readonly Tuple[];
  /** Tuples to delete. They need not exist. */
  readonly delete?: readonly Tuple[];
  /** Tuples to touch. All other tuples with the same object and relation are deleted. */
  readonly replace?: readonly Tuple[];
  /** The write fails unless each of these filters matches a tuple. */
  readonly ifMatch?: readonly Filter[];
  /** The write fails if one of these filters matches a tuple. */
  readonly ifAbsent?: readonly Filter[];
  /** The write fails if one of its tuples was written or deleted after this consistency token. */
  readonly ifUnchangedSince?: string;
  /** Watches return this value with the changes. */
  readonly metadata?: model.Context;
  /** One line for the audit trail. */
  readonly reason?: string;
  /** A UUIDv7, such as the requestId of an error with the reason UNKNOWN_OUTCOME. By default, the client makes one. */
  readonly requestId?: string;
}

/** What a write has done. Use the counts to notice, for example, that a revocation found nothing to delete. */
export interface WriteResult {
  readonly token: string;
  readonly created: number;
  readonly changed: number;
  readonly deleted: number;
  readonly unchanged: number;
}

/** All changes of one revision. Pass its token as "from" to resume a watch after it. */
export interface Revision {
  readonly token: string;
  readonly changes: readonly { readonly deleted: boolean; readonly tuple: Tuple }[];
  readonly schemaChanged: boolean;
  readonly metadata: model.Context | undefined;
}

export interface Explanation extends Result {
  /** The decision and its reasons, for people. */
  readonly text: string;
  /** The paths, the evaluation tree and the remedies, for programs. */
  readonly details: wire.ExplainResponse;
}

/** A filter for a database. Each object that a subject may access has one of the IDs, or one of the subjects in a relation. */
export interface Candidates {
  readonly ids: readonly string[];
  /** Has a list for each relation in "through". */
  readonly subjects: Readonly<Record<string, readonly Subject[]>>;
}

/** A read whose options have been validated. */
interface Read {
  readonly call: Call;
  readonly request: Scope & { readonly contextualTuples?: object[] };
}

/** A client for one pemba cluster. Create one for the whole program. Calls that get no answer throw a PembaError. */
export class Client {
  readonly #transport: Transport;
  readonly #merger: Merger | undefined;
  readonly #tokens: WriteTokens | undefined;
  readonly #tenant: string;
  readonly #timeoutMs: number;
  /** How far the cluster's clock is ahead of this machine's. A request ID must have the cluster's time. */
  #clockOffsetMs = 0;

  constructor({ urls, key, insecure, tenant = "default", timeoutMs = 5000, readYourWrites, merge = true, fetch: send = fetch, ...rest }: Config) {
    model.refuseUnknown("the configuration", rest);
    if (!(timeoutMs > 0 && timeoutMs < 2 ** 31)) throw new TypeError(`timeoutMs must be positive and below 2^31, but is ${timeoutMs}`);
    this.#transport = new Transport(urls, key, insecure === true, send);
    this.#merger = merge ? new Merger(this.#transport, timeoutMs) : undefined;
    this.#tokens = readYourWrites ? new WriteTokens() : undefined;
    this.#tenant = tenant;
    this.#timeoutMs = timeoutMs;
  }

  /** Reports whether a subject has a permission. A conditional decision is false. */
  async check(check: Check, options: QueryOptions = {}): Promise<boolean> {
    return (await this.decide(check, options)).allowed;
  }

  /** Is like check, but also tells a conditional decision from a denial, and returns the consistency token. */
  async decide(check: Check, options: QueryOptions = {}): Promise<Answer> {
    const item = model.encodeCheck(check);
    return this.#read("PermissionService/Check", options, async ({ call, request }) => {
      if (this.#merger && !call.signal && !request.contextualTuples) return this.#merger.check(request, item);
      const response = await this.#transport.unary<wire.CheckResponse>(call, { ...request, ...item });
      return model.decodeAnswer(response, response.token);
    });
  }

  /** Answers 1 to 1,000 checks at one revision, in their order. If a single check fails, only its result has an error. */
  async batchCheck(checks: readonly Check[], options: QueryOptions = {}): Promise<{ results: Result[]; token: string }> {
    const items = checks.map(model.encodeCheck);
    const { results, token } = await this.#read("PermissionService/BatchCheck", options, ({ call, request }) =>
      this.#transport.unary<wire.BatchCheckResponse>(call, { ...request, items }));
    if (results?.length !== items.length) throw noDecision();
    return { results: results.map(model.decodeResult), token };
  }

  /** Answers a check and says why. With remedies, it also searches for changes that would reverse the decision. */
  async explain(check: Check, { remedies, ...options }: QueryOptions & { remedies?: boolean } = {}): Promise<Explanation> {
    const item = model.encodeCheck(check);
    const details = await this.#read("PermissionService/Explain", options, ({ call, request }) =>
      this.#transport.unary<wire.ExplainResponse>(call, { check: { ...request, ...item }, remedies }));
    return { ...model.decodeResult({ ...details.answer, error: details.error }), text: details.text, details };
  }

  /** Yields the IDs of the objects for which check would be true. It throws if an object cannot be decided. */
  async *listObjects(query: ObjectQuery, options: QueryOptions = {}): AsyncGenerator<string, void> {
    for await (const part of this.#list<wire.ListObjectsResponse>("PermissionService/ListObjects", model.encodeObjectQuery(query), options)) {
      for (const object of part.objects) {
        if (model.decodeAnswer(object, part.token).allowed) yield object.id;
      }
    }
  }

  /**
   * Yields subjects with their decisions. Being listed does not imply access, so test "allowed". The ID "*" stands for
   * all subjects except those that are listed with another decision.
   */
  async *listSubjects(query: SubjectQuery, options: QueryOptions = {}): AsyncGenerator<Answer & { id: string }, void> {
    for await (const part of this.#list<wire.ListSubjectsResponse>("PermissionService/ListSubjects", model.encodeSubjectQuery(query), options)) {
      for (const subject of part.subjects) yield { id: subject.id, ...model.decodeAnswer(subject, part.token) };
    }
  }

  /** Yields the stored tuples that match a filter. */
  async *readTuples(filter: Filter, options: ReadOptions = {}): AsyncGenerator<Tuple, void> {
    for await (const part of this.#list<wire.ReadResponse>("TupleService/Read", { filter: model.encodeFilter(filter) }, options)) {
      yield* part.tuples.map(model.decodeTuple);
    }
  }

  /** Returns a filter that matches at least the permitted objects, or undefined if it would exceed the limit. Most programs use search. */
  async listCandidates(
    query: ObjectQuery,
    { through = [], limit = 10_000, ...options }: QueryOptions & { through?: readonly string[]; limit?: number } = {},
  ): Promise<Candidates | undefined> {
    const fields = { ...model.encodeObjectQuery(query), through, limit };
    // One document is either complete or an error. A stream of candidates has no end mark, so a proxy could shorten it unnoticed.
    const found = await this.#read("PermissionService/ListObjects", options, ({ call, request }) =>
      this.#transport.unary<wire.ListObjectsResponse>(call, { ...request, ...fields })).catch((error: unknown) => {
      if (error instanceof PembaError && error.reason === "RESPONSE_TOO_LARGE") return undefined;
      throw error;
    });
    // Without "through", the node sends a plain list, and a cursor at its end means that the limit has cut it short.
    if (!found || found.tooManyCandidates || found.cursor) return undefined;
    const subjectsOf = (relation: string) => found.candidates.filter((c) => c.relation === relation).map((c) => model.decodeSubject(c.subject!));
    return {
      ids: [...found.objects, ...subjectsOf("")].map((object) => object.id),
      subjects: Object.fromEntries(through.map((relation) => [relation, subjectsOf(relation)])),
    };
  }

  /** Returns one page of the rows of your database on which a subject has a permission; see docs/guides/search.md. */
  search<Row>(query: ObjectQuery, options: SearchOptions<Row>): Promise<SearchPage<Row>> {
    return search(this, query, options);
  }

  /**
   * Changes tuples atomically and durably. If a node fails, the client repeats the request with the same request ID, so it
   * takes effect once. After the reason UNKNOWN_OUTCOME, the change may or may not take effect. After any other error, this
   * call has no effect, but an earlier call with the same request ID may have had one.
   */
  async write(write: Write, options: CallOptions = {}): Promise<WriteResult> {
    const { reason, requestId: givenId, ...change } = write;
    const call: Call = { ...this.#call("TupleService/Write", options), headers: reasonHeader(reason) };
    const request = { tenant: call.tenant, ...encodeWrite(change) };
    for (let mayAdjustClock = !givenId; ; mayAdjustClock = false) {
      const requestId = givenId || newRequestId(Date.now() + this.#clockOffsetMs);
      try {
        const { token, counts } = await this.#transport.unary<wire.WriteResponse>(call, { ...request, requestId });
        if (!token || !counts) throw endedEarly();
        this.#tokens?.record(call.tenant, token);
        const { created, changed, deleted, unchanged } = counts;
        return { token, created: Number(created), changed: Number(changed), deleted: Number(deleted), unchanged: Number(unchanged) };
      } catch (error) {
        if (!(error instanceof PembaError)) throw error;
        if (call.mayHaveApplied && !isConclusive(error)) throw unknownOutcome(error, `repeat the write with the request ID ${requestId}`, requestId);
        // No attempt has taken effect, so a new ID is safe. The error has a time if the node has refused the time in the ID.
        const clusterTime = Date.parse(error.metadata["time"] ?? "");
        if (!mayAdjustClock || Number.isNaN(clusterTime)) throw error;
        this.#clockOffsetMs = clusterTime - Date.now();
      }
    }
  }

  /**
   * Deletes the tuples that match a filter, up to 10,000 of them atomically. A filter with a type but no ID needs "all".
   * A deletion has no request ID, so the client never repeats one that a node may have begun. It throws UNKNOWN_OUTCOME instead.
   */
  async deleteMatching(
    filter: Filter,
    { all, reason, ...options }: CallOptions & { all?: boolean; reason?: string } = {},
  ): Promise<{ deleted: number; token: string }> {
    const method = "TupleService/DeleteMatching";
    const call: Call = { ...this.#call(method, options), timeoutMs: Math.max(this.#timeoutMs, IDLE_TIMEOUT_MS), headers: reasonHeader(reason), repeat: "once" };
    const request = { tenant: call.tenant, filter: model.encodeFilter(filter), all };
    try {
      // A node limits the tuples of one call, so a very large deletion takes several.
      for (let deleted = 0; ; ) {
        let last: wire.DeleteMatchingResponse | undefined;
        for await (last of this.#transport.stream<wire.DeleteMatchingResponse>(call, () => request)) {
          if (last.token) this.#tokens?.record(call.tenant, last.token);
        }
        deleted += Number(last?.deleted);
        if (last?.complete) return { deleted, token: last.token };
        if (!Number(last?.deleted)) throw endedEarly();
      }
    } catch (error) {
      throw error instanceof PembaError && call.mayHaveApplied ? unknownOutcome(error, "repeat the deletion to delete the rest") : error;
    }
  }

  /**
   * Yields whole revisions in order and without gaps, from the token "from" or from now. It resumes after a failure, until
   * the loop or the signal ends it. With heartbeats, it also yields a revision without changes every few seconds.
   */
  async *watch(
    { from, filter, heartbeats, ...options }: CallOptions & { from?: string; filter?: Filter; heartbeats?: boolean } = {},
  ): AsyncGenerator<Revision, void> {
    const call: Call = { ...this.#call("TupleService/Watch", options), timeoutMs: IDLE_TIMEOUT_MS, repeat: "forever" };
    const request = { tenant: call.tenant, filter: filter && model.encodeFilter(filter) };
    // A revision may span several messages, and only the last one has a token. A resumed stream sends it from its beginning.
    let parts: wire.WatchResponse[] = [];
    const resume = () => {
      parts = [];
      return { ...request, from };
    };
    for await (const part of this.#transport.stream<wire.WatchResponse>(call, resume)) {
      parts.push(part);
      if (!part.token) continue;
      const changes = parts.flatMap((p) => p.changes).map((c) => ({ deleted: c.operation === "OPERATION_DELETED", tuple: model.decodeTuple(c.tuple!) }));
      const schemaChanged = parts.some((p) => p.schemaChanged);
      from = part.token;
      parts = [];
      if (changes.length > 0 || schemaChanged || heartbeats) {
        yield { token: part.token, changes, schemaChanged, metadata: part.metadataJson ? JSON.parse(part.metadataJson) : undefined };
      }
    }
  }

  #call(method: string, { tenant = this.#tenant, signal, ...rest }: CallOptions): Call {
    model.refuseUnknown("the argument with the options", rest);
    if (!tenant) throw new TypeError("the name of the tenant is empty");
    return { method, tenant, signal, timeoutMs: this.#timeoutMs };
  }

  /** Runs a read with its consistency. If that is the token of a write and the cluster refuses it, the read runs again with "latest". */
  async #read<T>(method: string, { consistency, contextual = [], ...options }: QueryOptions, run: (read: Read) => Promise<T>): Promise<T> {
    const call = this.#call(method, options);
    const { tenant } = call;
    const tuples = contextual.map(model.encodeTuple);
    const contextualTuples = tuples.length > 0 ? tuples : undefined;
    const runAt = (at: Consistency) => run({ call, request: { tenant, contextualTuples, consistency: model.encodeConsistency(at) } });
    if (consistency !== undefined) return runAt(consistency);
    const token = this.#tokens?.newest(tenant);
    if (!token) return runAt("any");
    try {
      return await runAt({ atLeast: token });
    } catch (error) {
      if (!this.#tokens?.dropIfRefused(tenant, token, error)) throw error;
      return runAt("latest");
    }
  }

  /** Yields the messages of a list. After a failure, the cursor resumes it on another node at the same revision. */
  async *#list<Part extends { cursor: string }>(method: string, fields: object, options: QueryOptions): AsyncGenerator<Part, void> {
    let cursor: string | undefined;
    // Only the first message can refuse the consistency, because the cursor replaces it afterwards.
    let { stream, next } = await this.#read(method, options, async ({ call, request }) => {
      const stream = this.#transport.stream<Part>(call, () => (cursor === "" ? undefined : { ...request, ...fields, cursor }));
      return { stream, next: await stream.next() };
    });
    try {
      for (; !next.done; next = await stream.next()) {
        cursor = next.value.cursor;
        yield next.value;
      }
    } finally {
      await stream.return();
    }
    if (cursor !== "") throw endedEarly();
  }
}

function endedEarly(): PembaError {
  return new PembaError("unavailable", "the response has ended before it was complete");
}

function reasonHeader(reason: string | undefined): Record<string, string> {
  return reason ? { "pemba-reason": encodeURIComponent(reason) } : {};
}

function encodeWrite({ create, touch, delete: remove, replace, ifMatch = [], ifAbsent = [], ifUnchangedSince, metadata, ...rest }: Write) {
  model.refuseUnknown("a write", rest);
  const updates = (operation: string, tuples: readonly Tuple[] = []) => tuples.map((tuple) => ({ operation, tuple: model.encodeTuple(tuple) }));
  return {
    updates: [
      ...updates("OPERATION_CREATE", create), ...updates("OPERATION_TOUCH", touch),
      ...updates("OPERATION_DELETE", remove), ...updates("OPERATION_REPLACE", replace),
    ],
    preconditions: [
      ...ifMatch.map((filter) => ({ tuplesMatch: model.encodeFilter(filter) })),
      ...ifAbsent.map((filter) => ({ tuplesAbsent: model.encodeFilter(filter) })),
      ...(ifUnchangedSince === undefined ? [] : [{ updatesUnchanged: ifUnchangedSince }]),
    ],
    metadataJson: model.encodeContext(metadata),
  };
}

/** Returns a UUIDv7: 12 hexadecimal digits of the time, the version, and the rest of a random UUID. */
function newRequestId(unixMs: number): string {
  const time = Math.floor(unixMs).toString(16).padStart(12, "0");
  return `${time.slice(0, 8)}-${time.slice(8)}-7${randomUUID().slice(15)}`;
}
