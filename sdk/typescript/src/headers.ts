// The headers that a caller adds to a request.

/** HTTP headers, such as x-request-id or traceparent. A header whose value is undefined is omitted. */
export type CallHeaders = Readonly<Record<string, string | undefined>>;

/** The headers that callers may not set, because they carry the key, the tenant or the message framing. */
const RESERVED = new Set([
  "authorization", "pemba-tenant", "accept", "accept-encoding", "connection", "content-encoding", "content-length", "content-type",
  "expect", "host", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade",
]);

/** The only headers that are forwarded to an edge. Any other header may be a credential for the cluster, or for a gateway in front of it. */
const FOR_EDGE = new Set(["pemba-cheap-only", "user-agent", "x-request-id", "traceparent", "tracestate"]);

/** Returns the headers that an edge may see. The names must be in lower case. */
export function headersForEdge(headers: Record<string, string>): Record<string, string> {
  const allowed: Record<string, string> = {};
  for (const name in headers) if (FOR_EDGE.has(name)) allowed[name] = headers[name]!;
  return allowed;
}

/** Validates headers and adds them to target, with names in lower case. Errors never quote a value, which may be a secret. */
export function addHeaders(target: Record<string, string>, headers: CallHeaders | undefined): void {
  if (headers === undefined) return;
  // Reject a Map, a Headers object or a promise, which would silently look empty.
  if (Object.prototype.toString.call(headers) !== "[object Object]" || Symbol.iterator in headers) {
    throw new TypeError(`headers must be a plain object, such as { "x-request-id": id }`);
  }

  for (const [given, value] of Object.entries(headers)) {
    const name = given.toLowerCase();
    if (!/^[\w!#$%&'*+.^`|~-]+$/.test(given)) throw new TypeError(`${JSON.stringify(given)} is not the name of a header`);
    if (RESERVED.has(name)) throw new TypeError(`the header ${name} belongs to the client; remove it from the headers`);
    if (value === undefined) continue;
    if (typeof value !== "string" || !/^[ -~]*$/.test(value)) throw new TypeError(`the header ${name} must be a string of printable ASCII characters`);
    target[name] = value;
  }
}
