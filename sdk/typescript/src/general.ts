// Prepares the requests of the general calls, with the help of the generated table of methods.

import { encodeContext, type Context } from "./model.js";
import { METHODS, type Method } from "./wire.js";

/** A method of another API, such as pemba.iam.v1, is not in the table. It may change something, so it is never repeated. */
const FOREIGN: Method = { onlyReads: false, streams: false, tenant: "", consistency: "", token: "" };

export function findMethod(name: string): Method & { fullName: string } {
  const short = String(name).replace(/^pemba\.v1\./, "");
  if (Object.hasOwn(METHODS, short)) return { ...METHODS[short as keyof typeof METHODS], fullName: `pemba.v1.${short}` };
  if (/^pemba(\.\w+)+\/\w+$/.test(name)) return { ...FOREIGN, fullName: name };
  throw new TypeError(`there is no method ${JSON.stringify(name)} over HTTP; name one of docs/reference/api.md, such as "SchemaService/ReadSchema"`);
}

/** Returns the value at a path such as "check.tenant", in a list that is empty if there is no such property. */
export function lookUp(message: unknown, path: string): unknown[] {
  if (!path) return [];
  for (const name of path.split(".")) {
    if (typeof message !== "object" || message === null || !(name in message)) return [];
    message = (message as Record<string, unknown>)[name];
  }
  return [message];
}

/** Returns a copy of a message that has a value at a path. For the empty path, it returns the message. */
export function withField(message: object | undefined, path: string, value: unknown): object {
  if (!path) return message ?? {};
  const [name = "", ...rest] = path.split(".");
  return { ...message, [name]: rest.length > 0 ? withField(lookUp(message, name)[0] as object, rest.join("."), value) : value };
}

/** Returns a request as plain JSON values. It refuses those that JSON would lose. */
export function encodeRequest(request: object): object {
  if (typeof request !== "object" || request === null || Array.isArray(request)) throw new TypeError("a request must be an object");
  return JSON.parse(encodeContext(request as Context)!);
}
