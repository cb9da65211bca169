// Tracks the consistency tokens of a client's latest writes to each tenant, for read-your-writes.

/** A parsed token. The cluster ID and the cluster's and tenant's incarnations identify a history, within which revisions are comparable. */
interface Position {
  readonly token: string;
  readonly cluster: string;
  /** The cluster's incarnation in the high bits, and the tenant's incarnation in the low 64 bits. */
  readonly incarnations: bigint;
  readonly revision: bigint;
}

export class WriteTokens {
  /**
   * The newest token of each history, oldest history first. A write after a failover does not replace the token from before the failover,
   * because only that token can reveal that writes were lost.
   */
  readonly #byTenant = new Map<string, Position[]>();

  all(tenant: string): string[] {
    return this.#byTenant.get(tenant)?.map((position) => position.token) ?? [];
  }

  /** Stores a token, unless a newer token from the same history is known. Write responses can arrive out of order. */
  record(tenant: string, token: string): void {
    const added = parse(token);
    const positions = this.#byTenant.get(tenant) ?? [];
    this.#byTenant.set(tenant, positions);
    const i = positions.findIndex((known) => known.cluster === added.cluster && known.incarnations >= added.incarnations);
    const known = positions[i];
    if (!known) positions.push(added);
    else if (known.incarnations > added.incarnations) positions.splice(i, 0, added);
    else if (known.revision <= added.revision) positions[i] = added;
  }

  /**
   * Forgets an old token that a node accepted, and reports whether it did. It does so only if the response's token is from a different
   * history.
   *
   * Acceptance alone proves nothing, because a node that has not yet noticed a failover still accepts the tokens of lost writes.
   */
  confirm(tenant: string, token: string, responseToken: unknown): boolean {
    if (!responseToken || typeof responseToken !== "string") return false;
    const [p, q] = [parse(token), parse(responseToken)];
    if (p.cluster === q.cluster && p.incarnations === q.incarnations) return false;
    this.remove(tenant, token);
    return true;
  }

  /** Forgets a token, and reports whether it was still known. */
  remove(tenant: string, token: string): boolean {
    const positions = this.#byTenant.get(tenant) ?? [];
    const i = positions.findIndex((known) => known.token === token);
    if (i < 0) return false;
    positions.splice(i, 1);
    if (positions.length === 0) this.#byTenant.delete(tenant);
    return true;
  }
}

/**
 * Parses a token in the format of proto/consistencytoken: a 16-byte cluster ID, three varints and a 4-byte checksum.
 *
 * The varints are the cluster's incarnation, the tenant's incarnation and the revision. Tokens in any other format all parse to the same
 * position.
 */
function parse(token: string): Position {
  const isKnown = /^pt1_[\w-]+$/.test(token) && token.length % 4 !== 1;
  const bytes = isKnown ? atob(token.slice(4).replaceAll("-", "+").replaceAll("_", "/")) : "";

  const numbers: bigint[] = [];
  let [value, shift] = [0n, 0n];
  for (const character of bytes.slice(16, -4)) {
    const byte = character.charCodeAt(0);
    value |= BigInt(byte & 0x7f) << shift;
    shift += 7n;
    if (byte >= 0x80) continue;
    numbers.push(value);
    [value, shift] = [0n, 0n];
  }

  const [ofCluster = 0n, ofTenant = 0n, revision = 0n] = numbers;
  return { token, cluster: bytes.slice(0, 16), incarnations: (ofCluster << 64n) | ofTenant, revision };
}
