// The entry point for Node.js, where node:http costs a third as much per request as fetch. No other part of the client imports from
// Node.js.

// Use default imports. Instrumentation patches the "request" function on these objects, and a named import would miss the patch.
import http from "node:http";
import https from "node:https";
import { Client as WebClient, type Runtime } from "./client.js";
import type { Exchange, HttpRequest, HttpResponse } from "./http.js";

export * from "./index.js";

/** How long an idle connection stays open. Nodes close idle connections after two minutes, and most proxies after one. */
const IDLE_MS = 30_000;

/** The maximum number of connections to one node, excluding streams. Additional requests wait, within their timeouts. */
const MAX_CONNECTIONS = 256;

/**
 * Creates the connection pools. All clients share them, so a client does not need to be closed. Idle connections do not keep the process
 * alive. Streams have a separate pool, so that watches cannot use up the connections that checks need.
 */
function pools(Agent: typeof http.Agent) {
  const options = { keepAlive: true, timeout: IDLE_MS };
  return { calls: new Agent({ ...options, maxSockets: MAX_CONNECTIONS }), streams: new Agent(options) };
}

const PLAIN = pools(http.Agent);
const SECURE = pools(https.Agent);

function send({ node, path, headers, body, isStream, isSingleAttempt }: HttpRequest): Exchange {
  const isSecure = node.protocol === "https:";
  const pool = (isSecure ? SECURE : PLAIN)[isStream ? "streams" : "calls"];
  const hostname = node.hostname.startsWith("[") ? node.hostname.slice(1, -1) : node.hostname;
  const port = Number(node.port) || (isSecure ? 443 : 80);
  const request = (isSecure ? https : http).request({ method: "POST", hostname, port, path, headers, agent: isSingleAttempt ? false : pool });

  let isConnected = false;
  request.on("socket", (socket) => {
    // The pool may also pass a connection directly from one request to the next, without setting reusedSocket.
    if (request.reusedSocket || !socket.connecting) isConnected = true;
    else socket.once(isSecure ? "secureConnect" : "connect", () => (isConnected = true));
  });

  // Closes the idle connections to the node. A firewall or a restart drops all of them at once, often silently, and trying each would use
  // up the timeout.
  function closeUnused(): void {
    if (!request.reusedSocket) return;
    for (const [name, sockets] of Object.entries(pool.freeSockets)) {
      if (name.startsWith(`${hostname}:${port}:`)) sockets?.slice().forEach((socket) => socket.destroy());
    }
  }

  let isAborted = false;
  const response = new Promise<HttpResponse>((resolve, reject) => {
    request.on("error", (error) => {
      if (!isAborted) closeUnused();
      reject(error);
    });

    request.on("response", (message) => {
      const status = message.statusCode!;
      const retryAfter = message.headers["retry-after"];
      message.setEncoding("utf8").on("error", reject);
      if (isStream && status === 200) {
        const pieces = message[Symbol.asyncIterator]();
        resolve({ status, retryAfter, body: "", read: async () => (await pieces.next()).value });
        return;
      }

      let text = "";
      message.on("data", (piece) => (text += piece)).on("end", () => resolve({ status, retryAfter, body: text }));
    });
  });
  request.end(body);

  function abort(isSuspect: boolean): void {
    isAborted = true;
    request.destroy();
    if (isSuspect) closeUnused();
  }

  return { response, mayBeSent: () => isConnected, abort };
}

export class Client extends WebClient {
  static override readonly runtime: Runtime = { send, canMerge: true };
}
