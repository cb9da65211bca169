// Row filters, as in client/row_filter.go. docs/guides/row-filters.md explains how to use them.

import { canHold, canIgnore, type Column, type Columns } from "./columns.js";
import { PembaError } from "./errors.js";
import { isValidId, rejectUnknown, type Result } from "./model.js";
import type { QueryOptions } from "./options.js";
import { DIALECTS, renderIn, type Dialect } from "./sql.js";
import type * as wire from "./wire.js";

/** The maximum depth of a filter's tree, as guaranteed by the API. */
const MAX_DEPTH = 32;

/** Selects the rows in which a column has one of the IDs. The column's relation must be declared single. With no IDs, no row matches. */
export interface Within {
  readonly column: string;
  readonly ids: readonly string[];
}

export interface RowFilterOptions extends QueryOptions {
  readonly columns: Columns;
  /** Restricts the filter to a part of the table, such as one organization. Passing undefined is an error, because it would restrict nothing. */
  readonly within?: Within;
  /** The maximum number of values in the filter. The default is 10,000, and the maximum is 100,000. */
  readonly maxValues?: number;
}

/** Translates the nodes of a filter. "or" and "and" always get at least one operand. */
export interface FoldFunctions<T> {
  /**
   * Matches the rows that have any of the IDs in a column. The IDs can be empty only for "id", and then no row must match.
   * They are canonical for the column's type. Convert integers with BigInt, because Number rounds them above 2^53.
   */
  in(column: string, ids: string[]): T;
  /** The exact negation of "in". Unlike SQL's NOT IN, it must match NULL. Without IDs, it matches every row. */
  notIn(column: string, ids: string[]): T;
  or(operands: T[]): T;
  and(operands: T[]): T;
}

type Node = { op: "or" | "and"; operands: Node[] } | { op: "in" | "notIn"; column: string; ids: string[] };

/** Checks each ID with the filter's subject, permission and options, in one batch. */
type CheckIds = (ids: string[]) => Promise<{ results: Result[] }>;

/**
 * A predicate that selects the rows that a subject may access. Add it to a query with sql or fold, and pass the rows
 * that you display through checkPage. It can contain other customers' IDs, so never send its SQL or its values to a browser.
 */
export class RowFilter {
  /** The consistency token of the revision that was read. */
  readonly consistencyToken: string;
  /** Explains why the filter is a plain list of IDs, or is empty if it is not. The filter is exact either way. */
  readonly fallbackMessage: string;
  /** The caveat parameters that the request lacked. Rows that depend on them do not match. */
  readonly missingContext: readonly string[];
  readonly #root: Node;
  readonly #columns: ReadonlyMap<string, Column>;
  readonly #check: CheckIds;

  /** @internal */
  constructor(response: wire.GetRowFilterResponse, columns: ReadonlyMap<string, Column>, check: CheckIds) {
    if (!response.consistencyToken) throw malformed("no consistency token");
    this.consistencyToken = response.consistencyToken;
    this.fallbackMessage = response.message;
    this.missingContext = response.missingContext ?? [];
    this.#root = decodeNode(response.filter, columns, 1);
    this.#columns = columns;
    this.#check = check;
  }

