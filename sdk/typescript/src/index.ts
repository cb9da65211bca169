// The entry point for runtimes with web APIs, and the types for all runtimes.

import type * as wire from "./wire.js";

export { Client } from "./client.js";
export type { Config, DeleteMatchingResult, Explanation, GeneralOptions, Revision, Write, WriteResult } from "./client.js";
export type { Column, Columns, ColumnType } from "./columns.js";
export { PembaError, type Code } from "./errors.js";
export type { CallHeaders } from "./headers.js";
export type { ListOptions, ListPage, ListResult, PageOptions } from "./list.js";
export { isValidId } from "./model.js";
export type {
  BatchCheckResponse, BatchCheckResult, Check, CheckResult, Consistency, Context, Decision, Filter, Json, ObjectQuery, ObjectRef, PermissionQuery, Result,
  ReviewQuery, Subject, SubjectQuery, Tuple,
} from "./model.js";
export type { CallOptions, QueryOptions, ReadOptions } from "./options.js";
export type { Reason } from "./reasons.js";
export type { DeleteObjectResult, KeptTuple } from "./removal.js";
export type { FoldFunctions, RowFilter, RowFilterOptions, Within } from "./row-filter.js";
export type { Dialect } from "./sql.js";
export type { Key } from "./transport.js";
export type { wire };
