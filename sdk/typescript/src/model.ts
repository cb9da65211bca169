// The types of the client's arguments and results, and their JSON conversions.
// Each conversion rejects unknown properties, because a misspelled "expireTime" would grant access forever.

import { itemError, noDecision, type PembaError } from "./errors.js";
import { parseExactly, stringifyObject } from "./json.js";
import type * as wire from "./wire.js";

/** A resource that subjects can access, such as document:plan. */
export interface ObjectRef {
  readonly type: string;
  readonly id: string;
}

/** A user or other entity that can have access. With a relation, it is a userset, such as group:eng#member. In a tuple, the ID "*" is the wildcard. */
export interface Subject extends ObjectRef {
  readonly relation?: string;
}

/** The values that a context can hold. Any other value, such as a promise or an instance of a class, causes a TypeError. */
export type Json = null | boolean | number | bigint | string | Date | readonly Json[] | Context;

/**
 * Values for the parameters of caveats. An undefined property is omitted.
 * An integer of 2^53 or more must be a bigint, and is read as one. A number of that size may have been rounded, so it is valid only as a double.
 */
export type Context = { readonly [name: string]: Json | undefined };

export interface Tuple {
  readonly object: ObjectRef;
  readonly relation: string;
  readonly subject: Subject;
  readonly caveat?: { readonly name: string; readonly context?: Context };
  readonly expireTime?: Date;
}

/** Selects the tuples that match all its properties. A property that is undefined or empty is an error, because it would match everything. */
export interface Filter {
  readonly type?: string;
  readonly id?: string;
  readonly idPrefix?: string;
  readonly relation?: string;
  readonly subjectType?: string;
  readonly subjectId?: string;
  readonly subjectRelation?: string;
}

/** How fresh the data that a read sees must be; see docs/consistency.md. */
export type Consistency = "any" | "latest" | { readonly atLeast: string } | { readonly exactly: string };

/** Asks whether a subject has a permission on an object. */
export interface Check {
  readonly object: ObjectRef;
  readonly permission: string;
  readonly subject: Subject;
  readonly context?: Context;
}

/** A query for the objects of a type on which a subject has a permission. */
export interface ObjectQuery {
  readonly type: string;
  readonly permission: string;
  readonly subject: Subject;
  readonly context?: Context;
  /** Restricts the list to the IDs that begin with it, such as "acme/". If the property is present, it must not be empty or undefined. */
  readonly idPrefix?: string;
}

/** A query for the subjects of a type that have a permission on an object. With subjectRelation, it lists usersets. */
export interface SubjectQuery {
  readonly object: ObjectRef;
  readonly permission: string;
  readonly subjectType: string;
  readonly subjectRelation?: string;
  readonly context?: Context;
  /** As in ObjectQuery, but it does not filter the wildcard result or its exceptions. */
  readonly idPrefix?: string;
}

/** A query for the permissions that a subject has on an object. */
export interface PermissionQuery {
  readonly object: ObjectRef;
  readonly subject: Subject;
  readonly context?: Context;
}

/** Selects what to review: one object, one subject, or the whole tenant. The ID "*" selects all objects or subjects of a type. */
export type ReviewQuery = (
  | {
    readonly object: ObjectRef;
    /** Returns "subjects" instead of "rows", which suits a share dialog; see docs/guides/sharing.md. */
    readonly bySubject?: boolean;
    /** With bySubject, the relations whose tuples "remainingRows" assumes to be deleted. The default is all relations. */
    readonly removableRelations?: readonly string[];
  }
  | { readonly subject: Subject }
  | { readonly wholeTenant: true }
) & {
  /** Limits the review to the permissions and relations with this name. */
  readonly permission?: string;
  /** Limits the rows. The default and maximum is 250,000. With bySubject, it limits the subjects, by default to 1,000. */
  readonly maxRows?: number;
  /** Looks up who wrote the tuples, if the key has the scope "audit". */
  readonly includeAuthors?: boolean;
};

export type Decision = "allowed" | "denied" | "conditional";

/** A decision, or the error that prevented one. */
export interface Result {
  /** True only if the decision is "allowed". */
  readonly allowed: boolean;
  /** Undefined if and only if error is set. */
  readonly decision: Decision | undefined;
  /** For a conditional decision, the caveat parameters that were missing from the context. */
  readonly missingContext: readonly string[];
  readonly error?: PembaError;
}

/** The result of one check of a batch. */
export type BatchCheckResult = Result;

export interface BatchCheckResponse {
  /** One result for each check, in the same order. */
  readonly results: BatchCheckResult[];
  /** The consistency token of the revision that was read. It is undefined if the batch was empty. */
  readonly consistencyToken: string | undefined;
}

/** A decision, with the consistency token of the revision that was read. */
export interface CheckResult extends Result {
  readonly decision: Decision;
  readonly consistencyToken: string;
}

