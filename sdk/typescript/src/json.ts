// Converts values to and from JSON without changing them. JSON.stringify silently turns a promise into {}, and JSON.parse
// rounds a 64-bit ID. In a caveat, such a change can lift a ban.

/** Stops the encoding of a value that contains itself. Nodes have lower limits. */
const MAX_DEPTH = 100;

/** A context has integers as numbers, whereas protobuf's JSON format expects 64-bit integers as strings. */
type BigintFormat = "number" | "string";

/** Encodes a plain object whose values have the type Json. For anything else, it throws a TypeError with a path that begins with name. */
export function stringifyObject(name: string, object: unknown, bigintFormat: BigintFormat): string {
  if (!isPlainObject(object)) throw unsupported(name, object, "pass a plain object");

  function encode(path: string, value: unknown, depth: number): string {
    if (depth > MAX_DEPTH) throw new TypeError(`${path.slice(0, 80)}... contains itself or is nested too deeply; pass only the values that are needed`);

    if (value === null || typeof value === "boolean" || typeof value === "string") return JSON.stringify(value);
    if (typeof value === "number") return encodeNumber(path, value);
    if (typeof value === "bigint") return bigintFormat === "number" ? `${value}` : `"${value}"`;
    if (Array.isArray(value)) return encodeArray(path, value, depth + 1);
    if (isPlainObject(value)) return encodeProperties(path, value, depth + 1);
    if (isDate(value)) return encodeDate(path, value);

    throw unsupported(path, value, "pass a plain object, an array, a string, a number, a bigint, a boolean, a Date or null");
  }

  function encodeArray(path: string, array: unknown[], depth: number): string {
    // Unlike map, Array.from also visits the holes of a sparse array.
    const items = Array.from(array, (item, index) => encode(`${path}[${index}]`, item, depth));
    return `[${items.join(",")}]`;
  }

  function encodeProperties(path: string, properties: Record<string, unknown>, depth: number): string {
    const members: string[] = [];
    for (const key of Object.getOwnPropertyNames(properties)) {
      const value = properties[key];
      if (value === undefined) continue;

      if (!Object.prototype.propertyIsEnumerable.call(properties, key)) {
        throw new TypeError(`${path}.${key} is not enumerable; pass a plain object with only the properties that are needed`);
      }
      members.push(`${JSON.stringify(key)}:${encode(`${path}.${key}`, value, depth)}`);
    }
    return `{${members.join(",")}}`;
  }

  return encodeProperties(name, object, 1);
}

function encodeNumber(path: string, value: number): string {
  if (!Number.isFinite(value)) throw new TypeError(`${path} is ${value}; pass a finite number`);
  if (Object.is(value, -0)) return "-0.0";

  // A number this large may be a rounded integer. In exponent notation, a node accepts it only as a double.
  return Math.abs(value) > Number.MAX_SAFE_INTEGER ? value.toExponential() : String(value);
}

function encodeDate(path: string, date: Date): string {
  if (Number.isNaN(date.getTime())) throw new TypeError(`${path} is an invalid Date; pass a valid one`);
  return `"${Date.prototype.toISOString.call(date)}"`;
}

/** Unlike instanceof, this also recognizes a date from another realm, as under Jest. */
function isDate(value: unknown): value is Date {
  try {
    Date.prototype.getTime.call(value);
    return true;
  } catch {
    return false;
  }
}

/** Reports whether value is an object that has all its data in its own properties. */
function isPlainObject(value: unknown): value is Record<string, unknown> {
  if (Object.prototype.toString.call(value) !== "[object Object]" || Symbol.iterator in (value as object)) return false;

  const prototype = Object.getPrototypeOf(value);
  if (prototype === null || prototype === Object.prototype) return true;
  if (Object.getPrototypeOf(prototype) !== null) return false;

  // The Object.prototype of another realm can be recognized because its own constructor inherits from it.
  if (Object.prototype.isPrototypeOf.call(prototype, prototype.constructor)) return true;

  // Some parsers of query strings use an empty prototype instead of none.
  return Reflect.ownKeys(prototype).length === 0;
}

/** Returns the error for a value of an unsupported type. It does not show the value, which may be confidential. */
function unsupported(path: string, value: unknown, fix: string): TypeError {
  if (value === undefined || value === null) return new TypeError(`${path} is ${value}; ${fix}`);
  if (typeof value !== "object") return new TypeError(`${path} is a ${typeof value}; ${fix}`);
  if ("then" in value && typeof value.then === "function") return new TypeError(`${path} is a promise; await it, and pass its result`);

  const className = value.constructor?.name;
  if (!className || className === "Object") return new TypeError(`${path} is not a plain object; ${fix}`);
  return new TypeError(`${path} is an instance of ${className}; ${fix}`);
}

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[-+.\deE]*/g;

/** Works like JSON.parse, but returns a bigint for an integer that a number cannot represent unambiguously. */
export function parseExactly(text: string): unknown {
  const rounded: unknown = JSON.parse(text);
  // Every integer with fewer digits is safe.
  if (!/\d{16}/.test(text)) return rounded;

  // Node.js 20 does not show a number's source text to a reviver. So parse a second copy, in which large integers are quoted.
  const quoted = text.replace(STRING_OR_NUMBER, (token) => (isLargeInteger(token) ? `"${token}"` : token));
  return restoreIntegers(rounded, JSON.parse(quoted));
}

function isLargeInteger(token: string): boolean {
  return /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
}

/** Returns rounded, with a bigint wherever it has a number and quoted has a string. Both must have the same shape. */
function restoreIntegers(rounded: unknown, quoted: unknown): unknown {
  if (typeof rounded === "number" && typeof quoted === "string") return BigInt(quoted);
  if (typeof rounded !== "object" || rounded === null) return rounded;

  const parts = rounded as Record<string, unknown>;
  for (const [key, part] of Object.entries(quoted as object)) parts[key] = restoreIntegers(parts[key], part);
  return parts;
}
