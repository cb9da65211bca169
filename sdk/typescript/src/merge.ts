// Merges concurrent checks into one request, which is several times cheaper for the client and the node.

import { PembaError } from "./errors.js";
import { decodeAnswer, decodeResult, type Answer } from "./model.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

const MAX_BATCH = 64;

/** What all checks of a batch must share. */
export interface Scope {
  readonly tenant: string;
  readonly consistency: object | undefined;
}

interface Waiter {
  readonly item: object;
  readonly resolve: (answer: Answer | Promise<Answer>) => void;
  readonly reject: (error: unknown) => void;
}

/** Collects the checks that begin in one turn of the event loop. The answers and errors are those of single checks. */
export class Merger {
  /** The batches that have not been sent yet, by the JSON of their scope. */
  readonly #open = new Map<string, Waiter[]>();

  constructor(readonly transport: Transport, readonly timeoutMs: number) {}

  check(scope: Scope, item: object): Promise<Answer> {
    const key = JSON.stringify(scope);
    let batch = this.#open.get(key);
    if (!batch || batch.length === MAX_BATCH) {
      const waiters: Waiter[] = (batch = []);
      this.#open.set(key, waiters);
      setImmediate(() => {
        this.#open.delete(key);
        // A waiter that already has its answer ignores the rejection.
        this.#send(scope, waiters).catch((error) => waiters.forEach((waiter) => waiter.reject(error)));
      });
    }
    return new Promise((resolve, reject) => batch.push({ item, resolve, reject }));
  }

  async #send(scope: Scope, waiters: Waiter[]): Promise<void> {
    const deadline = performance.now() + this.timeoutMs;
    const response = waiters.length > 1 ? await this.#sendBatch(scope, waiters) : undefined;
    for (const [i, { item, resolve }] of waiters.entries()) {
      const result = response?.results[i];
      const isDecided = result && !decodeResult(result).error;
      resolve(isDecided ? decodeAnswer(result, response.token) : this.#sendAlone(scope, item, deadline - performance.now()));
    }
  }

  /** Returns undefined if the batch cannot be encoded or is refused, because the fault may lie in only one of its checks. */
  async #sendBatch(scope: Scope, waiters: Waiter[]): Promise<wire.BatchCheckResponse | undefined> {
    // The header makes the node refuse an expensive check, which would delay the others.
    const call = { method: "PermissionService/BatchCheck", tenant: scope.tenant, timeoutMs: this.timeoutMs, headers: { "pemba-cheap-only": "1" } };
    try {
      const response = await this.transport.unary<wire.BatchCheckResponse>(call, { ...scope, items: waiters.map((waiter) => waiter.item) });
      return response.results?.length === waiters.length ? response : undefined;
    } catch (error) {
      // After a temporary error, the time is up.
      if (error instanceof PembaError && error.isTemporary) throw error;
      return undefined;
    }
  }

  async #sendAlone(scope: Scope, item: object, timeoutMs: number): Promise<Answer> {
    const call = { method: "PermissionService/Check", tenant: scope.tenant, timeoutMs };
    const response = await this.transport.unary<wire.CheckResponse>(call, { ...scope, ...item });
    return decodeAnswer(response, response.token);
  }
}
