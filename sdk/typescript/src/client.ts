import { renumber, split } from "./batch.js";
import { validateColumns } from "./columns.js";
import { isConclusive, isRejectedToken, lostWrites, noDecision, PembaError, unknownOutcome } from "./errors.js";
import { encodeRequest, findMethod, lookUp, withField } from "./general.js";
import { addHeaders, type CallHeaders } from "./headers.js";
import { sendWithFetch, type Send } from "./http.js";
import { decodeListed, decodePage, type ListResult, type ListOptions, type ListPage, type PageOptions } from "./list.js";
import { Merger } from "./merge.js";
import { decodeRemoval, type DeleteObjectResult } from "./removal.js";
import * as model from "./model.js";
import type {
  BatchCheckResponse, Check, CheckResult, Consistency, Filter, ObjectQuery, PermissionQuery, Result, ReviewQuery, SubjectQuery, Tuple,
} from "./model.js";
import type { CallOptions, QueryOptions, ReadOptions } from "./options.js";
import { encodeWithin, RowFilter, type RowFilterOptions } from "./row-filter.js";
import { WriteTokens } from "./tokens.js";
import { Transport, type Call, type Key } from "./transport.js";
import type * as wire from "./wire.js";

const DEFAULT_TIMEOUT_MS = 5000;

/** How long a watch or a deletion waits for a message by default. A watch receives a message at least every five seconds. */
const IDLE_TIMEOUT_MS = 20_000;

/** The default timeout for review and deleteObject. A node may work on a review for 20 seconds, and hedging starts after half of the timeout. */
const REVIEW_TIMEOUT_MS = 60_000;

/** The paths at which a read's result can hold its consistency token: in a response, an explanation or an opened stream. */
const TOKEN_PATHS = ["consistencyToken", "result.consistencyToken", "first.value.consistencyToken"];

/** @internal The behavior that differs between the package's entry points. */
export interface Runtime {
  readonly send: Send;
  /**
   * Whether concurrent checks may share a request. Serverless edge runtimes cancel a request's work when it ends, so other requests cannot
   * wait for that work.
   */
  readonly canMerge: boolean;
}

export interface Config {
  /** The URLs of the nodes of one cluster, such as "https://10.0.0.1:50051". The client uses one of them until it fails. */
  readonly urls: readonly string[];
  /** The client's key, as printed by "pemba key create". A function is called for each attempt, so it should cache a token that is expensive to get. */
  readonly key?: Key;
  /**
   * The URL of an edge, which is a read-only node such as a sidecar. PermissionService calls go to the edge first. They fall back to the
   * cluster if the edge cannot serve them, is stale or not ready, or times out. Other errors from the edge are final. See
   * docs/guides/edge.md.
   */
  readonly edge?: string | undefined;
  /**
   * The key for the edge, which has its own keys file. By default, no key is sent to the edge. The cluster's key is never sent there, and
   * the only headers forwarded are x-request-id, traceparent, tracestate and user-agent.
   */
  readonly edgeKey?: string | undefined;
  /** Returns extra headers, such as traceparent. It is called once for each call, in the caller's context. */
  readonly headers?: () => CallHeaders | undefined;
  /** Allows sending the key without TLS to another machine. */
  readonly insecure?: boolean;
  /** The tenant for calls that do not specify one. The default is "default". Passing undefined is an error. */
  readonly tenant?: string;
  /** The timeout for a whole call, including retries. For a list, it limits each wait for more results. The default is 5,000. */
  readonly timeoutMs?: number;
  /** Makes reads that specify no consistency see all of this client's acknowledged writes. */
  readonly readYourWrites?: boolean;
  /**
   * Combines concurrent checks that have the same key and headers into batch requests. It works only in Node.js, and is ignored if both a
   * key function and an edge are set.
   */
  readonly merge?: boolean;
  /** A custom fetch for requests to the cluster, for example to use a proxy or a client certificate. It replaces node:http or the global fetch. */
  readonly fetch?: typeof fetch;
  /**
   * A custom fetch for requests to the edge. The "fetch" option is not used there, because it may add the cluster's credentials. Required
   * if "fetch" is set and the edge uses https.
   */
  readonly edgeFetch?: typeof fetch;
}

export interface GeneralOptions extends ReadOptions {
  /** A one-line reason to record in the audit trail. */
  readonly reason?: string;
}

type ResponseOf<Name> = Name extends keyof wire.Responses ? wire.Responses[Name] : unknown;

/** A method of pemba.v1, or the full name of a method in another package, such as "pemba.iam.v1.AdminService/GetRole". */
type MethodName = keyof wire.Responses | `pemba.${string}`;

