// Lists the documents that a user may view, with Prisma and PostgreSQL.

import type { Client, RowFilter, Subject } from "@pemba-authz/client";
import { PrismaPg } from "@prisma/adapter-pg";
import { PrismaClient, type Prisma } from "./generated/client.js";

export const connect = (url: string) => new PrismaClient({ adapter: new PrismaPg({ connectionString: url }) });

// Prisma cannot set a collation in a query. Before you map a text column, make sure that its collation is case-sensitive.
export const columns = { id: { type: "integer" }, "folder@folder": { type: "integer" }, "private@user:*": { type: "boolean" } } as const;

const tests: Record<string, (ids: string[]) => Prisma.DocumentWhereInput> = {
  id: (ids) => ({ id: { in: ids.map(BigInt) } }),
  // A nullable column needs "not: null", or NOT would lose the rows without a value.
  "folder@folder": (ids) => ({ folderId: { in: ids.map(BigInt), not: null } }),
  "private@user:*": () => ({ private: true }),
};

export const visible = (filter: RowFilter) => filter.fold<Prisma.DocumentWhereInput>({
  in: (column, ids) => tests[column]!(ids),
  notIn: (column, ids) => ({ NOT: tests[column]!(ids) }),
  or: (OR) => ({ OR }),
  and: (AND) => ({ AND }),
});

export async function listDocuments(pemba: Client, prisma: PrismaClient, user: Subject, page: number) {
  const filter = await pemba.rowFilter({ type: "document", permission: "view", subject: user }, { columns });
  const where = visible(filter);
  const total = await prisma.document.count({ where });
  const rows = await prisma.document.findMany({ where, orderBy: [{ title: "asc" }, { id: "asc" }], take: 20, skip: (page - 1) * 20 });
  return { total, rows: await filter.checkPage(rows, (row) => String(row.id)) };
}
