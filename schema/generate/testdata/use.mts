// This program uses the generated code with the client. Lines that begin with "// wrong: " must not compile.
import assert from "node:assert/strict";
import { Client } from "@pemba-authz/client";
import * as p from "./policy.mjs";

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const list = [];
  for await (const item of items) list.push(item);
  return list;
}

const client = new Client({ urls: [`http://${process.argv[2]}`], key: process.argv[3], timeoutMs: 60_000 });
const at = new Date("2030-01-01T00:00:00Z");
const expires = new Date("2200-01-01T00:00:00.5Z");
const everything: p.EverythingContext = {
  b: true, u: 1n, d: 0.5, raw: "aGk=", wait: "1h30m", at, ip: "10.0.0.1", extra: { deep: [null] }, tags: ["a"], times: { start: [at] },
};
const tuples = [
  p.acmeGroupMemberTuple("eng", p.userSubject("ann")),
  p.classDefTuple("a", p.robotSubject("r2")),
  p.documentParentTuple("plan", p.classSubject("a")),
  p.documentViewerTuple("plan", p.acmeGroupMemberSet("eng")),
  p.documentViewerTuple("news", p.userWildcard()),
  p.documentViewerWithOnDutyTuple("plan", p.userSubject("ben"), { from: "home" }),
  p.documentViewerExpiringTuple("plan", p.userSubject("cat"), expires),
  p.documentViewerWithEverythingExpiringTuple("plan", p.userSubject("dan"), everything, expires),
];
await client.write({ touch: tuples });
await client.write({ touch: tuples, ifAllowed: [p.documentViewCheck("plan", p.userSubject("ann"))] });

for (const check of [
  p.documentViewCheck("plan", p.userSubject("ann")),
  p.documentViewCheck("plan", p.acmeGroupMemberSet("eng")),
  p.documentViewCheck("news", p.userSubject("eve")),
  p.documentViewCheck("plan", p.userSubject("dan")),
  p.documentViewCheck("plan", p.userSubject("ben"), p.onDutyContext({ hour: 10 })),
  p.documentRunCheck("plan", p.robotSubject("r2")),
  p.classIamServiceAccountsListCheck("a", p.robotSubject("r2")),
  p.documentViewCheck("plan", p.userSubject("ben")),
  p.classLaterCheck("a", p.userSubject("ann")),
]) {
  console.log(String(await client.check(check)));
}
assert.deepEqual(await all(client.listObjects(p.documentRunObjects(p.robotSubject("r2")))), ["plan"]);
assert.deepEqual((await all(client.listSubjects(p.documentRunSubjects("plan", p.ROBOT_TYPE)))).map((subject) => subject.id), ["r2"]);
assert.deepEqual(await all(client.readTuples({ type: p.DOCUMENT_TYPE, subjectType: p.USER_TYPE, subjectId: "cat" })), [tuples[6]]);
console.log(p.ACME_GROUP_TYPE, p.DOCUMENT_OWNER_RELATION, p.CLASS_IAM_SERVICE_ACCOUNTS_LIST_PERMISSION, p.ON_DUTY_CAVEAT);
try {
  await client.write({ touch: [p.documentViewerExpiringTuple("plan", p.userSubject("cat"), new Date(NaN))] });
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
// wrong: p.documentVeiwObjects(p.userSubject("ann"));
// wrong: p.documentRunObjects(p.userSubject("ann"));
// wrong: p.documentRunSubjects("plan", p.USER_TYPE);
// wrong: client.check(p.documentViewCheck("plan", p.userSubject("ann")), { consistancy: "latest" });
