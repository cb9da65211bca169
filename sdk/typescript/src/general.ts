// Prepares the requests of call and stream, using the generated method table.

import { stringifyObject } from "./json.js";
import { METHODS, type Method } from "./wire.js";

/** Describes a method that is not in the table, such as one of pemba.iam.v1. It may change data, so it is treated as a write. */
const FOREIGN: Method = { onlyReads: false, streams: false, tenant: "", consistency: "", token: "" };

export function findMethod(name: string): Method & { fullName: string } {
  const short = String(name).replace(/^pemba\.v1\./, "");
  if (Object.hasOwn(METHODS, short)) return { ...METHODS[short as keyof typeof METHODS], fullName: `pemba.v1.${short}` };
  if (/^pemba(\.\w+)+\/\w+$/.test(name)) return { ...FOREIGN, fullName: name };
  throw new TypeError(`there is no method ${JSON.stringify(name)} over HTTP; name one of docs/reference/api.md, such as "SchemaService/ReadSchema"`);
}

/** Returns a one-element list with the value at a path such as "check.tenant", or an empty list if there is no such property. */
export function lookUp(message: unknown, path: string): unknown[] {
  if (!path) return [];
  for (const name of path.split(".")) {
    if (typeof message !== "object" || message === null || !(name in message)) return [];
    message = (message as Record<string, unknown>)[name];
  }
  return [message];
}

/** Returns a copy of message with the value set at path. If path is empty, it returns message unchanged. */
export function withField(message: object | undefined, path: string, value: unknown): object {
  if (!path) return message ?? {};
  const [name = "", ...rest] = path.split(".");
  return { ...message, [name]: rest.length > 0 ? withField(lookUp(message, name)[0] as object, rest.join("."), value) : value };
}

/** Converts a request to plain JSON values. It throws if JSON cannot represent a value. */
export function encodeRequest(request: object): object {
  return JSON.parse(stringifyObject("request", request, "string"));
}
