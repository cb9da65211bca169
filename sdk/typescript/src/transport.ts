// HTTP requests to the nodes of a cluster, with failover.

import { failureError, mayHaveApplied, PembaError, responseError, type Failure } from "./errors.js";
import type { Exchange, HttpResponse, Send } from "./http.js";

/** These bound the pause between two rounds of attempts. */
const MIN_BACKOFF_MS = 20;
const MAX_BACKOFF_MS = 1000;

/** Matches a key that fits into a header. The errors of HTTP libraries would quote one that does not. */
const VALID_KEY = /^ *[!-~][ -~]*$/;

/** A key, or a function that returns the current one. */
export type Key = string | (() => string | Promise<string>);

/** The settings and the state of one call, which may consist of several requests. */
export interface Call {
  /** The full name of a method, such as "pemba.v1.PermissionService/Check". */
  readonly method: string;
  /** It is empty if the request concerns no tenant. */
  readonly tenant: string;
  /** The time that a stream gains with each message. */
  readonly timeoutMs: number;
  /** When the call fails, on the clock of performance.now. */
  deadline: number;
  readonly signal: AbortSignal | undefined;
  readonly headers: Record<string, string>;
  /** Replaces the key function, whose result depends on the caller. */
  readonly key?: string | undefined;
  /** "once" makes no further attempt after one that may have taken effect. With "forever", the timeout ends only an attempt. */
  readonly repeat?: "once" | "forever";
  /** The transport sets this once an attempt may have taken effect. */
  mayHaveApplied?: boolean;
}

/** A node's URL, both parsed and as errors quote it, and the path that precedes the names of methods. */
interface Node {
  readonly address: URL;
  readonly url: string;
  readonly prefix: string;
}

export class Transport {
  readonly #key: Key | undefined;
  readonly #send: Send;
  readonly nodes: readonly Node[];
  /** The index of the node that calls try first. It changes when that node fails. */
  preferred: number;

  constructor(urls: readonly string[], key: Key | undefined, insecure: boolean, send: Send) {
    if (!Array.isArray(urls) || urls.length === 0) throw new TypeError(`urls must be a list such as ["http://127.0.0.1:50051"]`);
    if (key && typeof key !== "function" && !isValidKey(key)) {
      throw new TypeError("the key must be a function, or a string without line breaks and other invalid characters");
    }
    this.nodes = urls.map((url) => parseNode(url, Boolean(key) && !insecure));
    this.preferred = Math.floor(Math.random() * urls.length);
    this.#key = key;
    this.#send = send;
  }

  /** Returns the key for the next attempt of a call. */
  async keyFor(call: Call): Promise<string | undefined> {
    const source = call.key ?? this.#key;
    if (typeof source !== "function") return source;
    const watchdog = new Watchdog(call, undefined, call.deadline - performance.now());
    try {
      return await watchdog.wait(askForKey(source));
    } finally {
      watchdog.end();
    }
  }

