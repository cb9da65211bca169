// HTTP requests to the nodes of a cluster and to an edge, with failover. client/failover/edge.go explains the rules for an edge.

import { failureError, isForCluster, mayHaveApplied, PembaError, responseError, type Failure } from "./errors.js";
import { headersForEdge } from "./headers.js";
import type { Exchange, HttpResponse, Send } from "./http.js";
import { VERSION } from "./version.js";

const USER_AGENT = `pemba-typescript/${VERSION}`;

/** The minimum and maximum backoff between two rounds of attempts. */
const MIN_BACKOFF_MS = 20;
const MAX_BACKOFF_MS = 1000;

/** How often a client that has failed over probes its home node. */
const HOME_PROBE_INTERVAL_MS = 60_000;

/** The timeout of a call's first attempt on the edge. */
const EDGE_WAIT_MS = 1000;

/** The timeout of an edge probe. After a failed probe, calls skip the edge for EDGE_COOLDOWN_FACTOR times the probe's duration. */
const EDGE_PROBE_MS = 250;
const EDGE_COOLDOWN_FACTOR = 10;

/** The prefix of the methods that an edge can serve. */
const QUERY_METHOD_PREFIX = "pemba.v1.PermissionService/";

/** Matches a key that is valid in a header. Other keys are rejected early, because the HTTP library's error would quote them. */
const VALID_KEY = /^ *[!-~][ -~]*$/;

/** A key, or a function that returns the current one. */
export type Key = string | (() => string | Promise<string>);

/** The settings and the state of one call, which may consist of several requests. */
export interface Call {
  /** The full name of a method, such as "pemba.v1.PermissionService/Check". */
  readonly method: string;
  /** The tenant, or "" if the request is not specific to a tenant. */
  readonly tenant: string;
  /** The call's timeout. For a stream, it restarts after each message. */
  readonly timeoutMs: number;
  /** The time at which the call times out, as a performance.now value. */
  deadline: number;
  readonly signal: AbortSignal | undefined;
  readonly headers: Record<string, string>;
  /** A key that was already fetched in the caller's context. If it is set, the key function is not called. */
  readonly key?: string | undefined;
  /** "once" never retries after an attempt that may have taken effect. "forever" applies the timeout to each attempt instead of the whole call. */
  readonly retryMode?: "once" | "forever";
  /** If true, a query goes directly to the cluster, even if there is an edge. */
  skipsEdge?: boolean;
  /**
   * True for a batch that merges several callers' checks. On NOT_SERVED_BY_EDGE it fails instead of falling back to the cluster, because
   * the edge may be able to serve most of the checks individually.
   */
  readonly isMerged?: boolean;
  /** The transport sets this once an attempt may have taken effect. */
  mayHaveApplied?: boolean;
}

/** A node's address. url is the form that errors quote, and prefix is the URL path that precedes method names. */
interface Node {
  readonly address: URL;
  readonly url: string;
  readonly prefix: string;
  readonly send: Send;
  readonly isEdge: boolean;
}

/** The settings for the edge. If url is not set, there is no edge. */
interface EdgeConfig {
  readonly url: string | undefined;
  readonly key: string | undefined;
  readonly send: Send;
}

/** Performs one attempt, until the response is complete or a stream delivers its first message. */
type Perform<T> = (attempt: Attempt) => Promise<T>;

/** The result of an attempt. After a success, the receiver must end the attempt. */
type Outcome<T> = { readonly attempt: Attempt } & ({ readonly value: T; readonly error?: undefined } | { readonly error: PembaError });

export class Transport {
  readonly #key: Key | undefined;
  readonly nodes: readonly Node[];
  /** The index of the node that calls try first. It changes when that node fails, and returns to #home after a successful probe. */
  preferred: number;
  readonly #home: number;
  /** The time of the last failover or probe. */
  probeWaitStart = 0;
  readonly edge: Edge | undefined;

