// The result of deleteObject.

import { decodeTuple, type Tuple } from "./model.js";
import type * as wire from "./wire.js";

/** A tuple that was not deleted, with the reason in words. */
export interface KeptTuple {
  readonly tuple: Tuple;
  readonly why: string;
}

export interface Removal {
  readonly deleted: Tuple[];
  /** The bans that remain. Whatever reuses the ID inherits them. */
  readonly kept: KeptTuple[];
  /** The consistency token after the deletion. */
  readonly token: string;
}

export function decodeRemoval(parts: readonly wire.DeleteObjectResponse[], token: string): Removal {
  return {
    deleted: parts.flatMap((part) => part.deleted).map(decodeTuple),
    kept: parts.flatMap((part) => part.kept).map(({ tuple, why }) => ({ tuple: decodeTuple(tuple!), why })),
    token,
  };
}
