// HTTP requests to the nodes of a cluster, with failover.

import { setTimeout as sleep } from "node:timers/promises";
import { failureError, mayHaveApplied, PembaError, responseError, type Failure } from "./errors.js";

/** These bound the pause between two rounds of attempts. */
const MIN_BACKOFF_MS = 20;
const MAX_BACKOFF_MS = 1000;

/** Matches the codes of the errors of fetch that occur before a request is sent. */
const NOT_SENT = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|UNABLE_TO_VERIFY_LEAF_SIGNATURE)$|CERT/;

/** The settings and the state of one request or stream. */
export interface Call {
  /** A method of pemba.v1, such as "PermissionService/Check". */
  readonly method: string;
  readonly tenant: string;
  /** Limits a request with all its attempts, or the time that a stream waits for a message. */
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
  readonly headers?: Record<string, string>;
  /** "once" makes no further attempt after one that may have taken effect. "forever" ignores the timeout and waits for the rate limit. */
  readonly repeat?: "once" | "forever";
  /** The transport sets this once an attempt may have taken effect. */
  mayHaveApplied?: boolean;
}

export class Transport {
  readonly #key: string | undefined;
  readonly #fetch: typeof fetch;
  readonly urls: readonly string[];
  /** The index of the node that calls try first. It changes when that node fails. */
  preferred: number;

  constructor(urls: readonly string[], key: string | undefined, insecure: boolean, send: typeof fetch) {
    if (!Array.isArray(urls) || urls.length === 0) throw new TypeError(`urls must be a list such as ["http://127.0.0.1:50051"]`);
    // The error of fetch would quote the key.
    if (key && !/^[ -~]+$/.test(key)) throw new TypeError("the key has a line break or another invalid character");
    this.urls = urls.map((url) => validateUrl(url, Boolean(key) && !insecure));
    this.preferred = Math.floor(Math.random() * urls.length);
    this.#key = key;
    this.#fetch = send;
  }

  /** Returns the response of the first node that answers. */
  async unary<Response>(call: Call, request: object): Promise<Response> {
    const body = JSON.stringify(request);
    for (const rounds = new Rounds(this, call); ; ) {
      const attempt = new Attempt(rounds.url, call, rounds.attemptTimeoutMs);
      try {
        const response = await this.#post(attempt, body, "application/json");
        return (await response.json()) as Response;
      } catch (error) {
        await rounds.retry(attempt.explain(error));
      } finally {
        attempt.end();
      }
    }
  }