  constructor(urls: readonly string[], key: Key | undefined, insecure: boolean, send: Send, { url: edge, key: edgeKey, send: sendToEdge }: EdgeConfig) {
    if (!Array.isArray(urls) || urls.length === 0) throw new TypeError(`urls must be a list such as ["http://127.0.0.1:50051"]`);
    if (key && typeof key !== "function" && !isValidKey(key)) {
      throw new TypeError("the key must be a function, or a string without line breaks and other invalid characters");
    }
    if (edgeKey && !isValidKey(edgeKey)) throw new TypeError("edgeKey must be a string without line breaks and other invalid characters");
    if (edge && typeof edge !== "string") throw new TypeError(`edge must be one URL, such as "http://127.0.0.1:50051"`);
    this.edge = edge ? new Edge({ ...parseNode(edge, Boolean(edgeKey) && !insecure, sendToEdge), isEdge: true }, edgeKey) : undefined;
    this.nodes = urls.map((url) => parseNode(url, Boolean(key) && !insecure, send));
    this.preferred = this.#home = Math.floor(Math.random() * urls.length);
    this.#key = key;
  }

  /** Returns the key for the next attempt of a call. */
  async keyFor(call: Call): Promise<string | undefined> {
    const source = call.key ?? this.#key;
    if (typeof source !== "function") return source;
    const watchdog = new Watchdog(call, undefined, call.deadline - performance.now());
    try {
      return await watchdog.wait(callKeyFunction(source));
    } finally {
      watchdog.end();
    }
  }

  /** Sends a request with retries and failover, and returns the first successful response. */
  async unary<Response>(call: Call, request: object): Promise<Response> {
    const body = JSON.stringify(request);
    for (const rounds = new Rounds(this, call); ; ) {
      const key = await rounds.prepare();
      const outcome = await rounds.attempt<Response>(async (attempt) => {
        const response = JSON.parse((await attempt.post(key, body, false)).body);
        if (typeof response !== "object" || response === null) throw new Error("the response is not a JSON object");
        attempt.end();
        return response;
      });
      if (!outcome.error) return outcome.value;
      await rounds.retry(outcome.error);
    }
  }

