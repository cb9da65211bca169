// Calls of pemba.v1 as JSON.

// A Failure is an error of the API. Its reason is that of pemba.v1.Error, or "UNREACHABLE".
export class Failure extends Error {
  constructor(message, reason, metadata = {}, code = "") {
    super(message);
    this.code = code; // of Connect, such as "invalid_argument"
    this.reason = reason;
    this.metadata = metadata;
  }
}

const keyItem = "pemba-key"; // of this tab
let askForKey; // returns the key that a person enters, "" = none
let entering; // the promise of askForKey, for all requests that were rejected
let running = 0;

export const tenant = {
  name: "", // "" = the default one
  loading: undefined, // the promise of data that the playground loads
};

// address returns the URL of a page with a question.
export function address(page, question = {}) {
  const query = new URLSearchParams(tenant.name ? { tenant: tenant.name, ...question } : question);
  return `#/${page}` + (query.size ? "?" + query : "");
}

export function onMissingKey(ask) {
  askForKey = ask;
}

// call returns the response of a unary method.
export async function call(method, request = {}) {
  return (await send(method, request)).json();
}

// list returns the responses of a streaming method, all of them.
export async function list(method, request) {
  const text = await (await send(method, request)).text();
  return text.split("\n").filter(Boolean).map((line) => {
    const { result, error } = JSON.parse(line);
    if (error) throw failure(error);
    return result;
  });
}

// omitEmpty leaves out empty strings: the server refuses them in fields such as the tenant.
const omitEmpty = (_, value) => (value === "" ? undefined : value);

// inTenant adds the tenant. ExplainRequest has it in its check.
const inTenant = (request) => (request.check ? { ...request, check: inTenant(request.check) } : { tenant: tenant.name, ...request });

async function send(method, request) {
  await tenant.loading;
  // The URL is relative, because a proxy may serve the node under a path.
  return post("../pemba.v1." + method, JSON.stringify(method === "TenantService/ListTenants" ? request : inTenant(request), omitEmpty));
}

// post returns the response to a request, with the key of this tab.
export async function post(path, body) {
  document.getElementById("progress").hidden = !++running;
  try {
    for (;;) {
      const key = sessionStorage.getItem(keyItem);
      const response = await fetch(path, {
        method: "POST", body, cache: "no-store",
        headers: { "Content-Type": "application/json", ...(key && { Authorization: "Bearer " + key }) },
      }).catch(() => {
        throw new Failure("The node does not answer.", "UNREACHABLE");
      });
      if (response.ok) return response;
      const text = await response.text();
      const e = failure(errorOf(text, response.status));
      if (response.status !== 401) throw e;
      if (key !== sessionStorage.getItem(keyItem)) continue; // it has been replaced
      entering ??= askForKey(key ?? "").finally(() => (entering = undefined));
      const entered = await entering;
      if (!entered) throw new Failure("This server requires a key.", "NO_KEY");
      sessionStorage.setItem(keyItem, entered);
    }
  } finally {
    document.getElementById("progress").hidden = !--running;
  }
}

function errorOf(text, status) {
  try {
    const body = JSON.parse(text);
    return body.error ?? body;
  } catch {
    return { message: `The server answered with status ${status}.` };
  }
}

function failure(error) {
  const info = error.details?.find((d) => d.type?.endsWith("google.rpc.ErrorInfo"));
  const { reason = error.reason ?? error.code ?? "", metadata } = info ? errorInfo(info.value) : {};
  return new Failure(error.message ?? "The request failed.", reason, metadata, error.code);
}

// errorInfo decodes google.rpc.ErrorInfo: reason = 1, metadata = 3, with keys = 1 and values = 2.
function errorInfo(base64) {
  const bytes = Uint8Array.from(atob(base64), (c) => c.charCodeAt(0));
  const [reason] = fields(bytes, 1);
  const metadata = fields(bytes, 3).map((entry) => [1, 2].map((n) => text(fields(entry, n)[0])));
  return { reason: text(reason), metadata: Object.fromEntries(metadata) };
}

const text = (bytes) => new TextDecoder().decode(bytes);

// fields returns the values with a number in a message that has only text and messages.
function fields(bytes, number) {
  const found = [];
  for (let at = 0; at < bytes.length; ) {
    const tag = bytes[at++];
    let length = 0;
    for (let shift = 0; ; shift += 7) {
      length |= (bytes[at] & 127) << shift;
      if (bytes[at++] < 128) break;
    }
    if (tag >> 3 === number) found.push(bytes.subarray(at, at + length));
    at += length;
  }
  return found;
}
