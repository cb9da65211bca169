// Merges concurrent checks into one request, which is several times cheaper for the client and the node.

import { PembaError } from "./errors.js";
import { decodeCheckResult, decodeResult, type CheckResult } from "./model.js";
import type { Call, Transport } from "./transport.js";
import type * as wire from "./wire.js";

const MAX_BATCH = 64;

/** When a batch times out, a check is retried alone if its own deadline is at least this much later than the batch's. */
const MIN_SPARE_MS = 100;

interface Waiter {
  readonly call: Call;
  readonly item: object;
  readonly resolve: (result: CheckResult | undefined) => void;
  readonly reject: (error: unknown) => void;
}

/** Batches the checks that start in the same turn of the event loop. Each caller gets the same result or error as for a single check. */
export class Merger {
  /** The batches that have not been sent yet. The map key is the JSON of the key, headers and scope that a batch's checks share. */
  readonly #open = new Map<string, Waiter[]>();

  constructor(readonly transport: Transport) {}

  /** Adds a check to a batch and returns its result. It returns undefined if the caller must send the check alone, in its own async context. */
  async check(call: Call, scope: object, item: object): Promise<CheckResult | undefined> {
    const key = await this.transport.keyFor(call);
    const shared = JSON.stringify([key, call.headers, scope]);

    let batch = this.#open.get(shared);
    if (!batch || batch.length === MAX_BATCH) {
      const waiters: Waiter[] = (batch = []);
      this.#open.set(shared, waiters);
      setImmediate(() => {
        this.#open.delete(shared);
        if (waiters.length === 1) waiters[0]!.resolve(undefined);
        else void this.#send(key, scope, waiters);
      });
    }

    return new Promise((resolve, reject) => batch.push({ call, item, resolve, reject }));
  }

  async #send(key: string | undefined, scope: object, waiters: Waiter[]): Promise<void> {
    const first = waiters[0]!.call;
    const deadline = Math.min(...waiters.map((waiter) => waiter.call.deadline));
    // The header makes the node reject an expensive check, which would delay the others.
    const headers = { ...first.headers, "pemba-cheap-only": "1" };
    const call = { ...first, method: "pemba.v1.PermissionService/BatchCheck", deadline, key, headers, isMerged: true };

    try {
      const items = waiters.map((waiter) => waiter.item);
      const { results, consistencyToken } = await this.transport.unary<wire.BatchCheckResponse>(call, { ...scope, items });
      for (const [i, { resolve }] of waiters.entries()) {
        const isDecided = results.length === waiters.length && !decodeResult(results[i]!).error;
        resolve(isDecided ? decodeCheckResult(results[i]!, consistencyToken) : undefined);
      }
    } catch (error) {
      // The transport retries temporary errors, so one that arrives here means a timeout. Any other error may be caused by just one of the
      // checks.
      const isTimeUp = error instanceof PembaError && error.isTemporary;
      for (const waiter of waiters) {
        if (isTimeUp && waiter.call.deadline < deadline + MIN_SPARE_MS) waiter.reject(error);
        else waiter.resolve(undefined);
      }
    }
  }
}