/** Reports whether id is a valid object ID. The wildcard "*" is not. */
export function isValidId(id: string): boolean {
  return typeof id === "string" && id !== "*" && /^[^# \p{Cc}\p{Cs}]+$/u.test(id) && new TextEncoder().encode(id).length <= 1024;
}

/** Throws a TypeError if rest has any property. Callers pass the rest object from destructuring the known properties. */
export function rejectUnknown(what: string, rest: object): void {
  for (const name in rest) throw new TypeError(`${what} has the unknown property "${name}"`);
}

export function encodeObject({ type, id, ...rest }: ObjectRef) {
  rejectUnknown("an object", rest);
  return { type, id };
}

export function encodeSubject({ type, id, relation, ...rest }: Subject) {
  rejectUnknown("a subject", rest);
  return { type, id, relation };
}

/** Encodes a context, or the metadata of a write. The field name is used only in errors. */
export function encodeContext(context: Context | undefined, field = "context"): string | undefined {
  return context === undefined ? undefined : stringifyObject(field, context, "number");
}

export function encodeCheck({ object, permission, subject, context, ...rest }: Check) {
  rejectUnknown("a check", rest);
  return { object: encodeObject(object), permission, subject: encodeSubject(subject), contextJson: encodeContext(context) };
}

function encodeIdPrefix(query: { readonly idPrefix?: string }) {
  if ("idPrefix" in query && !query.idPrefix) throw new TypeError("idPrefix is empty; omit it to list all IDs");
  return query.idPrefix;
}

export function encodeObjectQuery(query: ObjectQuery) {
  const { type, permission, subject, context, idPrefix: _, ...rest } = query;
  rejectUnknown("a list of objects", rest);
  return { type, permission, subject: encodeSubject(subject), contextJson: encodeContext(context), idPrefix: encodeIdPrefix(query) };
}

export function encodeSubjectQuery(query: SubjectQuery) {
  const { object, permission, subjectType, subjectRelation, context, idPrefix: _, ...rest } = query;
  rejectUnknown("a list of subjects", rest);
  return { object: encodeObject(object), permission, subjectType, subjectRelation, contextJson: encodeContext(context), idPrefix: encodeIdPrefix(query) };
}

export function encodePermissionQuery({ object, subject, context, ...rest }: PermissionQuery) {
  rejectUnknown("a list of permissions", rest);
  return { object: encodeObject(object), subject: encodeSubject(subject), contextJson: encodeContext(context) };
}

export function encodeReviewQuery(query: ReviewQuery) {
  const { object, subject, wholeTenant, bySubject, removableRelations, permission, maxRows, includeAuthors, ...rest } =
    query as ReviewQuery & { object?: ObjectRef; subject?: Subject; wholeTenant?: true; bySubject?: boolean; removableRelations?: readonly string[] };
  rejectUnknown("a review", rest);
  if ([object, subject, wholeTenant].filter(Boolean).length !== 1) throw new TypeError("a review needs exactly one of object, subject and wholeTenant");
  const target = object ? encodeObject(object) : subject && encodeSubject(subject);
  return { target, asSubject: Boolean(subject), wholeTenant, bySubject, removableRelations, permission, maxRows, includeAuthors };
}

function encodeCaveat({ name, context, ...rest }: NonNullable<Tuple["caveat"]>) {
  rejectUnknown("a caveat", rest);
  return { name, contextJson: encodeContext(context, "caveat.context") };
}

export function encodeTuple({ object, relation, subject, caveat, expireTime, ...rest }: Tuple) {
  rejectUnknown("a tuple", rest);
  return {
    object: encodeObject(object),
    relation,
    subject: encodeSubject(subject),
    caveat: caveat === undefined ? undefined : encodeCaveat(caveat),
    expireTime: expireTime === undefined ? undefined : expireTime.toISOString(),
  };
}

export function encodeFilter(filter: Filter) {
  const { type, id, idPrefix, relation, subjectType, subjectId, subjectRelation, ...rest } = filter;
  rejectUnknown("a filter", rest);
  for (const [name, value] of Object.entries(filter)) {
    if (!value) throw new TypeError(`the property "${name}" of a filter is empty; omit it to match everything`);
  }
  const hasSubject = subjectType || subjectId || subjectRelation;
  return { type, id, idPrefix, relation, subject: hasSubject && { type: subjectType, id: subjectId, relation: subjectRelation } };
}

export function encodeConsistency(consistency: Consistency): object {
  if (consistency === "any" || consistency === "latest") return { [consistency]: {} };
  const [first, ...others] = Object.entries(consistency);
  if (first && others.length === 0 && ["atLeast", "exactly"].includes(first[0]) && first[1]) return { [first[0]]: first[1] };
  throw new TypeError(`a consistency must be "any", "latest", { atLeast: TOKEN } or { exactly: TOKEN }, and the token must not be empty`);
}

export function decodeContext(text: string): Context {
  return parseExactly(text) as Context;
}

export function decodeSubject({ type, id, relation }: wire.Subject): Subject {
  return relation ? { type, id, relation } : { type, id };
}

export function decodeTuple({ object, relation, subject, caveat, expireTime }: wire.Tuple): Tuple {
  return {
    object: { type: object!.type, id: object!.id },
    relation,
    subject: decodeSubject(subject!),
    ...(caveat && { caveat: { name: caveat.name, context: decodeContext(caveat.contextJson || "{}") } }),
    ...(expireTime && { expireTime: new Date(expireTime) }),
  };
}

const DECISIONS = new Map<wire.Decision | undefined, Decision>([
  ["DECISION_ALLOWED", "allowed"], ["DECISION_DENIED", "denied"], ["DECISION_CONDITIONAL", "conditional"],
]);

type Decided = { decision?: wire.Decision; missingContext?: string[]; error?: wire.Error };

/** Decodes a decision. An unknown decision becomes an error. */
export function decodeResult(message: Decided): Result {
  const decision = DECISIONS.get(message.decision);
  if (message.error || !decision) {
    return { allowed: false, decision: undefined, missingContext: [], error: message.error ? itemError(message.error) : noDecision() };
  }
  return { allowed: decision === "allowed", decision, missingContext: message.missingContext ?? [] };
}

/** Decodes the result of a check, and throws if it has no decision. */
export function decodeCheckResult(message: Decided, consistencyToken: string): CheckResult {
  const { allowed, decision, missingContext, error } = decodeResult(message);
  if (!decision) throw error;
  return { allowed, decision, missingContext, consistencyToken };
}
