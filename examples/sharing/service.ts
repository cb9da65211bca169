// A service that shares documents. It calls pemba with SpiceDB's SDK, whose types make a misspelled
// field an error. docs/getting-started/tutorial-typescript.md explains it, and policy.yaml has its schema.
import { readFileSync, realpathSync } from "node:fs";
import { createServer, STATUS_CODES } from "node:http";
import type { AddressInfo } from "node:net";
import { fileURLToPath } from "node:url";
import { protobuf, v1 } from "@authzed/authzed-node";
import { Metadata } from "@grpc/grpc-js";

const { PEMBA_ADDR = "127.0.0.1:50051", PEMBA_KEY = "none", PEMBA_TLS_CA } = process.env;
const pemba = (
  PEMBA_TLS_CA
    ? v1.NewClientWithCustomCert(PEMBA_KEY, PEMBA_ADDR, readFileSync(PEMBA_TLS_CA))
    : v1.NewClient(PEMBA_KEY, PEMBA_ADDR, v1.ClientSecurity.INSECURE_PLAINTEXT_CREDENTIALS)
).promises;

const ID = /^[A-Za-z0-9_-]{1,100}$/; // of this service's users and documents
const documentOf = (objectId: string): v1.ObjectReference => ({ objectType: "document", objectId });
const userOf = (objectId: string): v1.SubjectReference => ({ object: { objectType: "user", objectId }, optionalRelation: "" });
const deadline = () => ({ deadline: Date.now() + 5000 });

// Every question is answered from data that contains the last write. A service with several instances
// keeps the token in its database, or always asks for the latest data.
const latest: v1.Consistency = { requirement: { oneofKind: "fullyConsistent", fullyConsistent: true } };
let consistency = latest;
let writing: Promise<unknown> = Promise.resolve(); // so that an older token does not replace a newer one

function setReader(document: string, user: string, isReader: boolean): Promise<void> {
  const { TOUCH, DELETE } = v1.RelationshipUpdate_Operation;
  const request = v1.WriteRelationshipsRequest.create({
    updates: [{ operation: isReader ? TOUCH : DELETE, relationship: { resource: documentOf(document), relation: "reader", subject: userOf(user) } }],
  });
  const written = writing.then(async () => {
    consistency = latest; // a write that fails may still take effect
    const { writtenAt } = await pemba.writeRelationships(request, new Metadata(), deadline());
    consistency = { requirement: { oneofKind: "atLeastAsFresh", atLeastAsFresh: writtenAt! } };
  });
  writing = written.catch(() => {});
  return written;
}

async function isAllowed(user: string, permission: string, document: string, address: string): Promise<boolean> {
  const request = v1.CheckPermissionRequest.create({
    resource: documentOf(document), permission, subject: userOf(user), context: protobuf.Struct.fromJson({ address }), consistency,
  });
  const { permissionship } = await pemba.checkPermission(request, new Metadata(), deadline());
  return permissionship === v1.CheckPermissionResponse_Permissionship.HAS_PERMISSION;
}

async function visibleDocuments(user: string, address: string): Promise<string[]> {
  const request = v1.LookupResourcesRequest.create({
    resourceObjectType: "document", permission: "view", subject: userOf(user), context: protobuf.Struct.fromJson({ address }), consistency,
  });
  const rows = await pemba.lookupResources(request, new Metadata(), deadline());
  // A list also has conditional rows.
  return rows.filter((row) => row.permissionship === v1.LookupPermissionship.HAS_PERMISSION).map((row) => row.resourceObjectId);
}

// Returns the status and the body of a response. An exception means that there is no answer, never "denied".
export async function route(method: string, path: string[], user: string, address: string): Promise<[number, object?]> {
  if (!ID.test(user)) return [401];
  if (!path.every((part) => ID.test(part))) return [400];
  const [collection, document, relation, reader] = path;
  if (collection !== "documents") return [404];
  if (method === "GET" && path.length === 1) return [200, (await visibleDocuments(user, address)).sort()];
  if (method === "GET" && path.length === 2) return (await isAllowed(user, "view", document, address)) ? [200, { id: document }] : [403];
  if ((method === "PUT" || method === "DELETE") && path.length === 4 && relation === "readers") {
    if (!(await isAllowed(user, "share", document, address))) return [403];
    await setReader(document, reader, method === "PUT");
    return [200, {}];
  }
  return [404];
}

const server = createServer(async (request, response) => {
  const path = request.url!.split("?")[0].split("/").slice(1);
  const user = String(request.headers["x-user"] ?? ""); // only a login proxy may set this header
  const [status, body] = await route(request.method!, path, user, request.socket.remoteAddress!).catch((error): [number, object?] => {
    console.error(String(error));
    return [503];
  });
  response.writeHead(status, { "Content-Type": "application/json" });
  response.end(JSON.stringify(body ?? { error: STATUS_CODES[status] }) + "\n");
});

// Listen only if this file runs as a program, and not when a test imports it.
if (realpathSync(process.argv[1]) === fileURLToPath(import.meta.url)) {
  const [host, port] = (process.argv[2] ?? "127.0.0.1:8080").split(":");
  server.listen(Number(port), host, () => console.log(`http://${host}:${(server.address() as AddressInfo).port}`));
}
