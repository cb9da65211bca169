// Custom roles. A role is one switch for each action, so defining one writes tuples and leaves the schema alone.

import type { Filter, Tuple } from "@pemba-authz/client";
import { checkAll, find, pemba, requireAll, validName, type Routes } from "./access.js";
import { nameOf, ORGANIZATION, people, projects, roles } from "./database.js";
import * as policy from "./policy.js";

const switches = {
  read: policy.roleCanReadTuple,
  comment: policy.roleCanCommentTuple,
  edit: policy.roleCanEditTuple,
  delete: policy.roleCanDeleteTuple,
  export: policy.roleCanExportTuple,
};

const switchesOf = (role: string) => Object.entries(switches).map(([action, tupleOf]) => ({ action, tuple: tupleOf(role, policy.userWildcard()) }));

/** Returns the tuples that match a filter and have not expired. */
async function read(filter: Filter): Promise<Tuple[]> {
  const tuples = [];
  for await (const tuple of pemba.readTuples(filter)) {
    if (!tuple.expires || tuple.expires > new Date()) tuples.push(tuple);
  }
  return tuples;
}

/** Says who has a role where, as in "Product team in Apollo". */
async function holdersOf(role: string): Promise<string[]> {
  const texts = [];
  for (const { object: binding } of await read({ type: policy.ROLE_BINDING_TYPE, subjectType: policy.ROLE_TYPE, subjectId: role })) {
    const holders = await read({ type: binding.type, id: binding.id, relation: policy.ROLE_BINDING_HOLDER_RELATION });
    const places = await read({ subjectType: binding.type, subjectId: binding.id });
    texts.push(...places.flatMap((place) => holders.map((holder) => `${nameOf(holder.subject)} in ${nameOf(place.object)}`)));
  }
  return texts;
}

export const roleRoutes: Routes = {
  async "GET /roles"({ user }) {
    const [belongs, mayDefine] = await checkAll([policy.organizationBelongCheck(ORGANIZATION, user), policy.organizationDefineRoleCheck(ORGANIZATION, user)]);
    const described = [...(belongs ? roles : [])].map(async ([id, name]) => {
      const stored = await read({ type: policy.ROLE_TYPE, id });
      const actions = switchesOf(id)
        .filter(({ tuple }) => stored.some((t) => t.relation === tuple.relation))
        .map(({ action }) => action);
      return { id, name, actions, holders: await holdersOf(id) };
    });
    return { roles: await Promise.all(described), mayDefine };
  },

  // Without an ID, it creates a role.
  async "PUT /role"({ user, param }) {
    const id = param("id") || `${ORGANIZATION}/${crypto.randomUUID()}`;
    if (param("id")) find(roles, id);
    await requireAll(param("id") ? policy.roleDefineCheck(id, user) : policy.organizationDefineRoleCheck(ORGANIZATION, user));
    const name = validName(param("name"));
    const on = switchesOf(id)
      .filter(({ action }) => param(action))
      .map(({ tuple }) => tuple);
    const off = switchesOf(id)
      .filter(({ action }) => !param(action))
      .map(({ tuple }) => tuple);
    await pemba.write({ touch: [policy.roleOrganizationTuple(id, policy.organizationSubject(ORGANIZATION)), ...on], delete: off });
    roles.set(id, name);
  },

  // The schema cannot know that the role and the project belong to the same customer, so both are checked.
  async "PUT /holder"({ user, param }) {
    const [role, project, holder] = [param("role"), param("project"), param("person")];
    find(roles, role);
    find(projects, project);
    find(people, holder);
    await requireAll(policy.roleAssignCheck(role, user), policy.projectManageCheck(project, user));
    const binding = `${role}/${project}`;
    await pemba.write({
      touch: [
        policy.roleBindingRoleTuple(binding, policy.roleSubject(role)),
        policy.roleBindingHolderTuple(binding, policy.userSubject(holder)),
        policy.projectGrantedTuple(project, policy.roleBindingSubject(binding)),
      ],
    });
  },
};
