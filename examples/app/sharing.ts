// The share dialog. docs/guides/sharing.md explains the call behind it.

import type { wire } from "@pemba-authz/client";
import { context, find, pemba, requireAll, type Request, type Routes } from "./access.js";
import { documents, nameOf, ORGANIZATION, people, teams } from "./database.js";
import * as policy from "./policy.js";

const GUEST_DAYS = 30;

/** The relations that the dialog grants and removes, with their labels. It never removes an author. */
const grants = new Map([
  [policy.DOCUMENT_VIEWER_RELATION, "Viewer"],
  [policy.DOCUMENT_EDITOR_RELATION, "Editor"],
  [policy.DOCUMENT_GUEST_VIEWER_RELATION, "Guest viewer"],
  [policy.DOCUMENT_GUEST_EDITOR_RELATION, "Guest editor"],
  [policy.DOCUMENT_LINK_RELATION, "Viewer"],
]);

/** The permissions that the dialog names, from the strongest to the weakest. */
const levels = [policy.DOCUMENT_EDIT_PERMISSION, policy.DOCUMENT_COMMENT_PERMISSION, policy.DOCUMENT_READ_PERMISSION];

/** Returns the strongest level among the rows, and where it comes from. A row that is conditional or has failed does not count. */
function strongest(rows: wire.ReviewRow[], review: wire.ReviewResponse) {
  const row = levels.flatMap((level) => rows.filter((r) => r.permission === level && r.decision === "DECISION_ALLOWED"))[0];
  if (!row) return undefined;
  // The first tuple of a path names the person. If a custom role is on the path, its name says more.
  const path = row.paths[0]?.tuples.map((i) => review.tuples[i].tuple!) ?? [];
  const source = (path.find((t) => t.object!.type === policy.ROLE_TYPE) ?? path[0])?.object;
  return { level: row.permission, source: source && (source.type === policy.TEAM_TYPE ? nameOf(source) : `${source.type} ${nameOf(source)}`) };
}

/** Returns the ID of the request's document, if the user may share it. */
async function sharedDocument({ user, param }: Request): Promise<string> {
  const { id } = find(documents, param("id"));
  await requireAll(policy.documentShareCheck(id, user, context));
  return id;
}

/** Returns the tuples that the dialog can give a person or a team, by their level. Somebody from outside becomes a guest for some time. */
function tuplesFor(id: string, subject: string) {
  if (teams.has(subject)) {
    const team = policy.teamMemberSet(subject);
    return { member: { viewer: policy.documentViewerTuple(id, team), editor: policy.documentEditorTuple(id, team) } };
  }
  find(people, subject);
  const [user, expires] = [policy.userSubject(subject), new Date(Date.now() + GUEST_DAYS * 24 * 3600_000)];
  return {
    member: { viewer: policy.documentViewerTuple(id, user), editor: policy.documentEditorTuple(id, user) },
    guest: { viewer: policy.documentGuestViewerExpiringTuple(id, user, expires), editor: policy.documentGuestEditorExpiringTuple(id, user, expires) },
  };
}

const allOf = (tuples: ReturnType<typeof tuplesFor>) => [...Object.values(tuples.member), ...Object.values(tuples.guest ?? {})];

export const sharingRoutes: Routes = {
  async "GET /shares"(request) {
    const object = policy.documentSubject(await sharedDocument(request));
    const review = await pemba.review({ object, bySubject: true, removableRelations: [...grants.keys()], limit: 100 });
    const entries = review.subjects.map(({ subject, tuples, rows, remaining }) => {
      const grant = tuples.map((i) => review.tuples[i].tuple!).find((t) => grants.has(t.relation));
      return {
        id: subject!.id,
        name: nameOf(subject!),
        isPerson: subject!.type === policy.USER_TYPE && subject!.id !== "*",
        grant: grant && { label: grants.get(grant.relation), expires: grant.expires },
        isAuthor: tuples.some((i) => review.tuples[i].tuple!.relation === policy.DOCUMENT_AUTHOR_RELATION),
        access: strongest(rows, review),
        remaining: strongest(remaining, review),
      };
    });
    return { entries: entries.filter((entry) => entry.grant || entry.access), hasMore: review.incomplete !== "" };
  },

  // One write replaces the subject's old level by the new one.
  async "PUT /share"(request) {
    const [id, subject] = [await sharedDocument(request), request.param("subject")];
    const tuples = tuplesFor(id, subject);
    if (teams.has(subject)) await requireAll(policy.teamMentionCheck(subject, request.user));
    const isGuest = tuples.guest && !(await pemba.check(policy.organizationBelongCheck(ORGANIZATION, policy.userSubject(subject))));
    const granted = (isGuest ? tuples.guest : tuples.member)[request.param("level") === "editor" ? "editor" : "viewer"];
    await pemba.write({ touch: [granted], delete: allOf(tuples).filter((t) => t !== granted), reason: `shared by ${request.user.id}` });
  },

  async "DELETE /share"(request) {
    const [id, subject] = [await sharedDocument(request), request.param("subject")];
    const tuples = subject === "*" ? [policy.documentLinkWithOpenedLinkTuple(id, policy.userWildcard(), {})] : allOf(tuplesFor(id, subject));
    await pemba.write({ delete: tuples, reason: `removed by ${request.user.id}` });
  },
};
