export { Client } from "./client.js";
export type { CallOptions, Candidates, Config, Explanation, QueryOptions, ReadOptions, Revision, Write, WriteResult } from "./client.js";
export { PembaError, type Code } from "./errors.js";
export { isValidId } from "./model.js";
export type { Answer, Check, Consistency, Context, Decision, Filter, Json, ObjectQuery, ObjectRef, Result, Subject, SubjectQuery, Tuple } from "./model.js";
export type { Reason } from "./reasons.js";
export type { RowQuery, SearchOptions, SearchPage } from "./search.js";
export type * as wire from "./wire.js";