  /** Returns the response of the first node that answers. */
  async unary<Response>(call: Call, request: object): Promise<Response> {
    const body = JSON.stringify(request);
    for (const rounds = new Rounds(this, call); ; ) {
      const key = await this.keyFor(call);
      const attempt = rounds.begin();
      try {
        const response = JSON.parse((await attempt.post(this.#send, key, body, false)).body);
        if (typeof response !== "object" || response === null) throw new Error("the response is not a JSON object");
        return response;
      } catch (error) {
        await rounds.retry(attempt.fail(error));
      } finally {
        attempt.end();
      }
    }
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
      const key = await this.keyFor(call);
      const attempt = rounds.begin();
      const { url } = attempt.node;
      let hasDelivered = false;
      try {
        for await (const line of attempt.lines(await attempt.post(this.#send, key, body, true))) {
          const { result, error }: { result?: Message; error?: Failure } = JSON.parse(line);
          if (!result) throw failureError(url, error!);
          hasBegun = hasDelivered = true;
          // The consumer may take any time.
          attempt.pause();
          yield result;
          attempt.start(call.timeoutMs);
          rounds.restart();
        }
        if (call.repeat !== "forever") return;
        throw new PembaError("unavailable", "the node has ended the stream", { url });
      } catch (cause) {
        const error = attempt.fail(cause);
        if (hasBegun && !canResume) throw error;
        // A node ends a stream when its key expires, and the function may have a new one.
        if (hasDelivered && error.code === "unauthenticated" && typeof this.#key === "function") continue;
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

async function askForKey(source: () => unknown): Promise<string> {
  let key: unknown;
  try {
    key = await source();
  } catch (cause) {
    throw new PembaError("unauthenticated", "the key function has failed; its error is the cause of this one", { cause });
  }
  if (isValidKey(key)) return key;
  throw new PembaError("unauthenticated", "the key function must return a string that is not empty and has no line breaks or other invalid characters");
}

function parseNode(text: string, hasSecret: boolean): Node {
  const url = /^https?:\/\//.test(text) ? new URL(text) : undefined;
  if (!url || url.username || url.password || url.search || url.hash) throw new TypeError("each URL must look like https://pemba.example.com:50051");
  const isLoopback = /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname);
  if (hasSecret && url.protocol === "http:" && !isLoopback) {
    throw new TypeError(`refusing to send the key without TLS to ${url.host}; use https, or set insecure to allow it`);
  }
  return { address: url, url: url.href.replace(/\/$/, ""), prefix: url.pathname.replace(/\/?$/, "/") };
}

/** Ends a wait when its timer expires or the caller aborts the call, whether or not the awaited work notices that. */
class Watchdog {
  #timer: ReturnType<typeof setTimeout> | undefined;
  #reject: ((error: PembaError) => void) | undefined;
  #interruption: PembaError | undefined;
  readonly #cancel = () => this.interrupt(canceled(this.call));

  /** The URL is that of the awaited node. It is undefined for the key function. */
  constructor(readonly call: Call, readonly url: string | undefined, timeoutMs: number) {
    if (call.signal?.aborted) throw canceled(call);
    if (timeoutMs <= 0) throw this.#timeout();
    call.signal?.addEventListener("abort", this.#cancel);
    this.start(timeoutMs);
  }

  #timeout(): PembaError {
    return new PembaError("deadline_exceeded", `timeout waiting for ${this.url ?? "the key function"}`, { url: this.url });
  }

  start(timeoutMs: number): void {
    if (this.#interruption) throw this.#interruption;
    this.#timer = setTimeout(() => this.interrupt(this.#timeout()), Math.ceil(timeoutMs));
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

  constructor(call: Call, readonly node: Node, timeoutMs: number) {
    super(call, node.url, timeoutMs);
  }

  /** Returns a response with the status 200, or throws. */
  async post(send: Send, key: string | undefined, body: string, isStream: boolean): Promise<HttpResponse> {
    const { call, node } = this;
    const headers: Record<string, string> = { ...call.headers, "content-type": "application/json", accept: isStream ? "application/x-ndjson" : "application/json" };
    if (key) headers["authorization"] = `Bearer ${key}`;
    // Proxies route by this header. The node explains a name that does not fit into it.
    if (/^[!-~]{1,256}$/.test(call.tenant)) headers["pemba-tenant"] = call.tenant;
    this.#exchange = send({ node: node.address, path: node.prefix + call.method, headers, body, isStream, isOnlyChance: call.repeat === "once" });
    this.#isOpen = true;
    const response = await this.wait(this.#exchange.response);
    this.#isOpen = response.read !== undefined;
    if (response.status !== 200) throw responseError(node.url, response);
    call.mayHaveApplied = true;
    return response;
  }

  async *lines({ read }: HttpResponse): AsyncGenerator<string, void> {
    let rest = "";
    for (let piece; read && (piece = await this.wait(read())) !== undefined; ) {
      const parts = piece.split("\n");
      parts[0] = rest + parts[0];
      rest = parts.pop()!;
      yield* parts;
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

  /** Ends the attempt and translates the cause. It records in the call whether the attempt may have taken effect. */
  fail(cause: unknown): PembaError {
    this.end();
    const { url } = this.node;
    // fetch wraps the error of the network.
    const network = ((cause as Error | undefined)?.cause ?? cause) as { message?: string; code?: string } | undefined;
    const error = cause instanceof PembaError ? cause : new PembaError("unavailable", `${url}: ${network?.message || network?.code || cause}`, { url, cause });
    if (mayHaveApplied(error) && this.#exchange?.mayBeSent()) this.call.mayHaveApplied = true;
    return error;
  }
}

function canceled(call: Call): PembaError {
  return new PembaError("canceled", "the call was aborted", { cause: call.signal?.reason });
}

/** Chooses the nodes for the attempts of a request. Each round tries every node once, and the pauses between rounds grow. */
class Rounds {
  #index: number;
  #failures = 0;
  /** The last error with a reason, which says more than a failed connection does. */
  #refusal: PembaError | undefined;

  constructor(readonly transport: Transport, readonly call: Call) {
    this.#index = transport.preferred;
  }

  get #remainingMs(): number {
    return this.call.repeat === "forever" ? Infinity : this.call.deadline - performance.now();
  }

  /** Begins the next attempt. A node may hang, so one that can be repeated leaves half of the remaining time to the other nodes. */
  begin(): Attempt {
    const { transport: { nodes }, call } = this;
    const remainingMs = call.deadline - performance.now();
    return new Attempt(call, nodes[this.#index]!, nodes.length > 1 && !call.repeat ? remainingMs / 2 : remainingMs);
  }

  /** Restarts the timeout, because a stream has made progress. */
  restart(): void {
    this.call.deadline = performance.now() + this.call.timeoutMs;
    this.#failures = 0;
    this.#refusal = undefined;
  }

  /** Waits until the next attempt may begin. It throws if there must be none. */
  async retry(error: PembaError): Promise<void> {
    const { call } = this;
    if (!error.isTemporary) throw error;
    if (error.reason) this.#refusal = error;
    const pauseMs = error.reason === "RATE_LIMIT" ? this.#pauseForRateLimit(error) : this.#pauseForNextNode(error);
    if (this.#remainingMs <= pauseMs + MIN_BACKOFF_MS) throw this.#refusal ?? error;
    await sleep(call, pauseMs);
    if (call.repeat === "forever") call.deadline = performance.now() + call.timeoutMs;
    else if (this.#remainingMs <= 0) throw this.#refusal ?? error;
  }

  /** The node has not begun the request, so any request may be repeated. The jitter keeps callers from returning together. */
  #pauseForRateLimit({ retryAfterMs = MAX_BACKOFF_MS }: PembaError): number {
    const spareMs = Math.max(0, this.#remainingMs - retryAfterMs - MIN_BACKOFF_MS);
    return retryAfterMs + Math.random() * Math.min(retryAfterMs / 2 + MIN_BACKOFF_MS, spareMs / 2);
  }

  #pauseForNextNode(error: PembaError): number {
    const { transport, call } = this;
    const failed = this.#index;
    this.#index = (failed + 1) % transport.nodes.length;
    if (transport.preferred === failed) transport.preferred = this.#index;
    if (call.repeat === "once" && call.mayHaveApplied) throw error;

    this.#failures++;
    const round = this.#failures / transport.nodes.length;
    const backoffMs = Number.isInteger(round) ? Math.min(MIN_BACKOFF_MS * 2 ** (round - 1), MAX_BACKOFF_MS) : 0;
    return (backoffMs * (1 + Math.random())) / 2;
  }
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
