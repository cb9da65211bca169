// The consistency token of a client's newest write to each tenant.

import { PembaError } from "./errors.js";

export class WriteTokens {
  readonly #byTenant = new Map<string, string>();

  newest(tenant: string): string | undefined {
    return this.#byTenant.get(tenant);
  }

  /** Stores a token unless a newer one is known. Responses may arrive in another order than the writes took effect. */
  record(tenant: string, token: string): void {
    const known = this.#byTenant.get(tenant);
    if (!known || !isOlder(token, known)) this.#byTenant.set(tenant, token);
  }

  /**
   * Reports whether the error says that the cluster no longer accepts the token, and if so forgets the token.
   * That happens after the cluster was restored, or the tenant was deleted and created again.
   */
  dropIfRefused(tenant: string, token: string, error: unknown): boolean {
    const reason = error instanceof PembaError ? error.reason : undefined;
    const isRefused = reason === "FOREIGN_TOKEN" || reason === "OLD_INCARNATION" || reason === "OTHER_TENANT" || reason === "TOKEN_AHEAD";
    if (isRefused && this.#byTenant.get(tenant) === token) this.#byTenant.delete(tenant);
    return isRefused;
  }
}

/** Tokens of an unknown format or of different clusters cannot be compared, so neither is older. */
function isOlder(a: string, b: string): boolean {
  const [p, q] = [parse(a), parse(b)];
  return p !== undefined && q !== undefined && p.cluster.equals(q.cluster) && p.position < q.position;
}

/**
 * Reads the format of proto/consistencytoken: 16 bytes of the cluster, three varints and a checksum of 4 bytes.
 * The varints are the incarnations of the cluster and of the tenant, and the revision. They are joined into one number.
 */
function parse(token: string): { cluster: Buffer; position: bigint } | undefined {
  if (!token.startsWith("pt1_")) return undefined;
  const bytes = Buffer.from(token.slice(4), "base64url");
  let [position, value, shift] = [0n, 0n, 0n];
  for (const byte of bytes.subarray(16, -4)) {
    value |= BigInt(byte & 0x7f) << shift;
    shift += 7n;
    if (byte < 0x80) [position, value, shift] = [(position << 64n) | value, 0n, 0n];
  }
  return { cluster: bytes.subarray(0, 16), position };
}
