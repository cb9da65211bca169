// Renders the leaves of a row filter as SQL. client/row_filter_sql.go renders the same text, and explains the casts, the collations and the two forms of UUIDs.

import type { Column, ColumnType } from "./columns.js";

/** "mysql" is also the dialect of MariaDB. */
export type Dialect = "postgresql" | "mysql" | "sqlite";

/** Adds a parameter, and returns its placeholder. */
export type Bind = (value: string) => string;

const isInteger = (type: ColumnType) => type === "integer" || type === "int32";

export const DIALECTS: Record<Dialect, (value: string, type: ColumnType, ids: readonly string[], bind: Bind) => string> = {
  postgresql(value, type, ids, bind) {
    const array = bind(`{${ids.map((id) => `"${id.replace(/["\\]/g, "\\$&")}"`).join(",")}}`);
    if (type === "text") return `${value} = ANY (CAST(${array} AS text[]) COLLATE "default")`;
    return `${value} = ANY (CAST(${array} AS ${type === "uuid" ? "uuid" : type === "int32" ? "integer" : "bigint"}[]))`;
  },
  mysql(value, type, ids, bind) {
    const list = ids.map((id) => (isInteger(type) ? `CAST(${bind(id)} AS SIGNED)` : bind(id)));
    if (type !== "text") return `${value} IN (${list.join(", ")})`;
    list[0] = `CONVERT(${list[0]} USING utf8mb4) COLLATE utf8mb4_bin`;
    return `(${value} IN (${list.join(", ")}) AND LENGTH(${value}) = LENGTH(RTRIM(${value})))`;
  },
  sqlite(value, type, ids, bind) {
    const array = bind(isInteger(type) ? `[${ids.join(",")}]` : JSON.stringify(ids));
    return `${value}${type === "text" ? " COLLATE BINARY" : ""} IN (SELECT +value FROM json_each(${array}))`;
  },
};

/** Returns a parenthesized SQL condition that is true if the column has one of the IDs. */
export function renderIn(dialect: Dialect, { sql, type, template }: Column, ids: readonly string[], bind: Bind): string {
  if (ids.length === 0) return "(1 = 0)";
  if (type === "uuid" && dialect !== "postgresql") ids = [...ids, ...ids.map((id) => id.replaceAll("-", ""))];
  const test = type === "boolean" ? `(${sql})` : DIALECTS[dialect](`(${sql})`, type, ids, bind);
  return `(${(template || "{}").split("{}").join(test)})`;
}