  /** If a probe is due, sends a copy of a query to the home node in the background. If the copy succeeds in time, the home node becomes preferred again. */
  probeHome(call: Call, perform: Perform<unknown>): void {
    if (this.preferred === this.#home || !call.method.startsWith(QUERY_METHOD_PREFIX)) return;
    const now = performance.now();
    if (now - this.probeWaitStart < HOME_PROBE_INTERVAL_MS || now >= call.deadline) return;
    this.probeWaitStart = now;
    // Give the probe half of the remaining time, because calls to a slower node would be hedged.
    const copy = new Attempt({ ...call, signal: undefined }, this.nodes[this.#home]!, (call.deadline - now) / 2);
    void copy.run(perform).then(({ error }) => {
      copy.end();
      if (!error) this.preferred = this.#home;
    });
  }

  /**
   * Yields the messages of a stream. If request is a function, the stream is opened again after a failure: before each attempt,
   * the function returns the request that continues after the last message, or undefined if everything has been received.
   */
  async *stream<Message>(call: Call, request: object | (() => object | undefined)): AsyncGenerator<Message, void> {
    const rounds = new Rounds(this, call);
    const canResume = typeof request === "function";

    for (let next, hasBegun = false; (next = canResume ? request() : request); ) {
      const body = JSON.stringify(next);
      const key = await rounds.prepare();
      const outcome = await rounds.attempt(async (attempt) => {
        const messages = attempt.messages<Message>(await attempt.post(key, body, true));
        return { messages, first: await messages.next() };
      });
      if (outcome.error) {
        await rounds.retry(outcome.error);
        continue;
      }

      const { attempt, value: { messages, first } } = outcome;
      const { url } = attempt.node;
      let hasDelivered = false;
      try {
        for (let message = first; !message.done; message = await messages.next()) {
          hasBegun = hasDelivered = true;
          // Stop the timer, because the consumer may take arbitrarily long.
          attempt.pause();
          yield message.value;
          rounds.restart();
          attempt.start(call.timeoutMs);
        }
        if (call.retryMode !== "forever") return;
        throw new PembaError("unavailable", "the node has ended the stream", { url });
      } catch (cause) {
        const error = attempt.fail(cause);
        if (hasBegun && !canResume) throw error;

        // A node ends a stream when its key expires. Retry, because the key function may return a new key.
        if (hasDelivered && error.code === "unauthenticated" && typeof this.#key === "function") continue;
        if (hasDelivered && error.code === "deadline_exceeded") rounds.extend();
        await rounds.retry(error);
      } finally {
        attempt.end();
      }
    }
  }
}

function isValidKey(key: unknown): key is string {
  return typeof key === "string" && VALID_KEY.test(key);
}

async function callKeyFunction(source: () => unknown): Promise<string> {
  let key: unknown;
  try {
    key = await source();
  } catch (cause) {
    throw new PembaError("unauthenticated", "the key function has failed; its error is the cause of this one", { cause });
  }
  if (isValidKey(key)) return key;
  throw new PembaError("unauthenticated", "the key function must return a string that is not empty and has no line breaks or other invalid characters");
}

function parseNode(text: string, hasSecret: boolean, send: Send): Node {
  const url = /^https?:\/\//.test(text) ? new URL(text) : undefined;
  if (!url || url.username || url.password || url.search || url.hash) throw new TypeError("each URL must look like https://pemba.example.com:50051");
  const isLoopback = /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname);
  if (hasSecret && url.protocol === "http:" && !isLoopback) {
    throw new TypeError(`refusing to send the key without TLS to ${url.host}; use https, or set insecure to allow it`);
  }
  return { address: url, url: url.href.replace(/\/$/, ""), prefix: url.pathname.replace(/\/?$/, "/"), send, isEdge: false };
}

/** Interrupts a wait on timeout or when the caller aborts the call, even if the awaited work ignores cancellation. */
class Watchdog {
  #timer: ReturnType<typeof setTimeout> | undefined;
  #reject: ((error: PembaError) => void) | undefined;
  #interruption: PembaError | undefined;
  readonly #cancel = () => this.interrupt(canceled(this.call));

  /** url is the node being waited for, or undefined when waiting for the key function. onSlow is called after half of the timeout. */
  constructor(readonly call: Call, readonly url: string | undefined, timeoutMs: number, onSlow?: () => void) {
    if (call.signal?.aborted) throw canceled(call);
    if (timeoutMs <= 0) throw this.#timeout();
    call.signal?.addEventListener("abort", this.#cancel);

    if (!onSlow) {
      this.start(timeoutMs);
      return;
    }

    // Use a single timer for both hedging and the deadline, so that hedging adds no cost to a fast call.
    this.#timer = setTimeout(() => {
      if (this.#interruption) return;
      this.start(Math.max(0, call.deadline - performance.now()));
      onSlow();
    }, Math.ceil(timeoutMs / 2));
  }

  #timeout(): PembaError {
    return new PembaError("deadline_exceeded", `timeout waiting for ${this.url ?? "the key function"}`, { url: this.url });
  }

  start(timeoutMs: number): void {
    if (this.#interruption) throw this.#interruption;
    this.#timer = setTimeout(() => this.expire(), Math.ceil(timeoutMs));
  }

  expire(): void {
    this.interrupt(this.#timeout());
  }

  pause(): void {
    clearTimeout(this.#timer);
  }

  wait<T>(work: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#reject = reject;
      work.then(resolve, reject);
      if (this.#interruption) reject(this.#interruption);
    });
  }

  interrupt(error: PembaError): void {
    this.#interruption ??= error;
    this.#reject?.(error);
  }

  end(): void {
    this.pause();
    this.call.signal?.removeEventListener("abort", this.#cancel);
  }
}

/** One HTTP request. */
class Attempt extends Watchdog {
  #exchange: Exchange | undefined;
  /** Whether the exchange still holds a connection. */
  #isOpen = false;

  constructor(call: Call, readonly node: Node, timeoutMs: number, onSlow?: () => void) {
    super(call, node.url, timeoutMs, onSlow);
  }

  run<T>(perform: Perform<T>): Promise<Outcome<T>> {
    return perform(this).then((value) => ({ attempt: this, value }), (cause) => ({ attempt: this, error: this.fail(cause) }));
  }

  /** Returns a response with the status 200, or throws. */
  async post(key: string | undefined, body: string, isStream: boolean): Promise<HttpResponse> {
    const { call, node } = this;
    const headers: Record<string, string> = {
      "user-agent": USER_AGENT, "content-type": "application/json", accept: isStream ? "application/x-ndjson" : "application/json",
      ...(node.isEdge ? headersForEdge(call.headers) : call.headers),
    };
    if (key) headers["authorization"] = `Bearer ${key}`;
    // Proxies route by this header. If the tenant name is not valid in a header, omit it and let the node report the invalid name.
    if (/^[!-~]{1,256}$/.test(call.tenant)) headers["pemba-tenant"] = call.tenant;

    this.#exchange = node.send({ node: node.address, path: node.prefix + call.method, headers, body, isStream, isSingleAttempt: call.retryMode === "once" });
    this.#isOpen = true;
    const response = await this.wait(this.#exchange.response);
    this.#isOpen = response.read !== undefined;

    if (response.status !== 200) throw responseError(node.url, response);
    call.mayHaveApplied = true;
    return response;
  }

  async *messages<Message>({ read }: HttpResponse): AsyncGenerator<Message, void> {
    let rest = "";
    for (let piece; read && (piece = await this.wait(read())) !== undefined; ) {
      const parts = piece.split("\n");
      parts[0] = rest + parts[0];
      rest = parts.pop()!;

      for (const line of parts) {
        const { result, error }: { result?: Message; error?: Failure } = JSON.parse(line);
        if (!result) throw failureError(this.node.url, error!);
        yield result;
      }
    }

    this.#isOpen = false;
    if (rest) throw new Error("the response ends within a line");
  }

  override interrupt(error: PembaError): void {
    super.interrupt(error);
    this.#close(error.code === "deadline_exceeded");
  }

  override end(): void {
    super.end();
    this.#close(false);
  }

  #close(isSuspect: boolean): void {
    if (this.#isOpen) this.#exchange?.abort(isSuspect);
    this.#isOpen = false;
  }

  /** Ends the attempt and converts cause to a PembaError. It records in the call whether the attempt may have taken effect. */
  fail(cause: unknown): PembaError {
    this.end();
    const { url } = this.node;
    // fetch wraps the underlying network error.
    const network = ((cause as Error | undefined)?.cause ?? cause) as { message?: string; code?: string } | undefined;
    const error = cause instanceof PembaError ? cause : new PembaError("unavailable", `${url}: ${network?.message || network?.code || cause}`, { url, cause });
    if (mayHaveApplied(error) && this.#exchange?.mayBeSent()) this.call.mayHaveApplied = true;
    return error;
  }
}

function canceled(call: Call): PembaError {
  return new PembaError("canceled", "the call was aborted", { cause: call.signal?.reason });
}

/** Reports whether the attempt succeeded, or a node rejected the request permanently. A proxy's error page counts as neither. */
function isDecisive({ error }: Outcome<unknown>): boolean {
  return !error || (error.reason !== undefined && !error.isTemporary);
}

/** Tries the other nodes, one at a time, while a slow first attempt stays open. client/DESIGN.md explains the rules. */
class Hedge<T> {
  /** The most recent error that has a reason. */
  lastRejection: PembaError | undefined;
  #winner: Outcome<T> | undefined;
  #second: Attempt | undefined;
  /** Stops hedging once the first attempt has ended. The call's normal retries then take over, because they also try the first node. */
  readonly #firstEnded = new AbortController();
  readonly #done: Promise<void>;

  constructor(readonly first: Attempt, others: readonly Node[], perform: Perform<T>) {
    // Ignore errors. #run throws only if it was stopped, or if the call timed out or was aborted, which the first attempt reports.
    this.#done = this.#run(others, perform).catch(() => {});
  }

  async #run(others: readonly Node[], perform: Perform<T>): Promise<void> {
    const { call } = this.first;
    for (let count = 1; ; count++) {
      this.#second = new Attempt(call, others[(count - 1) % others.length]!, call.deadline - performance.now());
      const outcome = await this.#second.run(perform);
      if (this.#winner) return this.#second.end();
      if (isDecisive(outcome)) {
        this.#winner = outcome;
        return this.first.expire();
      }

      const { error } = outcome;
      if (error?.reason) this.lastRejection = error;
      const delayMs = count % others.length === 0 ? backoffMs(count / others.length) : 0;
      await sleep({ ...call, signal: this.#firstEnded.signal }, delayMs + (error?.reason === "RATE_LIMIT_EXCEEDED" ? (error.retryDelayMs ?? 0) : 0));
    }
  }

  /** Takes the outcome of the first attempt, waits for the hedged attempt to end, and returns the winning outcome. */
  async finish(first: Outcome<T>): Promise<Outcome<T>> {
    this.#firstEnded.abort();
    if (!this.#winner && isDecisive(first)) {
      this.#winner = first;
      this.#second?.interrupt(canceled(this.first.call));
    } else {
      this.first.end();
    }
    await this.#done;
    return this.#winner ?? first;
  }
}

/** A read-only node that receives queries before the cluster does. */
class Edge {
  /** Whether the last probe got no response. */
  isDown = false;
  /** The earliest time of the next probe. It is in the future while a probe runs. */
  #nextProbe = 0;

  constructor(readonly node: Node, readonly key: string | undefined) {}

  /** Tests whether the edge responds at all, unless the next probe is not due yet. A query timeout does not show that, because the query may just be slow. */
  async probe(call: Call): Promise<void> {
    const start = performance.now();
    const limitMs = Math.min(EDGE_PROBE_MS, (call.deadline - start) / 4);
    if (limitMs <= 0 || start < this.#nextProbe) return;
    this.#nextProbe = start + limitMs;

    // With "once", the probe gets a new connection, and so does not queue behind other requests.
    const attempt = new Attempt({ ...call, method: "healthz", tenant: "", retryMode: "once" }, this.node, limitMs);
    try {
      await attempt.post(undefined, "{}", false);
      this.isDown = false;
    } catch (cause) {
      const error = attempt.fail(cause);
      if (call.signal?.aborted) throw error;
      this.isDown = error.isTemporary && !error.reason;
    } finally {
      attempt.end();
    }

    const end = performance.now();
    this.#nextProbe = this.isDown ? end + EDGE_COOLDOWN_FACTOR * Math.min(end - start, limitMs) : 0;
  }
}

/**
 * Chooses the node for each attempt of a call. Each round tries every node once, and the backoff between rounds grows.
 *
 * For a query, each round starts with the edge, so a call that is waiting for the cluster also notices when the edge recovers.
 */
class Rounds {
  #index: number;
  #failures = 0;
  /** The edge, or undefined if this request does not use it or has stopped using it. */
  #edge: Edge | undefined;
  /** Where the next attempt goes. It is "only the edge" once the edge has sent part of a list, because cluster nodes reject an edge's cursors. */
  #turn: "edge" | "only the edge" | "cluster";
  #edgeFailures = 0;
  /**
   * Whether the edge has told the client to back off. Later attempts on the edge then get the full timeout, so that its load does not spill
   * over to the cluster.
   */
  #hasEdgeRejected = false;
  /** The most recent error that has a reason. It is reported in preference to a connection error, which is less informative. */
  #lastRejection: PembaError | undefined;

  constructor(readonly transport: Transport, readonly call: Call) {
    this.#index = transport.preferred;
    this.#edge = call.method.startsWith(QUERY_METHOD_PREFIX) && !call.skipsEdge ? transport.edge : undefined;
    this.#turn = this.#edge ? "edge" : "cluster";
  }

  get #remainingMs(): number {
    return this.call.retryMode === "forever" ? Infinity : this.call.deadline - performance.now();
  }

  /** Decides whether the edge gets the next attempt, and returns the key for that attempt. */
  async prepare(): Promise<string | undefined> {
    if (this.#turn === "edge" && this.#edge?.isDown) {
      await this.#edge.probe(this.call);
      if (this.#edge.isDown) this.#turn = "cluster";
    }
    return this.#turn === "cluster" ? await this.transport.keyFor(this.call) : this.#edge?.key;
  }

  /** Makes the next attempt. A cluster node gets all the remaining time. If the call is safe to retry, it is hedged after half of that time. */
  attempt<T>(perform: Perform<T>): Promise<Outcome<T>> {
    const { transport: { nodes }, call } = this;
    const remainingMs = call.deadline - performance.now();
    if (this.#edge && this.#turn !== "cluster") {
      // The call returns to the edge only if the cluster failed too. In that case, give an expensive query more time.
      const shareMs = Math.min(remainingMs / 2, this.#edgeFailures > 0 ? Infinity : EDGE_WAIT_MS);
      return new Attempt(call, this.#edge.node, this.#turn === "edge" && !this.#hasEdgeRejected ? shareMs : remainingMs).run(perform);
    }

    this.transport.probeHome(call, perform);
    const index = this.#index;
    if (nodes.length === 1 || call.retryMode) return new Attempt(call, nodes[index]!, remainingMs).run(perform);

    let hedge: Hedge<T> | undefined;
    const first: Attempt = new Attempt(call, nodes[index]!, remainingMs, () => {
      hedge = new Hedge(first, [...nodes.slice(index + 1), ...nodes.slice(0, index)], perform);
    });
    return first.run(perform).then((outcome) => (hedge ? this.#finish(hedge, outcome) : outcome));
  }

  async #finish<T>(hedge: Hedge<T>, first: Outcome<T>): Promise<Outcome<T>> {
    const outcome = await hedge.finish(first);
    this.#lastRejection = hedge.lastRejection ?? this.#lastRejection;
    if (outcome !== first) this.#moveTo(this.transport.nodes.indexOf(outcome.attempt.node));
    return outcome;
  }

  /** Switches to the node at index. If the current node was the preferred one, later calls switch too. */
  #moveTo(index: number): void {
    if (this.transport.preferred === this.#index) {
      this.transport.preferred = index;
      this.transport.probeWaitStart = performance.now();
    }
    this.#index = index;
  }

  /** Gives the other nodes one more timeout after a stream has stalled midway. Streams are not hedged after their first message. */
  extend(): void {
    if (this.#turn === "cluster" && this.transport.nodes.length > 1) this.restart();
  }

  /** Restarts the timeout after a stream has made progress. From then on, the stream does not switch between the edge and the cluster. */
  restart(): void {
    this.call.deadline = performance.now() + this.call.timeoutMs;
    this.#failures = this.#edgeFailures = 0;
    this.#lastRejection = undefined;
    if (this.#turn === "cluster") this.#edge = undefined;
    else this.#turn = "only the edge";
  }

  /** Waits until the next attempt may begin. It throws if the call must not be retried. */
  async retry(error: PembaError): Promise<void> {
    const { call } = this;
    if (this.#turn !== "cluster") this.#edgeFailures++;
    if (this.#turn === "edge") {
      if (await this.#leaveEdge(error)) return;
      this.#hasEdgeRejected = true;
    }

    if (!error.isTemporary) throw error;
    if (error.reason) this.#lastRejection = error;
    const delayMs = error.reason === "RATE_LIMIT_EXCEEDED" ? this.#delayForRateLimit(error) : this.#delayForNextNode(error);
    if (this.#remainingMs <= delayMs + MIN_BACKOFF_MS) throw this.#lastRejection ?? error;

    await sleep(call, delayMs);
    if (call.retryMode === "forever") call.deadline = performance.now() + call.timeoutMs;
    else if (this.#remainingMs <= 0) throw this.#lastRejection ?? error;
  }

  /**
   * Handles an error from the edge, and reports whether the call falls back to the cluster. If not, the error is handled as if the edge
   * were the only node.
   */
  async #leaveEdge(error: PembaError): Promise<boolean> {
    if (this.call.isMerged && error.reason === "NOT_SERVED_BY_EDGE") return false;
    if (isForCluster(error)) this.#edge = undefined;
    else if (!error.isTemporary || error.code === "resource_exhausted") return false;
    else if (error.reason) this.#lastRejection = error;
    else await this.#edge?.probe(this.call);
    this.#turn = "cluster";
    return true;
  }

  /** Returns the delay after a rate limit error, with jitter to spread out callers. The node did not start the request, so any request may be retried. */
  #delayForRateLimit({ retryDelayMs = MAX_BACKOFF_MS }: PembaError): number {
    const spareMs = Math.max(0, this.#remainingMs - retryDelayMs - MIN_BACKOFF_MS);
    return retryDelayMs + Math.random() * Math.min(retryDelayMs / 2 + MIN_BACKOFF_MS, spareMs / 2);
  }

  #delayForNextNode(error: PembaError): number {
    if (this.#turn !== "cluster") return backoffMs(this.#edgeFailures);
    const { transport, call } = this;
    this.#moveTo((this.#index + 1) % transport.nodes.length);
    if (call.retryMode === "once" && call.mayHaveApplied) throw error;

    this.#failures++;
    const round = this.#failures / transport.nodes.length;
    if (!Number.isInteger(round)) return 0;
    if (this.#edge) this.#turn = "edge";
    return backoffMs(round);
  }
}

/** Returns the backoff after a round of attempts, with jitter. Rounds are numbered from 1. */
function backoffMs(round: number): number {
  return (Math.min(MIN_BACKOFF_MS * 2 ** (round - 1), MAX_BACKOFF_MS) * (1 + Math.random())) / 2;
}

function sleep(call: Call, ms: number): Promise<void> {
  return new Promise((resolve, reject) => {
    if (call.signal?.aborted) throw canceled(call);
    const timer = setTimeout(() => {
      call.signal?.removeEventListener("abort", cancel);
      resolve();
    }, Math.ceil(ms));
    function cancel(): void {
      clearTimeout(timer);
      reject(canceled(call));
    }
    call.signal?.addEventListener("abort", cancel, { once: true });
  });
}