  /**
   * Renders a parenthesized condition for a WHERE clause, with the placeholders $1, $2 and so on for PostgreSQL, and ? otherwise.
   * "before" has the query's parameters that precede the condition, and "values" begins with them. IDs never appear in the text.
   * The text uses the table names from your columns, so use it only in queries whose aliases you control. With an ORM, use fold.
   */
  sql<Value = never>(dialect: Dialect, before: readonly Value[] = []): { text: string; values: (Value | string)[] } {
    if (!Object.hasOwn(DIALECTS, dialect)) throw new TypeError(`unknown dialect "${dialect}"; use "postgresql", "mysql" or "sqlite"`);
    for (const [name, { sql }] of this.#columns) {
      if (!sql || typeof sql !== "string") throw new TypeError(`the column "${name}" has no SQL expression; set its property "sql" to a string`);
    }

    const values: (Value | string)[] = [...before];
    const bind = (value: string) => {
      values.push(value);
      return dialect === "postgresql" ? `$${values.length}` : "?";
    };
    const test = (column: string, ids: string[]) => renderIn(dialect, this.#columns.get(column)!, ids, bind);

    const text = this.fold({
      in: test,
      // Use IS NOT TRUE, because NOT would drop the rows for which the test is NULL.
      notIn: (column, ids) => `(${test(column, ids)} IS NOT TRUE)`,
      or: (operands) => `(${operands.join(" OR ")})`,
      and: (operands) => `(${operands.join(" AND ")})`,
    });
    return { text, values };
  }

  /** Translates the filter for a query builder or a search engine, from the leaves up. It throws if a function returns undefined. */
  fold<T>(functions: FoldFunctions<T>): T {
    for (const op of ["in", "notIn", "or", "and"] as const) {
      if (typeof functions[op] !== "function") throw new TypeError(`fold needs the function "${op}"`);
    }
    const visit = (node: Node): T => {
      const result = "ids" in node ? functions[node.op](node.column, [...node.ids]) : functions[node.op](node.operands.map(visit));
      // Many query builders read undefined as "no condition".
      if (result === undefined) throw new TypeError(`the function "${node.op}" of fold returned undefined`);
      return result;
    };
    return visit(this.#root);
  }

  /**
   * Rechecks rows in one batch, and returns the allowed rows in order.
   *
   * Call it before you display rows. The filter was computed before your database query, so it can match a new row that has a ban. The
   * checks use the filter's query and options, at the filter's revision or later. Rows with a conditional decision or an invalid ID are
   * omitted. It throws a PembaError if any check fails.
   */
  async checkPage<Row>(rows: readonly Row[], id: (row: Row) => string): Promise<Row[]> {
    const ids = rows.map((row) => id(row));
    if (ids.some((text) => typeof text !== "string")) throw new TypeError("the function id must return a string");
    const { results } = await this.#check(ids.filter(isValidId));
    for (const { error } of results) if (error) throw error;
    return rows.filter((_, i) => isValidId(ids[i]!)).filter((_, i) => results[i]!.allowed);
  }
}

export function encodeWithin(within: Within | undefined): Within {
  if (!within || !Array.isArray(within.ids)) throw new TypeError("within needs a column and an array of IDs; omit it to filter the whole table");
  const { column, ids, ...rest } = within;
  rejectUnknown("within", rest);
  return { column, ids };
}

function malformed(problem: string): PembaError {
  return new PembaError("internal", `the node's row filter has ${problem}`, { reason: "INVALID_RESPONSE" });
}

function decodeNode(message: wire.RowFilter | undefined, columns: ReadonlyMap<string, Column>, depth: number): Node {
  if (depth > MAX_DEPTH) throw malformed("too many levels");
  if (message && Object.keys(message).length === 1) {
    if (message.isIn) return decodeTest("in", message.isIn, columns);
    if (message.notIn) return decodeTest("notIn", message.notIn, columns);
    const operands = (message.anyOf ?? message.allOf)?.operands;
    if (operands?.length) return { op: message.anyOf ? "or" : "and", operands: operands.map((operand) => decodeNode(operand, columns, depth + 1)) };
  }
  throw malformed("a missing, empty or unknown node");
}

function decodeTest(op: "in" | "notIn", { column, ids: all = [] }: wire.ColumnValues, columns: ReadonlyMap<string, Column>): Node {
  const type = columns.get(column)?.type;
  if (!type) throw malformed(`the unknown column "${column}"`);
  if (op === "notIn" && all.length === 0) throw malformed("an empty exclusion");
  const ids = all.filter((id) => canHold(type, id));
  const misspelled = op === "notIn" && ids.length < all.length ? all.find((id) => !canHold(type, id) && !canIgnore(type, id)) : undefined;
  if (misspelled !== undefined) {
    // The application may spell its IDs differently. Ignoring this ID would then remove a ban.
    const problem = `the filter excludes the ID "${misspelled}" from the column "${column}", but that is not a canonical ${type}`;
    throw new PembaError("invalid_argument", `${problem}; correct the tuple or the column's type`, { reason: "INVALID_FIELD", field: "columns" });
  }
  return { op, column: ids.length > 0 ? column : "id", ids };
}
