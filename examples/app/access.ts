// The client, and the checks that all routes share.

import { Client, type Check } from "@pemba-authz/client";
import * as policy from "./policy.js";

// With readYourWrites, a page that is loaded after a change shows that change.
export const pemba = new Client({ urls: [`http://${process.env.PEMBA_ADDR}`], key: process.env.PEMBA_KEY, readYourWrites: true });

/** This application opens no links. Without the empty list, a stranger's access to a document with a link would be conditional. */
export const context = policy.openedLinkContext({ opened: [] });

export interface Request {
  user: policy.UserSubject;
  /** Returns a parameter of the URL, or "". */
  param(name: string): string;
}

/** Routes maps a method and a path to a function that returns the JSON of the response. */
export type Routes = Record<string, (request: Request) => Promise<unknown>>;

/** An error whose message is meant for the user. */
export class Refusal extends Error {
  constructor(
    readonly status: number,
    message: string,
  ) {
    super(message);
  }
}

/** Returns the row of an ID from a request. No other ID ever reaches pemba. */
export function find<Row>(table: Map<string, Row>, id: string): Row {
  const row = table.get(id);
  if (row === undefined) throw new Refusal(404, "This does not exist, or no longer.");
  return row;
}

/** Answers checks in one batch, and throws if one of them has no decision. */
export async function checkAll(checks: Check[]): Promise<boolean[]> {
  const { results } = await pemba.batchCheck(checks);
  return results.map((result) => {
    if (result.error) throw result.error;
    return result.allowed;
  });
}

/** Throws unless all checks are allowed. */
export async function requireAll(...checks: Check[]): Promise<void> {
  if ((await checkAll(checks)).includes(false)) throw new Refusal(403, "You are not allowed to do this.");
}

/** Returns a name that a user has typed. */
export function validName(text: string): string {
  const name = text.trim();
  if (!name || name.length > 60) throw new Refusal(400, "Enter a name of up to 60 characters.");
  return name;
}
