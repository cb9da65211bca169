// The organizations, clouds and folders where the caller has access.

import type { NamedGrant } from "../gen/pemba/iam/v1/directory_pb";
import { queries } from "../api/transport";
import { admin, readAll, restPages } from "./api";
import { CLOUD, FOLDER, isAllowed, isSame, kinds, named, ORGANIZATION, type About, type Named, type Resource } from "./resource";

export interface Reach {
  /** The access bindings of the caller and their groups. */
  grants: NamedGrant[];
  /**
   * Maps "kind/ID" to a resource and its ancestors. It covers the resources in grants, their ancestors, and the
   * organizations and clouds that the caller may view.
   */
  paths: Map<string, Named[]>;
}

const keyOf = (r: Resource) => `${r.kind}/${r.id}`;
const byName = (a: Named, b: Named) => a.name.localeCompare(b.name);

/** Returns a resource and its ancestors with their names, or undefined if the resource is not in reached. */
export const knownPath = (reached: Reach, r: Resource) => reached.paths.get(keyOf(r));

export const reach = {
  queryKey: ["iam", "reach"],
  staleTime: 5000,
  async queryFn(): Promise<Reach> {
    const [grants, organizations, clouds] = await Promise.all([
      readAll((page) => admin.listCallerGrants(page).then((r) => [r.grants, r.nextPageToken])),
      readAll(restPages<About>(kinds.get(ORGANIZATION)!.api, "organizations")),
      readAll(restPages<About>(kinds.get(CLOUD)!.api, "clouds")),
    ]);
    const paths = new Map<string, Named[]>();
    const add = (path: Named[]) => path.forEach((r, i) => paths.set(keyOf(r), path.slice(i)));
    for (const grant of grants) add(grant.resourcePath.map(named));
    for (const { id, name } of organizations) add([{ kind: ORGANIZATION, id, name }]);
    for (const { id, name, organizationId } of clouds) {
      const organization = { kind: ORGANIZATION, id: organizationId!, name: "" };
      add([{ kind: CLOUD, id, name }, ...(paths.get(keyOf(organization)) ?? [organization])]);
    }
    return { grants, paths };
  },
};

/** Returns the resources of a kind in reached, sorted by name. If a parent is given, it returns only that parent's children. */
export function reachedIn(reached: Reach, kind: string, parent?: Resource) {
  const paths = [...reached.paths.values()].filter(([r, above]) => r.kind === kind && (!parent || (above && isSame(above, parent))));
  return paths.map(([r]) => r).sort(byName);
}

/**
 * Returns the clouds of an organization or the folders of a cloud. If the caller may not list them, it returns only
 * those where the caller has access.
 */
export async function childrenOf(parent: Resource): Promise<(Named & Partial<About>)[]> {
  const [kind, field] = parent.kind === ORGANIZATION ? [CLOUD, "clouds"] : [FOLDER, "folders"];
  const { api, parent: parentField } = kinds.get(kind)!;
  const mayList = kind === CLOUD || (await isAllowed(parent, "resource-manager.folders.list"));
  const listed = mayList ? await readAll(restPages<About>(api, field, { [parentField]: parent.id })) : [];
  const others = reachedIn(await queries.fetchQuery(reach), kind, parent).filter((r) => !listed.some(({ id }) => id === r.id));
  return [...listed.map((about) => ({ ...about, kind })), ...others].sort(byName);
}
