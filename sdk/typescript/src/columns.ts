// Describes an application's table for a row filter, as client/row_filter_columns.go does.

import { rejectUnknown } from "./model.js";

/**
 * The type of IDs that a column holds. An integer has 64 bits and no leading zeros, and a UUID is in lowercase with hyphens. Other
 * IDs match no row, and a filter that excludes one is an error. "boolean" is the type of wildcard columns, such as "private@user:*".
 * Use "int32" for PostgreSQL's integer and serial, where it is many times faster than "integer". It ignores IDs outside its range.
 */
export type ColumnType = "text" | "integer" | "int32" | "uuid" | "boolean";

/** Describes where and how a table stores IDs. Its SQL becomes part of the query verbatim, so it must never come from user input. */
export interface Column {
  /** The expression for the value, such as "documents.folder_id". A filter's fold does not need it. */
  readonly sql?: string;
  readonly type: ColumnType;
  /**
   * A condition in which {} is replaced by the test on the sql expression. Use it for a join table, as in
   * "documents.id IN (SELECT document_id FROM shares WHERE {})", or for a polymorphic column, as in "parent_type = 'folder' AND {}".
   */
  readonly template?: string;
}

/**
 * "id" is the ID of a row's object. Every other key is a relation that the table also stores, with one subject type, such as
 * "folder@folder", "viewer@team#member" or "private@user:*". These relations must also exist as tuples.
 */
export type Columns = { readonly id: Column } & Readonly<Record<string, Column>>;

/** Returns a copy of the columns, or throws a TypeError. */
export function validateColumns(columns: Columns): ReadonlyMap<string, Column> {
  if (!columns?.id) throw new TypeError(`the column "id" is missing; map it to the column that holds the object's ID`);
  return new Map(Object.entries(columns).map(([name, { sql, type, template, ...rest }]) => {
    const types = name.endsWith(":*") ? ["boolean"] : ["text", "integer", "int32", "uuid"];
    if (!types.includes(type)) throw new TypeError(`the type of the column "${name}" must be ${types.join(" or ")}, but is ${type}`);
    rejectUnknown(`the column "${name}"`, rest);
    if (template && template.split("{}").length !== 2) throw new TypeError(`the template of the column "${name}" must contain {} exactly once`);
    return [name, { sql, type, template }];
  }));
}

const INTEGER = /^(0|-?[1-9][0-9]*)$/;

/** Reports whether it is safe to ignore an ID that the column type cannot hold. It is safe unless the ID could be another spelling of a valid value. */
export function canIgnore(type: ColumnType, id: string): boolean {
  return type === "int32" && INTEGER.test(id);
}

export function canHold(type: ColumnType, id: string): boolean {
  switch (type) {
    case "integer":
    case "int32":
      return INTEGER.test(id) && BigInt.asIntN(type === "int32" ? 32 : 64, BigInt(id)) === BigInt(id);
    case "uuid":
      return /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/.test(id);
    case "boolean":
      return id === "*";
    case "text":
      return true;
  }
}
