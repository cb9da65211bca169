// Divides a batch into requests that a node accepts.

import type * as wire from "./wire.js";

/** A node's limit on the checks in a batch. */
export const MAX_BATCH = 1000;

/** Limits the JSON of the checks in one request. A character takes at most three bytes, and a node accepts 16 MiB. */
const MAX_CHARACTERS = 1 << 20;

/** Returns the items in order, in parts that are not empty. */
export function split(items: readonly object[]): object[][] {
  const parts: object[][] = [];
  let characters = 0;
  for (const item of items) {
    const size = JSON.stringify(item).length;
    const last = parts.at(-1);
    characters += size;
    if (last && last.length < MAX_BATCH && characters <= MAX_CHARACTERS) {
      last.push(item);
    } else {
      parts.push([item]);
      characters = size;
    }
  }
  return parts;
}

/** Makes the error of a result name the index that its check has in the whole batch. */
export function renumber(result: wire.BatchCheckResult, index: number): wire.BatchCheckResult {
  if (!result.error) return result;
  const fix = (text = "") => text.replace(/^items\[\d+\]/, `items[${index}]`);
  return { ...result, error: { ...result.error, field: fix(result.error.field), message: fix(result.error.message) } };
}