/** An atomic change of up to 10,000 tuples. */
export interface Write {
  /** Tuples to add. The write fails if one of them exists. */
  readonly create?: readonly Tuple[];
  /** Tuples to add or update. An existing tuple gets the new caveat and expiry. */
  readonly touch?: readonly Tuple[];
  /** Tuples to delete. They need not exist. */
  readonly delete?: readonly Tuple[];
  /** Tuples to touch. All other tuples with the same object and relation are deleted. */
  readonly replace?: readonly Tuple[];
  /** The write fails unless each of these filters matches a tuple. An empty list is an error. */
  readonly ifExists?: readonly Filter[] | undefined;
  /** The write fails if one of these filters matches a tuple. An empty list is an error. */
  readonly ifAbsent?: readonly Filter[] | undefined;
  /** The write fails if one of its tuples was written or deleted after this consistency token. */
  readonly ifUnchangedSince?: string;
  /**
   * The write commits only if each of these checks is allowed immediately before the write. A denied or conditional check throws the
   * reason NOT_ALLOWED. The key needs the scope "check", too. Passing undefined or an empty list is an error, because it would check nothing.
   */
  readonly ifAllowed?: readonly Check[];
  /** Tuples that the checks in ifAllowed treat as stored. They are not written. */
  readonly contextualTuples?: readonly Tuple[];
  /** A value that watches receive along with the changes. */
  readonly metadata?: model.Context;
  /** A one-line reason to record in the audit trail. */
  readonly reason?: string;
  /** A UUIDv7, such as the requestId of an error with the reason UNKNOWN_OUTCOME. By default, the client generates one. */
  readonly requestId?: string;
}

/** The result of a write. Use the counts to detect, for example, that a revocation found nothing to delete. */
export interface WriteResult {
  /** The consistency token of the write, or undefined if the write was empty. */
  readonly consistencyToken: string | undefined;
  readonly created: number;
  readonly changed: number;
  readonly deleted: number;
  readonly unchanged: number;
}

export interface DeleteMatchingResult {
  readonly deletedCount: number;
  readonly consistencyToken: string;
}

type Operation = "create" | "touch" | "delete" | "replace";

/** A write that the compiler knows to be nonempty. Its result always has a token. */
type NonEmptyWrite = Write & { [Name in Operation]: Readonly<Record<Name, readonly [Tuple, ...Tuple[]]>> }[Operation];

/** All changes of one revision. Pass its consistencyToken as startToken to resume a watch after it. */
export interface Revision {
  readonly consistencyToken: string;
  readonly changes: readonly { readonly deleted: boolean; readonly tuple: Tuple }[];
  readonly schemaChanged: boolean;
  readonly metadata: model.Context | undefined;
}

export interface Explanation extends Result {
  /** A short human-readable explanation, as printed by "pemba why". */
  readonly summary: string;
  /** The summary, followed by the whole evaluation. */
  readonly text: string;
  /** The paths, the evaluation tree and the remedies, in machine-readable form. Their structure is beta, and may change in a minor release. */
  readonly details: wire.ExplainResponse;
}

/** A read whose options have been validated. */
interface Read {
  readonly call: Call;
  readonly request: { readonly tenant: string; readonly consistency: object; readonly contextualTuples: object[] | undefined };
}

/** A stream whose first message has arrived. */
interface Opened<Message> {
  readonly stream: AsyncGenerator<Message, void>;
  readonly first: IteratorResult<Message, void>;
}

/** A client for one pemba cluster. Create one for the whole program. Failed calls throw a PembaError. */
export class Client {
  /** @internal */
  static readonly runtime: Runtime = { send: sendWithFetch, canMerge: false };

  readonly #transport: Transport;
  readonly #merger: Merger | undefined;
  readonly #tokens: WriteTokens | undefined;
  readonly #tenant: string;
  readonly #timeoutMs: number | undefined;
  readonly #headers: Config["headers"];
  /** How far the cluster's clock is ahead of the local clock. The timestamp in a request ID must match the cluster's clock. */
  #clockOffsetMs = 0;

  constructor(config: Config) {
    const { urls, key, edge, edgeKey, headers, insecure, tenant: _, timeoutMs, readYourWrites, merge, fetch: custom, edgeFetch, ...rest } = config;
    model.rejectUnknown("the configuration", rest);
    if (headers !== undefined && typeof headers !== "function") throw new TypeError("the headers of a client must be a function that returns them");

    const { send, canMerge } = new.target.runtime;
    const sendWith = (given: typeof fetch | undefined): Send => (given ? (request) => sendWithFetch(request, given) : send);
    this.#transport = new Transport(urls, key, insecure === true, sendWith(custom), { url: edge, key: edgeKey, send: sendWith(edgeFetch) });
    if (custom && !edgeFetch && edge?.startsWith("https:")) {
      throw new TypeError("fetch applies only to the cluster; also set edgeFetch to a function that trusts the edge's certificate");
    }

    // Merging calls the key function, which may depend on the cluster. Queries to the edge must work while the cluster is down.
    const defersKey = typeof key === "function" && this.#transport.edge !== undefined;
    this.#merger = merge && canMerge && !defersKey ? new Merger(this.#transport) : undefined;
    this.#tokens = readYourWrites ? new WriteTokens() : undefined;
    this.#tenant = tenantOf(config, "default");
    this.#timeoutMs = validateTimeout(timeoutMs);
    this.#headers = headers;
  }

