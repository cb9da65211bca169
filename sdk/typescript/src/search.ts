// Fills a page with the permitted rows of a database, as client/search.go does. docs/guides/search.md explains the method.

import { MAX_BATCH } from "./batch.js";
import { isValidId, refuseUnknown, type Check, type ObjectQuery, type Result, type Subject } from "./model.js";
import type { QueryOptions } from "./options.js";

/** A filter for a database. Each object that a subject may access has one of the IDs, or one of the subjects in a relation. */
export interface Candidates {
  readonly ids: readonly string[];
  /** Has a list for each relation in "through". */
  readonly subjects: Readonly<Record<string, readonly Subject[]>>;
}

/** The methods of the client that a search calls. */
interface Reader {
  batchCheck(checks: readonly Check[], options: QueryOptions): Promise<{ results: Result[]; token: string | undefined }>;
  listCandidates(query: ObjectQuery, options: QueryOptions & { through?: readonly string[]; limit?: number }): Promise<Candidates | undefined>;
}

/** Says which rows search needs next. */
export interface RowQuery<Row> {
  /** Selects the rows that follow it. If it is undefined, the query starts at the first row. */
  readonly after: Row | undefined;
  readonly limit: number;
  /** If it is set, all permitted rows match this filter. Add it to the query. */
  readonly candidates: Candidates | undefined;
}

export interface SearchOptions<Row> extends QueryOptions {
  /** Reads the next rows in a total order, so use the ID as the last sort key. Fewer rows than the limit signal the end. */
  readonly rows: (query: RowQuery<Row>) => readonly Row[] | Promise<readonly Row[]>;
  /** Returns the ID of the object that a row stands for. */
  readonly id: (row: Row) => string;
  readonly pageSize: number;
  /** The "next" of the previous page. */
  readonly after?: Row | undefined;
  /** The relations that the rows also store as columns, such as "folder". */
  readonly through?: readonly string[];
  /** Limits the rows that are checked for one page. The default is 20,000. */
  readonly maxChecks?: number;
  /** With more candidates than this, rows are read without a filter. The default is 10,000. */
  readonly maxCandidates?: number;
}

export interface SearchPage<Row> {
  /** The allowed rows, in order. All were checked at the same revision. */
  rows: Row[];
  /** The row after which the next page begins, or undefined at the end. The next page may turn out to be empty. */
  next: Row | undefined;
  /** The page is short because of maxChecks. "next" may then be a row that the subject must not see, so encrypt its position. */
  incomplete: boolean;
  /** The number of rows that were left out because caveat parameters were missing. */
  conditional: number;
  /** The number of rows that were left out because no tuple can have their ID. */
  invalid: number;
  /** The consistency token of the checks. It is undefined if there were no rows to check. */
  token: string | undefined;
}

export async function search<Row>(client: Reader, query: ObjectQuery, options: SearchOptions<Row>): Promise<SearchPage<Row>> {
  const { type, permission, subject, context, ...unknownInQuery } = query;
  const { rows: readRows, id, pageSize, after, through, maxChecks = 20_000, maxCandidates, consistency, ...shared } = options;
  refuseUnknown("a search", unknownInQuery);
  if (![pageSize, maxChecks].every((n) => Number.isInteger(n) && n > 0)) throw new TypeError("pageSize and maxChecks must be positive integers");

  const page: SearchPage<Row> = { rows: [], next: after, incomplete: false, conditional: 0, invalid: 0, token: undefined };
  const atOneRevision = () => ({ ...shared, consistency: page.token ? { exactly: page.token } : consistency });

  /** Adds the allowed rows to the page until it is full. It reports whether it has consumed all of them. */
  async function fill(rows: readonly Row[]): Promise<boolean> {
    const ids = rows.map((row) => id(row));
    if (ids.some((text) => typeof text !== "string")) throw new TypeError("the function id must return a string");
    const checks = ids.filter(isValidId).map((id) => ({ object: { type, id }, permission, subject, context }));
    const { results, token } = await client.batchCheck(checks, atOneRevision());
    page.token ??= token;
    for (const [i, row] of rows.entries()) {
      if (page.rows.length === pageSize) return false;
      page.next = row;
      const result = isValidId(ids[i]!) ? results.shift() : undefined;
      if (!result) page.invalid++;
      else if (result.error) throw result.error;
      else if (result.allowed) page.rows.push(row);
      else if (result.decision === "conditional") page.conditional++;
    }
    return true;
  }

  // Round 0 reads two pages without a filter. Round 1 fetches the candidates, and each later round doubles the rows.
  let candidates: Candidates | undefined;
  let size = Math.min(2 * pageSize, MAX_BATCH);
  for (let round = 0, budget = maxChecks; page.rows.length < pageSize; round++) {
    if (budget === 0) return { ...page, incomplete: true };
    if (round === 1) {
      candidates = await client.listCandidates(query, { ...atOneRevision(), through, limit: maxCandidates });
      const isEmpty = candidates?.ids.length === 0 && Object.values(candidates.subjects).every((subjects) => subjects.length === 0);
      if (isEmpty) return { ...page, next: undefined };
    }
    if (round > 1) size = Math.min(2 * size, MAX_BATCH);
    const limit = Math.min(size, budget);
    const rows = (await readRows({ after: page.next, limit, candidates })).slice(0, limit);
    budget -= rows.length;
    const hasConsumedAll = await fill(rows);
    if (hasConsumedAll && rows.length < limit) return { ...page, next: undefined };
  }
  return page;
}
