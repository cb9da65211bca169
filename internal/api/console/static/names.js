// Names of objects, subjects and tuples as text, and what the schema offers.

import { call, tenant } from "./api.js";
import { command } from "./dom.js";
import { files } from "./files.js";

const latest = { latest: {} };
export const consistency = latest;

// parseSubject reads type:id or type:id#relation. It returns undefined if text is neither.
export function parseSubject(text) {
  const [, type, id, relation = ""] = text.trim().match(/^([^:#\s]+):([^#]+?)(?:#([^#\s]+))?$/) ?? [];
  return type && { type, id, relation };
}

// parseObject reads type:id.
export function parseObject(text) {
  const { type, id, relation } = parseSubject(text) ?? {};
  return type && !relation ? { type, id } : undefined;
}

export const nameOf = ({ type, id, relation }) => `${type}:${id}` + (relation ? "#" + relation : "");
export const keyOf = (tuple) => `${nameOf(tuple.object)}#${tuple.relation}@${nameOf(tuple.subject)}`;

// tupleText returns a tuple as "pemba tuple write" reads it.
export function tupleText(tuple) {
  const { caveat, expires } = tuple;
  return keyOf(tuple) + (caveat ? `[${caveat.name}${caveat.contextJson ? ":" + caveat.contextJson : ""}]` : "") + (expires ? `[expiration:${expires}]` : "");
}

// pemba shows a command for the current tenant. The playground has an address of its own.
export const pemba = (...words) => command("pemba", ...words, ...(tenant.name ? ["--tenant", tenant.name] : []), ...(files.length ? ["--addr", location.host] : []));

// block returns a text as a key of a validation file. A number says how far it is indented if
// its own first line is, too.
export const block = (name, text) => `${name}: |${/^\n* /.test(text) ? 2 : ""}-\n${text.trimEnd().replace(/^(?=.)/gm, "  ")}\n`;

// types returns the types of the schema. They are read once per page.
let described;
export function types() {
  described ??= call("SchemaService/DescribeSchema", { consistency }).then((r) => r.types);
  described.catch(forgetTypes);
  return described;
}
export const forgetTypes = () => (described = undefined);

const recentItem = "pemba-recent";
const mostRecent = 50;

// recent returns names from earlier questions, newest first.
export function recent() {
  try {
    return JSON.parse(localStorage.getItem(recentItem)) ?? [];
  } catch {
    return [];
  }
}

export function remember(...names) {
  localStorage.setItem(recentItem, JSON.stringify([...new Set([...names, ...recent()])].slice(0, mostRecent)));
}