  /** Reports whether a subject has a permission on an object. It returns false for a conditional decision. */
  async check(check: Check, options: QueryOptions = {}): Promise<boolean> {
    return (await this.decide(check, options)).allowed;
  }

  /** Like check, but distinguishes a conditional decision from a denial, and also returns the consistency token. */
  async decide(check: Check, options: QueryOptions = {}): Promise<CheckResult> {
    const item = model.encodeCheck(check);
    return this.#read("PermissionService/Check", options, async ({ call, request }) => {
      const merged = this.#merger && !call.signal && !call.skipsEdge && !request.contextualTuples && (await this.#merger.check(call, request, item));
      if (merged) return merged;
      const response = await this.#transport.unary<wire.CheckResponse>(call, { ...request, ...item });
      return model.decodeCheckResult(response, response.consistencyToken);
    });
  }

  /**
   * Evaluates any number of checks at one revision, and returns the results in order. If one check fails, only its result has an error. An
   * empty batch returns no token.
   */
  async batchCheck(checks: readonly Check[], options: QueryOptions = {}): Promise<BatchCheckResponse> {
    const [first, ...others] = split(checks.map(model.encodeCheck));
    const sendBatch = async ({ call, request }: Read, items: object[]) => {
      const response = await this.#transport.unary<wire.BatchCheckResponse>(call, { ...request, items });
      if (response.results?.length !== items.length || !response.consistencyToken) throw noDecision();
      return response;
    };

    const method = "PermissionService/BatchCheck";
    if (!first) {
      // Validate the options even for an empty batch, so that a bug shows up before there is any data.
      const { consistency = "any" } = options;
      return this.#read(method, { ...options, consistency }, async () => ({ results: [], consistencyToken: undefined }));
    }

    const { call, request, results, consistencyToken } = await this.#read(method, options, async (read) => ({ ...read, ...(await sendBatch(read, first)) }));
    for (const items of others) {
      const response = await sendBatch({ call, request: { ...request, consistency: { exactly: consistencyToken } } }, items);
      results.push(...response.results);
    }
    return { results: results.map((result, i) => model.decodeResult(renumber(result, i))), consistencyToken };
  }

  /** Evaluates a check and explains the decision. With includeRemedies, it also searches for changes that would reverse the decision. */
  async explain(check: Check, { includeRemedies, ...options }: QueryOptions & { includeRemedies?: boolean } = {}): Promise<Explanation> {
    const item = model.encodeCheck(check);
    const details = await this.#read("PermissionService/Explain", options, ({ call, request }) =>
      this.#transport.unary<wire.ExplainResponse>(call, { check: { ...request, ...item }, includeRemedies }));
    return { ...model.decodeResult({ ...details.result, error: details.error }), summary: details.summary?.text ?? "", text: details.text, details };
  }

  /** Returns the permissions of an object for which check would be true, in the order of the schema. It throws if one cannot be decided. */
  async listPermissions(query: PermissionQuery, options: QueryOptions = {}): Promise<string[]> {
    const { results } = await this.listPermissionsPage(query, options);
    return results.filter((permission) => permission.allowed).map((permission) => permission.id);
  }

  /** Like listPermissions, but reports omitted results, and can include them. All permissions fit on one page. */
  async listPermissionsPage(query: PermissionQuery, all: ListOptions = {}): Promise<ListPage> {
    const { includeConditional, includeErrors, ...options } = all;
    const fields = { ...model.encodePermissionQuery(query), includeConditional, includeErrors };
    const response = await this.#read("PermissionService/ListPermissions", options, ({ call, request }) =>
      this.#transport.unary<wire.ListPermissionsResponse>(call, { ...request, ...fields }));
    if (!response.permissions) throw noDecision();
    return decodePage(response.permissions.map((permission) => ({ ...permission, id: permission.name })), response, all);
  }

  /**
   * Lists who has which permission, and through which tuples. Being listed does not imply access, so test the decision of
   * each row. If "complete" is false, rows are missing. Unless a timeout is configured, a review may take a minute.
   * Reviews are beta, and may change in a minor release.
   */
  async review(query: ReviewQuery, options: ReadOptions = {}): Promise<wire.ReviewResponse> {
    const fields = model.encodeReviewQuery(query);
    const timeoutMs = options.timeoutMs ?? this.#timeoutMs ?? REVIEW_TIMEOUT_MS;

    const review = await this.#read("ReviewService/Review", { ...options, timeoutMs }, async ({ call, request }) => {
      try {
        // Prefer a single response, which is either complete or an error. Stream the review only if it is too large for one response.
        return await this.#transport.unary<wire.ReviewResponse>(call, { ...request, ...fields });
      } catch (error) {
        if (!(error instanceof PembaError && error.reason === "RESPONSE_TOO_LARGE")) throw error;
        return mergeReview(this.#transport.stream<wire.ReviewResponse>(call, { ...request, ...fields }));
      }
    });
    if (!review?.consistencyToken) throw endedEarly();
    return review;
  }

  /** Yields the IDs of the objects for which check would be true. It throws if an object cannot be decided. */
  async *listObjects(query: ObjectQuery, options: QueryOptions = {}): AsyncGenerator<string, void> {
    for await (const part of this.#list<wire.ListObjectsResponse>("PermissionService/ListObjects", model.encodeObjectQuery(query), options)) {
      for (const object of part.objects) {
        if (model.decodeCheckResult(object, part.consistencyToken).allowed) yield object.id;
      }
    }
  }

  /** Returns one page of the objects for which check would be true. It reports omitted results, and can include them. */
  async listObjectsPage(query: ObjectQuery, options: PageOptions = {}): Promise<ListPage> {
    const page = await this.#page<wire.ListObjectsResponse>("PermissionService/ListObjects", model.encodeObjectQuery(query), options);
    return decodePage(page.objects, page, options);
  }

  /** Yields the subjects for which check would be true. Each is a ListResult rather than an ID, because "*" means all subjects except its excludedIds. */
  async *listSubjects(query: SubjectQuery, all: ListOptions = {}): AsyncGenerator<ListResult, void> {
    const { includeConditional, includeErrors, ...options } = all;
    const fields = { ...model.encodeSubjectQuery(query), includeConditional, includeErrors };
    for await (const part of this.#list<wire.ListSubjectsResponse>("PermissionService/ListSubjects", fields, options)) {
      for (const subject of part.subjects) yield decodeListed(subject, all);
    }
  }

  /** Returns one page of listSubjects, and reports omitted results. A wildcard result includes all its exceptions, regardless of the limit. */
  async listSubjectsPage(query: SubjectQuery, options: PageOptions = {}): Promise<ListPage> {
    const page = await this.#page<wire.ListSubjectsResponse>("PermissionService/ListSubjects", model.encodeSubjectQuery(query), options);
    return decodePage(page.subjects, page, options);
  }

  /** Yields the stored tuples that match a filter. */
  async *readTuples(filter: Filter, options: ReadOptions = {}): AsyncGenerator<Tuple, void> {
    for await (const part of this.#list<wire.ReadResponse>("TupleService/Read", { filter: model.encodeFilter(filter) }, options)) {
      yield* part.tuples.map(model.decodeTuple);
    }
  }

  /**
   * Returns a predicate that your database can use to sort, count and paginate the rows that a subject may access; see docs/guides/row-filters.md.
   * If a row's columns agree with its tuples, the row matches exactly when check is true at the filter's revision. It throws the reason
   * ROW_FILTER_TOO_LARGE if even a plain list of IDs exceeds maxValues.
   * The structure of a filter, which fold exposes, is beta and may change in a minor release.
   */
  async rowFilter(query: Omit<ObjectQuery, "idPrefix">, all: RowFilterOptions): Promise<RowFilter> {
    if ("idPrefix" in query) throw new TypeError("a row filter has no idPrefix; restrict it with the option within");

    const { columns: given, within, maxValues, ...options } = all;
    const { type, ...rest } = query;
    const columns = validateColumns(given);
    const fields = {
      ...model.encodeObjectQuery(query), maxValues,
      columns: [...columns.keys()].filter((name) => name !== "id").sort(),
      within: "within" in all ? encodeWithin(within) : undefined,
    };

    const response = await this.#read("PermissionService/GetRowFilter", options, ({ call, request }) =>
      this.#transport.unary<wire.GetRowFilterResponse>(call, { ...request, ...fields }));
    const consistency = options.consistency === "latest" ? "latest" : { atLeast: response.consistencyToken };
    return new RowFilter(response, columns, (ids) => this.batchCheck(ids.map((id) => ({ ...rest, object: { type, id } })), { ...options, consistency }));
  }

  /**
   * Changes tuples atomically and durably. If a node fails, the client retries with the same request ID, so the write applies only once.
   *
   * After an error with the reason UNKNOWN_OUTCOME, the write may or may not take effect. After any other error, this call had no effect,
   * although an earlier call with the same request ID may have.
   *
   * A write with no tuples and no preconditions sends no request, and returns no token.
   */
  write(write: NonEmptyWrite, options?: CallOptions): Promise<WriteResult & { readonly consistencyToken: string }>;
  write(write: Write, options?: CallOptions): Promise<WriteResult>;
  async write(write: Write, options: CallOptions = {}): Promise<WriteResult> {
    const { reason, requestId: givenId } = write;
    const call = this.#call("TupleService/Write", options, reason);
    const request = { tenant: call.tenant, ...encodeWrite(write) };
    if (request.updates.length + request.preconditions.length === 0) {
      return { consistencyToken: undefined, created: 0, changed: 0, deleted: 0, unchanged: 0 };
    }

    for (let mayAdjustClock = !givenId; ; mayAdjustClock = false) {
      const requestId = givenId || newRequestId(Date.now() + this.#clockOffsetMs);
      try {
        const { consistencyToken, counts } = await this.#transport.unary<wire.WriteResponse>(call, { ...request, requestId });
        if (!consistencyToken || !counts) throw endedEarly();

        this.#tokens?.record(call.tenant, consistencyToken);
        const { created, changed, deleted, unchanged } = counts;
        return { consistencyToken, created: Number(created), changed: Number(changed), deleted: Number(deleted), unchanged: Number(unchanged) };
      } catch (error) {
        if (!(error instanceof PembaError)) throw error;
        if (call.mayHaveApplied && !isConclusive(error)) throw unknownOutcome(error, `retry the write with the request ID ${requestId}`, requestId);

        // No attempt took effect, so it is safe to use a new request ID. If the node rejected the ID's timestamp, the error contains the
        // cluster's time.
        const clusterTime = Date.parse(error.metadata["cluster_time"] ?? "");
        if (!mayAdjustClock || Number.isNaN(clusterTime)) throw error;
        this.#clockOffsetMs = clusterTime - Date.now();
      }
    }
  }

  /**
   * Deletes the tuples that match a filter, up to 10,000 of them atomically. A filter needs allowBroadFilter if it has a type without an
   * ID, a relation without an object, or an idPrefix that does not end in "/", ":" or "|". A prefix that does counts as an ID.
   * A deletion has no request ID, so the client never retries once a node may have started it. It throws UNKNOWN_OUTCOME instead.
   */
  async deleteMatching(
    filter: Filter,
    { allowBroadFilter, reason, ...options }: CallOptions & { allowBroadFilter?: boolean; reason?: string } = {},
  ): Promise<DeleteMatchingResult> {
    const timeoutMs = options.timeoutMs ?? this.#timeoutMs ?? IDLE_TIMEOUT_MS;
    const call: Call = { ...this.#call("TupleService/DeleteMatching", { ...options, timeoutMs }, reason), retryMode: "once" };
    const request = { tenant: call.tenant, filter: model.encodeFilter(filter), allowBroadFilter };

    try {
      let last: wire.DeleteMatchingResponse | undefined;
      for await (last of this.#transport.stream<wire.DeleteMatchingResponse>(call, request)) {
        if (last.consistencyToken) this.#tokens?.record(call.tenant, last.consistencyToken);
      }
      if (!last?.complete) throw endedEarly();
      return { deletedCount: Number(last.deletedCount), consistencyToken: last.consistencyToken };
    } catch (error) {
      throw error instanceof PembaError && call.mayHaveApplied ? unknownOutcome(error, "retry the deletion to delete the rest") : error;
    }
  }

  /**
   * Deletes a user or any other object, by deleting the tuples that have it as their object or subject, including as a userset.
   *
   * On success, all of its grants are gone. Direct bans of the object are kept and reported. If another object could inherit a ban through
   * this one, the call throws INHERITED_BAN. Set allowAccessGain to remove both kinds of bans. The call throws MANAGED_RELATION if a sync
   * manages one of the grants.
   *
   * After UNKNOWN_OUTCOME or PARTIALLY_DELETED, call it again. A dry run writes nothing. The key needs the scopes read and write.
   */
  async deleteObject(
    object: model.ObjectRef,
    { allowAccessGain, dryRun, reason, ...options }: CallOptions & { allowAccessGain?: boolean; dryRun?: boolean; reason?: string } = {},
  ): Promise<DeleteObjectResult> {
    const request = { object: model.encodeObject(object), allowAccessGain, dryRun };
    const timeoutMs = options.timeoutMs ?? this.#timeoutMs ?? REVIEW_TIMEOUT_MS;
    const call: Call = { ...this.#call("TupleService/DeleteObject", { ...options, timeoutMs }, reason), retryMode: dryRun ? undefined : "once" };

    try {
      const parts: wire.DeleteObjectResponse[] = [];
      for await (const part of this.#transport.stream<wire.DeleteObjectResponse>(call, { ...request, tenant: call.tenant })) parts.push(part);
      const token = parts.at(-1)?.consistencyToken;
      if (!token) throw endedEarly();
      this.#tokens?.record(call.tenant, token);
      return decodeRemoval(parts, token);
    } catch (error) {
      throw error instanceof PembaError && !dryRun && call.mayHaveApplied ? unknownOutcome(error, "retry the deletion to delete the rest") : error;
    }
  }

  /**
   * Yields complete revisions in order and without gaps, starting after startToken or else now. It resumes after failures, until you leave
   * the loop or abort the signal. With heartbeats, it also yields a revision without changes every few seconds.
   */
  async *watch(
    { startToken, filter, heartbeats, ...options }: CallOptions & { startToken?: string; filter?: Filter; heartbeats?: boolean } = {},
  ): AsyncGenerator<Revision, void> {
    if (startToken !== undefined && !startToken) throw new TypeError("startToken is empty; omit it to watch from now");
    const call: Call = { ...this.#call("TupleService/Watch", { ...options, timeoutMs: options.timeoutMs ?? IDLE_TIMEOUT_MS }), retryMode: "forever" };
    const request = { tenant: call.tenant, filter: filter && model.encodeFilter(filter) };

    // A revision may span several messages, and only the last one has a token. A resumed stream resends the whole revision.
    let parts: wire.WatchResponse[] = [];
    const resume = () => {
      parts = [];
      return { ...request, startToken };
    };

    for await (const part of this.#transport.stream<wire.WatchResponse>(call, resume)) {
      parts.push(part);
      if (!part.consistencyToken) continue;

      const changes = parts.flatMap((p) => p.changes).map((c) => ({ deleted: c.operation === "OPERATION_DELETED", tuple: model.decodeTuple(c.tuple!) }));
      const schemaChanged = parts.some((p) => p.schemaChanged);
      startToken = part.consistencyToken;
      parts = [];

      if (changes.length > 0 || schemaChanged || heartbeats) {
        const metadata = part.metadataJson ? model.decodeContext(part.metadataJson) : undefined;
        yield { consistencyToken: part.consistencyToken, changes, schemaChanged, metadata };
      }
    }
  }

  /**
   * Calls any API method with the JSON described in docs/reference/api.md. The client adds the tenant and the consistency, unless the
   * request has them. A streaming method's messages are merged into one response. A method that changes data is never retried once a node
   * may have started it. The call throws UNKNOWN_OUTCOME instead.
   *
   * The request can hold the same types as a context, so copy an instance of a class to a plain object. A bigint is sent as a string.
   */
  async call<Name extends MethodName>(name: Name, request: object = {}, options: GeneralOptions = {}): Promise<ResponseOf<Name>> {
    const { method, call, send } = this.#general(name, request, options);
    if (method.fullName === "pemba.v1.TupleService/Watch") throw new TypeError(`${name} never ends; use watch or stream`);
    try {
      const response = await send((body) => this.#transport.unary<ResponseOf<Name>>(call, body));
      this.#recordToken(call, response, method.token);
      return response;
    } catch (error) {
      throw generalError(call, error);
    }
  }

  /** Like call, but yields the messages of a streaming method. A failure after the first message is not retried, and throws. */
  async *stream<Name extends MethodName>(name: Name, request: object = {}, options: GeneralOptions = {}): AsyncGenerator<ResponseOf<Name>, void> {
    const { method, call, send } = this.#general(name, request, options);
    if (!method.streams) throw new TypeError(`${name} has no stream; use call`);
    try {
      for await (const message of messagesOf(await send((body) => open(this.#transport.stream<ResponseOf<Name>>(call, body)), close))) {
        this.#recordToken(call, message, method.token);
        yield message;
      }
    } catch (error) {
      throw generalError(call, error);
    }
  }

  /** Validates the arguments of call or stream. The returned function adds the tenant and the consistency to the request, and passes it to run. */
  #general(name: string, request: object, { reason, consistency, ...options }: GeneralOptions) {
    const method = findMethod(name);
    const fields = encodeRequest(request);
    const named = lookUp(request, method.tenant);
    const takesTenant = method.tenant !== "" && named.length === 0;
    const takesConsistency = method.consistency !== "" && lookUp(request, method.consistency).length === 0;
    if ("tenant" in options && !takesTenant) throw new TypeError(`${name} takes no option "tenant" with this request`);
    if (consistency !== undefined && !takesConsistency) throw new TypeError(`${name} takes no option "consistency" with this request`);
    if (lookUp(request, method.consistency).some((value) => !hasOneValue(value))) {
      throw new TypeError("the consistency in the request is empty; omit it, or use the option");
    }

    const base = this.#call(name, named.length > 0 ? { ...options, tenant: named[0] as string } : options, reason);
    const call: Call = { ...base, method: method.fullName, tenant: method.tenant && base.tenant, retryMode: method.onlyReads ? undefined : "once" };
    const body = withField(fields, method.tenant, call.tenant);
    const send = <T>(run: (body: object) => Promise<T>, discard?: (result: T) => Promise<unknown>): Promise<T> =>
      takesConsistency ? this.#consistently(call, consistency, (at) => run(withField(body, method.consistency, at)), discard) : run(body);
    return { method, call, send };
  }

  #recordToken(call: Call, response: unknown, path: string): void {
    const [token] = lookUp(response, path);
    if (token && typeof token === "string") this.#tokens?.record(call.tenant, token);
  }

  /** Validates the options of a call, and starts its timeout. */
  #call(method: string, options: CallOptions, reason?: string): Call {
    const { tenant: _, headers: given, timeoutMs: ownTimeoutMs, signal, ...rest } = options;
    model.rejectUnknown("the argument with the options", rest);
    const tenant = tenantOf(options, this.#tenant);
    const timeoutMs = validateTimeout(ownTimeoutMs) ?? this.#timeoutMs ?? DEFAULT_TIMEOUT_MS;
    const deadline = performance.now() + timeoutMs;
    const headers: Record<string, string> = {};
    addHeaders(headers, this.#headers?.());
    addHeaders(headers, given);
    if (reason) headers["pemba-change-reason"] = encodeURIComponent(reason);
    return { method: `pemba.v1.${method}`, tenant, timeoutMs, deadline, signal, headers };
  }

  /** Validates the options of a read, and runs it through #consistently. */
  #read<T>(method: string, all: QueryOptions, run: (read: Read) => Promise<T>, discard?: (result: T) => Promise<unknown>): Promise<T> {
    const { consistency, contextualTuples: given = [], ...options } = all;
    const call = this.#call(method, options);
    const tuples = given.map(model.encodeTuple);
    const contextualTuples = tuples.length > 0 ? tuples : undefined;
    return this.#consistently(call, consistency, (at) => run({ call, request: { tenant: call.tenant, contextualTuples, consistency: at } }), discard);
  }

  /**
   * Runs a read with the given consistency. If that is undefined, it uses the token of this client's last write (read-your-writes).
   *
   * After a failover, there may also be tokens from older histories. The read then runs with each older token first, and discards the
   * result. If the cluster rejects a token, writes were lost, and exactly one read reports that. A deleted tenant is not reported as a
   * loss, because someone deleted it on purpose.
   */
  async #consistently<T>(
    call: Call, consistency: Consistency | undefined, run: (consistency: object) => Promise<T>, discard?: (result: T) => Promise<unknown>,
  ): Promise<T> {
    if (consistency !== undefined) return run(model.encodeConsistency(consistency));

    const { tenant } = call;
    for (let unconfirmed = 0, withoutToken: Consistency = "any"; ; withoutToken = "latest") {
      const tokens = this.#tokens?.all(tenant) ?? [];
      const [token, newer] = tokens.slice(Math.min(unconfirmed, tokens.length - 1));

      // Bypass the edge while testing an old token. An edge that still has the old history would accept it, which would delay reporting
      // lost writes.
      call.skipsEdge = newer !== undefined;
      if (!this.#tokens || !token) return run(model.encodeConsistency(withoutToken));

      try {
        const result = await run({ atLeast: token });
        if (!newer) return result;

        await discard?.(result);
        const [responseToken] = TOKEN_PATHS.flatMap((path) => lookUp(result, path));
        if (!this.#tokens.confirm(tenant, token, responseToken)) unconfirmed++;
      } catch (error) {
        if (!isRejectedToken(error)) throw error;
        if (this.#tokens.remove(tenant, token) && error.reason !== "TENANT_MISMATCH") throw lostWrites(error);
      }
    }
  }

  /** Reads one page of a list as a single response, which is either complete or an error. */
  async #page<Page extends { consistencyToken: string }>(method: string, query: object, all: PageOptions): Promise<Page> {
    const { limit, cursor, includeConditional, includeErrors, ...options } = all;
    const fields = { ...query, limit, cursor, includeConditional, includeErrors };
    const page = await this.#read(method, cursor ? { ...options, consistency: "any" } : options, async ({ call, request }) => {
      try {
        return await this.#transport.unary<Page>(call, { ...request, ...fields });
      } catch (error) {
        if (!(error instanceof PembaError && error.reason === "RESPONSE_TOO_LARGE" && "subjectType" in fields)) throw error;
      }

      // No limit divides the exceptions to a wildcard, so their page may have to be streamed.
      const parts: (Page & wire.ListSubjectsResponse)[] = [];
      for await (const part of this.#transport.stream<(typeof parts)[number]>(call, { ...request, ...fields })) parts.push(part);
      return { ...parts.at(-1)!, subjects: parts.flatMap((part) => part.subjects) };
    });
    if (!page.consistencyToken) throw endedEarly();
    return page;
  }

  /** Yields the messages of a list. After a failure, the cursor resumes it on another node at the same revision. */
  async *#list<Part extends { cursor: string }>(method: string, fields: object, options: QueryOptions): AsyncGenerator<Part, void> {
    let cursor: string | undefined;
    // The node can reject the consistency only before the first message. After that, requests use the cursor instead.
    const begin = ({ call, request }: Read) => open(this.#transport.stream<Part>(call, () => (cursor === "" ? undefined : { ...request, ...fields, cursor })));
    for await (const part of messagesOf(await this.#read(method, options, begin, close))) {
      cursor = part.cursor;
      yield part;
    }
    if (cursor !== "") throw endedEarly();
  }
}

async function open<Message>(stream: AsyncGenerator<Message, void>): Promise<Opened<Message>> {
  return { stream, first: await stream.next() };
}

function close({ stream }: Opened<unknown>): Promise<unknown> {
  return stream.return();
}

/** Yields all messages of an opened stream, and closes it. */
async function* messagesOf<Message>({ stream, first }: Opened<Message>): AsyncGenerator<Message, void> {
  try {
    if (!first.done) yield first.value;
    yield* stream;
  } finally {
    await stream.return();
  }
}

async function mergeReview(parts: AsyncIterable<wire.ReviewResponse>): Promise<wire.ReviewResponse | undefined> {
  let review: wire.ReviewResponse | undefined;
  for await (const part of parts) {
    review ??= { ...part, summaryLines: [], tuples: [], rows: [], subjects: [] };
    review.authorsMessage ||= part.authorsMessage;
    review.summaryLines.push(...part.summaryLines);
    review.tuples.push(...part.tuples);
    review.rows.push(...part.rows);
    review.subjects.push(...part.subjects);
  }
  return review;
}

function tenantOf(options: { readonly tenant?: string }, fallback: string): string {
  if (!("tenant" in options)) return fallback;
  const { tenant } = options;
  if (typeof tenant === "string" && tenant) return tenant;
  throw new TypeError(`the tenant is ${tenant === "" ? "empty" : String(tenant)}; pass its name, or omit the property to use the tenant "${fallback}"`);
}

function validateTimeout(timeoutMs: number | undefined): number | undefined {
  if (timeoutMs === undefined || (typeof timeoutMs === "number" && timeoutMs > 0 && timeoutMs <= 2 ** 31 - 1)) return timeoutMs;
  throw new TypeError(`timeoutMs must be a positive number below 2^31, but is ${timeoutMs}`);
}

/** Reports whether a JSON consistency sets exactly one mode. A node would read { atLeast: undefined } as "any". */
function hasOneValue(consistency: unknown): boolean {
  return Object.values(consistency ?? {}).filter(Boolean).length === 1;
}

function generalError(call: Call, error: unknown): unknown {
  const isUnknown = error instanceof PembaError && call.retryMode === "once" && call.mayHaveApplied;
  return isUnknown ? unknownOutcome(error, "read the current state before you retry the change") : error;
}

function endedEarly(): PembaError {
  return new PembaError("unavailable", "the response has ended before it was complete");
}

function encodeWrite(write: Write) {
  const {
    create, touch, delete: remove, replace, ifExists, ifAbsent, ifUnchangedSince, ifAllowed = [], contextualTuples: given = [], metadata,
    reason: _reason, requestId: _requestId, ...rest
  } = write;
  model.rejectUnknown("a write", rest);

  const contextualTuples = given.map(model.encodeTuple);
  const checks = [...ifAllowed].map((check) => ({ allowed: { ...model.encodeCheck(check), contextualTuples } }));
  if (checks.length === 0 && "ifAllowed" in write) throw new TypeError("ifAllowed has no checks; omit it to write without a check");
  if (checks.length === 0 && contextualTuples.length > 0) throw new TypeError("the contextual tuples of a write need a check in ifAllowed");
  if ("ifUnchangedSince" in write && !ifUnchangedSince) throw new TypeError("ifUnchangedSince has no token; omit it to write without that condition");

  const updates = (operation: string, tuples: readonly Tuple[] = []) => tuples.map((tuple) => ({ operation, tuple: model.encodeTuple(tuple) }));
  return {
    updates: [
      ...updates("OPERATION_CREATE", create), ...updates("OPERATION_TOUCH", touch),
      ...updates("OPERATION_DELETE", remove), ...updates("OPERATION_REPLACE", replace),
    ],
    preconditions: [
      ...encodeFilters("ifExists", ifExists).map((filter) => ({ tuplesExist: filter })),
      ...encodeFilters("ifAbsent", ifAbsent).map((filter) => ({ tuplesAbsent: filter })),
      ...(ifUnchangedSince === undefined ? [] : [{ updatesUnchangedSince: ifUnchangedSince }]),
      ...checks,
    ],
    metadataJson: model.encodeContext(metadata, "metadata"),
  };
}

/** Encodes the filters of a write precondition. It rejects an empty list, which would guard nothing and is probably a bug. */
function encodeFilters(name: string, filters: readonly Filter[] | undefined): object[] {
  if (filters?.length === 0) throw new TypeError(`${name} has no filters; omit it to write without that condition`);
  return filters === undefined ? [] : filters.map(model.encodeFilter);
}

/** Returns a UUIDv7: 12 hexadecimal digits of the time, the version, and the rest of a random UUID. */
function newRequestId(unixMs: number): string {
  const time = Math.floor(unixMs).toString(16).padStart(12, "0");
  return `${time.slice(0, 8)}-${time.slice(8)}-7${crypto.randomUUID().slice(15)}`;
}
