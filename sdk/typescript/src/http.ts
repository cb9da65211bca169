// The HTTP interface that the transport uses, and an implementation based on fetch. node.ts has one based on node:http.

export interface HttpRequest {
  readonly node: URL;
  readonly path: string;
  readonly headers: Record<string, string>;
  readonly body: string;
  /** If true, a successful response is read incrementally instead of all at once. */
  readonly isStream: boolean;
  /** True if the request cannot be retried. It should then avoid an idle connection, which the server may have closed. */
  readonly isSingleAttempt: boolean;
}

export interface HttpResponse {
  readonly status: number;
  readonly retryAfter: string | undefined;
  /** The whole body. It is empty if read is set. */
  readonly body: string;
  /** Returns the next chunk of a stream, or undefined at its end. It is set only for streams with the status 200. */
  readonly read?: () => Promise<string | undefined>;
}

/** One POST request in progress. It never follows redirects, which could lead to a host that the caller did not configure. */
export interface Exchange {
  readonly response: Promise<HttpResponse>;
  /** Reports whether any part of the request may have been sent. */
  mayBeSent(): boolean;
  /** Aborts an unfinished request. isSuspect indicates that other connections to the node may be dead, too. */
  abort(isSuspect: boolean): void;
}

export type Send = (request: HttpRequest) => Exchange;

/** Matches the error codes of Node.js's fetch that prove that the request was not sent. */
const NOT_SENT = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT|UNABLE_TO_VERIFY_LEAF_SIGNATURE)$|CERT/;

/** Sends a request with fetch. Frameworks replace the global one at any time, so it is looked up for each request. */
export function sendWithFetch({ node, path, headers, body, isStream }: HttpRequest, send: typeof fetch = fetch): Exchange {
  const controller = new AbortController();
  let mayBeSent = true;
  // Browsers send their own User-Agent. Overriding it would require CORS permission from the node.
  if ((globalThis as { navigator?: { userAgent?: string } }).navigator?.userAgent?.startsWith("Mozilla/")) delete headers["user-agent"];

  async function post(): Promise<HttpResponse> {
    const response = await send(node.origin + path, { method: "POST", headers, body, signal: controller.signal, redirect: "manual" });
    const head = { status: response.status, retryAfter: response.headers.get("retry-after") ?? undefined };
    if (!isStream || response.status !== 200 || !response.body) return { ...head, body: await response.text() };

    const reader = response.body.getReader();
    const decoder = new TextDecoder();
    const read = () => reader.read().then(({ done, value }) => (done ? undefined : decoder.decode(value, { stream: true })));
    return { ...head, body: "", read };
  }

  return {
    response: post().catch((error) => {
      mayBeSent = !NOT_SENT.test(error?.cause?.code ?? "");
      throw error;
    }),
    mayBeSent: () => mayBeSent,
    abort: () => controller.abort(),
  };
}
