// The results of deleteObject and offboard.

import { decodeTuple, type ObjectRef, type Tuple } from "./model.js";
import type * as wire from "./wire.js";

/** A tuple that was not deleted, with the reason in words. */
export interface KeptTuple {
  readonly tuple: Tuple;
  readonly why: string;
}

export interface Removal {
  readonly deleted: Tuple[];
  /** Whatever reuses the ID inherits these tuples. */
  readonly kept: KeptTuple[];
  /** The consistency token after the deletion. */
  readonly token: string;
}

/** A permission on an object. */
export interface Access {
  readonly object: ObjectRef;
  readonly permission: string;
  /** The schema uses the permission only to deny others, as with a ban. */
  readonly onlySubtracted: boolean;
}

export interface Offboarding extends Removal {
  /** The access that the subject keeps, for example through a wildcard. */
  readonly remaining: Access[];
  /** The permissions that lost their last holder. */
  readonly orphans: Access[];
  /** False if a limit has truncated "remaining" or "orphans". */
  readonly complete: boolean;
}

export function decodeRemoval(parts: readonly (wire.DeleteObjectResponse | wire.Offboarding)[], token: string): Removal {
  return {
    deleted: parts.flatMap((part) => part.deleted).map(decodeTuple),
    kept: parts.flatMap((part) => part.kept).map(({ tuple, why }) => ({ tuple: decodeTuple(tuple!), why })),
    token,
  };
}

export function decodeOffboarding(parts: readonly wire.Offboarding[], token: string): Offboarding {
  return {
    ...decodeRemoval(parts, token),
    remaining: parts.flatMap((part) => part.remaining?.rows ?? []).map(decodeAccess),
    orphans: parts.flatMap((part) => part.orphans).map(decodeAccess),
    complete: !parts.some((part) => part.moreOrphans || part.remaining?.incomplete),
  };
}

function decodeAccess({ object, permission, onlySubtracted }: wire.ReviewRow | wire.Orphan): Access {
  return { object: object!, permission, onlySubtracted };
}