  /**
   * Yields the messages of a stream, and opens it again after a failure. Before each attempt, nextRequest returns the
   * request that continues after the last message, or undefined if everything has been received.
   */
  async *stream<Message>(call: Call, nextRequest: () => object | undefined): AsyncGenerator<Message, void> {
    const rounds = new Rounds(this, call);
    for (let request; (request = nextRequest()); ) {
      const body = JSON.stringify(request);
      const attempt = new Attempt(rounds.url, call, call.repeat ? call.timeoutMs : rounds.attemptTimeoutMs);
      try {
        for await (const line of lines(await this.#post(attempt, body, "application/x-ndjson"))) {
          const { result, error }: { result?: Message; error?: Failure } = JSON.parse(line);
          if (!result) throw failureError(attempt.url, error!);
          // The consumer may take any time.
          attempt.pause();
          yield result;
          attempt.start(call.timeoutMs);
          rounds.restart();
        }
        if (call.repeat !== "forever") return;
        throw new PembaError("unavailable", "the node has ended the stream", { url: attempt.url });
      } catch (error) {
        await rounds.retry(attempt.explain(error));
      } finally {
        attempt.end();
      }
    }
  }

  async #post({ url, call, signal }: Attempt, body: string, accept: string): Promise<Response> {
    const headers: Record<string, string> = { ...call.headers, "content-type": "application/json", accept };
    if (this.#key) headers["authorization"] = `Bearer ${this.#key}`;
    // Proxies route by this header. The node explains a name that does not fit into it.
    if (/^[!-~]{1,256}$/.test(call.tenant)) headers["pemba-tenant"] = call.tenant;
    // A redirect could take the request to a machine that the caller has not named.
    const response = await (0, this.#fetch)(`${url}/pemba.v1.${call.method}`, { method: "POST", headers, body, signal, redirect: "manual" });
    if (response.status !== 200) throw responseError(url, response.status, await response.text());
    call.mayHaveApplied = true;
    return response;
  }
}

function validateUrl(text: string, hasSecret: boolean): string {
  const url = /^https?:\/\//.test(text) ? new URL(text) : undefined;
  if (!url || url.username || url.password || url.search || url.hash) throw new TypeError("each URL must look like https://pemba.example.com:50051");
  const isLoopback = /^(localhost|127(\.\d+){3}|\[::1\])$/.test(url.hostname);
  if (hasSecret && url.protocol === "http:" && !isLoopback) {
    throw new TypeError(`refusing to send the key without TLS to ${url.host}; use https, or set insecure to allow it`);
  }
  return url.href.replace(/\/$/, "");
}

async function* lines(response: Response): AsyncGenerator<string, void> {
  const decoder = new TextDecoder();
  let rest = "";
  for await (const chunk of response.body!) {
    const parts = decoder.decode(chunk, { stream: true }).split("\n");
    parts[0] = rest + parts[0];
    rest = parts.pop()!;
    yield* parts;
  }
  if (rest) throw new Error("the response ends within a line");
}

/** One HTTP request. It is aborted when its timer expires, or when the caller aborts the call. */
class Attempt {
  readonly #controller = new AbortController();
  readonly #abort = () => this.#controller.abort();
  #timer: NodeJS.Timeout | undefined;
  readonly signal = this.#controller.signal;

  constructor(readonly url: string, readonly call: Call, timeoutMs: number) {
    if (call.signal?.aborted) throw canceled(call);
    call.signal?.addEventListener("abort", this.#abort);
    this.start(timeoutMs);
  }

  start(timeoutMs: number): void {
    this.#timer = setTimeout(this.#abort, timeoutMs);
  }

  pause(): void {
    clearTimeout(this.#timer);
  }

  end(): void {
    this.pause();
    this.call.signal?.removeEventListener("abort", this.#abort);
  }

  /** Translates what has ended the attempt, and records in the call whether the attempt may have taken effect. */
  explain(cause: unknown): PembaError {
    const { url, call } = this;
    const network = (cause as { cause?: NodeJS.ErrnoException } | undefined)?.cause;
    let error: PembaError;
    if (cause instanceof PembaError) error = cause;
    else if (call.signal?.aborted) error = canceled(call);
    else if (this.signal.aborted) error = new PembaError("deadline_exceeded", `timeout waiting for ${url}`, { url });
    else error = new PembaError("unavailable", `${url}: ${network?.message || network?.code || cause}`, { url, cause });
    if (mayHaveApplied(error) && !NOT_SENT.test(network?.code ?? "")) call.mayHaveApplied = true;
    return error;
  }
}

function canceled(call: Call): PembaError {
  return new PembaError("canceled", "the call was aborted", { cause: call.signal?.reason });
}

/** Chooses the nodes for the attempts of a call. Each round tries every node once, and the pauses between rounds grow. */
class Rounds {
  #index: number;
  #failures = 0;
  #deadline = 0;
  /** The last error with a reason, which says more than a failed connection does. */
  #refusal: PembaError | undefined;

  constructor(readonly transport: Transport, readonly call: Call) {
    this.#index = transport.preferred;
    this.restart();
  }

  get url(): string {
    return this.transport.urls[this.#index]!;
  }

  get #remainingMs(): number {
    return this.call.repeat === "forever" ? Infinity : this.#deadline - performance.now();
  }

  /** A node may hang, so an attempt leaves half of the remaining time to the other nodes. */
  get attemptTimeoutMs(): number {
    return Math.max(1, this.transport.urls.length > 1 ? this.#remainingMs / 2 : this.#remainingMs);
  }

  /** Restarts the timeout, because the call has made progress. */
  restart(): void {
    this.#deadline = performance.now() + this.call.timeoutMs;
    this.#failures = 0;
    this.#refusal = undefined;
  }

  /** Waits until the next attempt may begin. It throws if there must be none. */
  async retry(error: PembaError): Promise<void> {
    const { transport, call } = this;
    if (!error.isTemporary && !(call.repeat === "forever" && error.reason === "RATE_LIMIT")) throw error;
    const failed = this.#index;
    this.#index = (failed + 1) % transport.urls.length;
    if (transport.preferred === failed) transport.preferred = this.#index;
    if (call.repeat === "once" && call.mayHaveApplied) throw error;

    if (error.reason) this.#refusal = error;
    this.#failures++;
    const round = this.#failures / transport.urls.length;
    const backoffMs = Number.isInteger(round) ? Math.min(MIN_BACKOFF_MS * 2 ** (round - 1), MAX_BACKOFF_MS) : 0;
    const pauseMs = (backoffMs * (1 + Math.random())) / 2;
    if (this.#remainingMs <= pauseMs + MIN_BACKOFF_MS) throw this.#refusal ?? error;
    await sleep(pauseMs, undefined, { signal: call.signal }).catch(() => Promise.reject(canceled(call)));
  }
}
