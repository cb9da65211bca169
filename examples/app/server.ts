// The web server: the files in public/, and the routes below /api. README.md says where to begin reading.

import { readFile } from "node:fs/promises";
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { PembaError } from "@pemba-authz/client";
import { namesFor, notAllowed, Refusal, requireAll, type Routes } from "./access.js";
import { ORGANIZATION, people, personas, projects, teams } from "./database.js";
import { documentRoutes, writeRows } from "./documents.js";
import * as policy from "./policy.js";
import { roleRoutes } from "./roles.js";
import { sharingRoutes } from "./sharing.js";
import { whyRoutes } from "./why.js";

const routes: Routes = {
  // This list replaces the sign-in page of a real product.
  "GET /personas": async () => [...personas].map(([id, trait]) => [id, `${people.get(id)}, ${trait}`]),
  async "GET /directory"({ user }) {
    await requireAll(policy.organizationBelongCheck(ORGANIZATION, user));
    const visibleName = await namesFor(user);
    return { people: [...people], teams: [...teams], projects: [...projects].filter(([id]) => visibleName(policy.projectSubject(id))) };
  },
  ...documentRoutes,
  ...sharingRoutes,
  ...roleRoutes,
  ...whyRoutes,
};

const files = new Map([
  ["/", ["index.html", "text/html"]],
  ["/app.js", ["app.js", "text/javascript"]],
  ["/style.css", ["style.css", "text/css"]],
]);

async function respond(request: IncomingMessage): Promise<{ type: string; body: string }> {
  const url = new URL(request.url!, "http://localhost");
  const file = files.get(url.pathname);
  if (file) return { type: file[1], body: await readFile(new URL(`../public/${file[0]}`, import.meta.url), "utf8") };

  const route = url.pathname.startsWith("/api/") && routes[`${request.method} ${url.pathname.slice("/api".length)}`];
  if (!route) throw new Refusal(404, "There is no such page.");
  // The demo believes this header. A real product takes the user from the session.
  const userId = String(request.headers["x-user"]);
  if (!people.has(userId)) throw new Refusal(401, "Sign in first.");
  const result = await route({ user: policy.userSubject(userId), param: (name) => url.searchParams.get(name) ?? "" });
  return { type: "application/json", body: JSON.stringify(result ?? {}) };
}

/** Translates an error. Only NOT_ALLOWED is a denial, so a failure of pemba is never shown as "not allowed". */
function refusalOf(error: unknown): Refusal {
  if (error instanceof Refusal) return error;
  const reason = error instanceof PembaError ? error.reason : undefined;
  if (reason === "NOT_ALLOWED") return notAllowed();
  if (reason === "PRECONDITION_FAILED") return new Refusal(409, "Somebody else has just changed this. Try again.");
  console.error(error);
  return new Refusal(error instanceof PembaError && error.isTemporary ? 503 : 500, "Something has gone wrong. Try again.");
}

const server = createServer(async (request, response) => {
  try {
    const { type, body } = await respond(request);
    response.writeHead(200, { "Content-Type": `${type}; charset=utf-8`, "Cache-Control": "no-store" }).end(body);
  } catch (error) {
    const { status, message } = refusalOf(error);
    response.writeHead(status, { "Content-Type": "application/json" }).end(JSON.stringify({ message }));
  }
});

await writeRows();
server.listen(Number(process.argv[2]), "127.0.0.1", () => console.log(`Open http://127.0.0.1:${(server.address() as AddressInfo).port}`));
