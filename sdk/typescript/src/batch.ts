// Divides a batch into requests that a node accepts.

import type * as wire from "./wire.js";

/** A node's limit on the checks in a batch. */
const MAX_BATCH = 1000;

/** Limits the JSON of the checks in one request, so that a node with little memory accepts it. */
const MAX_BYTES = 500_000;

/** Returns the items in order, in parts that are not empty. */
export function split(items: readonly object[]): object[][] {
  const parts: object[][] = [];
  let bytes = 0;
  for (const item of items) {
    const text = JSON.stringify(item);
    // A character that is not ASCII takes at most three bytes.
    const size = /[^ -~]/.test(text) ? 3 * text.length : text.length;
    const last = parts.at(-1);
    bytes += size;
    if (last && last.length < MAX_BATCH && bytes <= MAX_BYTES) {
      last.push(item);
    } else {
      parts.push([item]);
      bytes = size;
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
