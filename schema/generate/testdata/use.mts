// This program uses the generated code with SpiceDB's SDK. Lines that begin with "// wrong: " must not compile.
import { v1 } from "@authzed/authzed-node";
import * as p from "./policy.mjs";

const client = v1.NewClient(process.argv[3]!, process.argv[2]!, v1.ClientSecurity.INSECURE_PLAINTEXT_CREDENTIALS);
const at = new Date("2030-01-01T00:00:00Z");
const expires = new Date("2200-01-01T00:00:00.5Z");
const everything: p.EverythingContext = {
  b: true, u: 1n, d: 0.5, raw: "aGk=", wait: "1h30m", at, ip: "10.0.0.1", extra: { deep: [null] }, tags: ["a"], times: { start: [at] },
};
const tuples: v1.Relationship[] = [
  p.acmeGroupMemberTuple("eng", p.userSubject("ann")),
  p.classDefTuple("a", p.robotSubject("r2")),
  p.documentParentTuple("plan", p.classSubject("a")),
  p.documentViewerTuple("plan", p.acmeGroupMemberSet("eng")),
  p.documentViewerTuple("news", p.userWildcard()),
  p.documentViewerWithOnDutyTuple("plan", p.userSubject("ben"), { from: "home" }),
  p.documentViewerExpiringTuple("plan", p.userSubject("cat"), expires),
  p.documentViewerWithEverythingExpiringTuple("plan", p.userSubject("dan"), everything, expires),
];
const updates = tuples.map((relationship) => ({ operation: v1.RelationshipUpdate_Operation.TOUCH, relationship }));
await client.promises.writeRelationships(v1.WriteRelationshipsRequest.create({ updates }));

for (const check of [
  p.documentViewCheck("plan", p.userSubject("ann")),
  p.documentViewCheck("plan", p.acmeGroupMemberSet("eng")),
  p.documentViewCheck("news", p.userSubject("eve")),
  p.documentViewCheck("plan", p.userSubject("dan")),
  { ...p.documentViewCheck("plan", p.userSubject("ben")), context: p.onDutyContext({ hour: 10 }) },
  p.documentRunCheck("plan", p.robotSubject("r2")),
  p.classIamServiceAccountsListCheck("a", p.robotSubject("r2")),
  p.documentViewCheck("plan", p.userSubject("ben")),
  p.classLaterCheck("a", p.userSubject("ann")),
]) {
  const { permissionship } = await client.promises.checkPermission(v1.CheckPermissionRequest.create(check));
  console.log(String(permissionship === v1.CheckPermissionResponse_Permissionship.HAS_PERMISSION));
}
client.close();
console.log(p.ACME_GROUP_TYPE, p.DOCUMENT_OWNER_RELATION, p.CLASS_IAM_SERVICE_ACCOUNTS_LIST_PERMISSION, p.ON_DUTY_CAVEAT);
try {
  p.documentViewerExpiringTuple("plan", p.userSubject("cat"), new Date(NaN));
} catch {
  console.log("refused");
}

// wrong: p.documentEditCheck("plan", p.userSubject("ann"));
// wrong: p.documentViewCheck("plan", p.robotSubject("r2"));
// wrong: p.documentViewCheck("plan", p.userWildcard());
// wrong: p.documentRunCheck("plan", p.userSubject("ann"));
// wrong: p.documentViewTuple("plan", p.userSubject("ann"));
// wrong: p.documentOwnerTuple("plan", p.userWildcard());
// wrong: p.documentViewerTuple("plan", p.acmeGroupSubject("eng"));
// wrong: p.documentViewerTuple("plan", "ann");
// wrong: p.documentViewerWithOnDutyTuple("plan", p.acmeGroupMemberSet("eng"), {});
// wrong: p.documentViewerWithOnDutyTuple("plan", p.userSubject("ann"), { hour: "ten" });
// wrong: p.documentViewerWithOnDutyTuple("plan", p.userSubject("ann"), { minute: 1 });
