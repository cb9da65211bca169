// Divides a batch into requests that a node accepts.

import type * as wire from "./wire.js";

/** The maximum number of checks that a node accepts in one batch. */
const MAX_BATCH = 1000;

/** The maximum JSON size of the checks in one request. It is low enough for a node with little memory. */
const MAX_BYTES = 500_000;

/** Splits the items into nonempty parts that each fit in one request, preserving their order. */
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

/** Rewrites a result's error so that it refers to the check's index in the whole batch, rather than in one request. */
export function renumber(result: wire.BatchCheckResult, index: number): wire.BatchCheckResult {
  if (!result.error) return result;
  const fix = (text = "") => text.replace(/^items\[\d+\]/, `items[${index}]`);
  return { ...result, error: { ...result.error, field: fix(result.error.field), message: fix(result.error.message) } };
}
