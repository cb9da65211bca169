package iam

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// manageFolderAccess is the permission that Move requires on both the source and the destination folder.
const manageFolderAccess = "resource-manager.folders.updateAccessBindings"

// Move moves a registered resource, with its bindings and descendants, to another folder in the same
// organization. Neither the resource nor its descendants may run as a service account, because a resource and
// its account must be in the same folder.
//
// The caller must be a registrar of the resource's service, or an operator. A move changes who has access, so
// it also requires permission to manage access in both folders. That permission is checked for the end user
// if Call.UserToken is set, and otherwise for the caller.
func (s *Service) Move(ctx context.Context, call *Call, r Resource, folderID string) (*Operation, error) {
	if err := checkID("folder_id", folderID); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "MoveResource", "Move resource", func(c *change) error { return c.move(r, Resource{FolderKind, folderID}) })
}

// move collects the writes that move a resource to the destination folder. It cannot create a cycle or deepen the
// tree, because a folder is never below a registered resource.
func (c *change) move(resource, to Resource) error {
	kind, err := c.authorizeRegistration(resource)
	if err != nil {
		return err
	}
	path, err := c.requireActive(resource)
	if err != nil {
		return err
	}

	if !slices.Contains(kind.Parents, FolderKind) {
		return invalid("resource.kind", resource.Kind, fmt.Sprintf("a %s cannot be in a folder", resource.Kind),
			"it can only be in a "+strings.Join(kind.Parents, " or a "))
	}
	from := slices.IndexFunc(path, func(p Resource) bool { return p.Kind == FolderKind })
	if from < 0 {
		return invalid("resource", resource.String(), "the resource is not in a folder", "register a new resource in the folder instead")
	}

	if err := c.authorizeMove(resource, path[from:], to); err != nil {
		return err
	}
	destination, err := c.requireActive(to)
	if err != nil {
		return atField("folder_id", err)
	}
	if destination[len(destination)-1] != path[len(path)-1] {
		return invalid("folder_id", to.ID, "the folder belongs to another organization", "use a folder of the resource's organization")
	}

	// Reject a resource that is being unregistered. If it has many bindings, it keeps its parent until a job
	// has removed them.
	job := deletion{Resource: resource}
	if isUnregistered, err := c.load(job.key(), &job); err != nil || isUnregistered {
		return orElse(err, beingDeleted(resource))
	}

	c.op.Resource = resource
	c.op.Parent = to
	if path[1] == to {
		return nil
	}

	if err := c.requireNoAccounts(resource); err != nil {
		return err
	}
	c.remove(resource.parentTuple(path[1]))
	c.add(resource.parentTuple(to))
	c.newPath = append([]Resource{resource}, destination...)
	return nil
}

// authorizeMove checks that r may be moved to the destination folder. It uses the permissions of the end user
// if there is one, and otherwise the caller's. The from argument is r's current folder followed by its
// ancestors.
func (c *change) authorizeMove(r Resource, from []Resource, to Resource) error {
	if c.user != nil {
		// Check as the end user, and switch back to the caller on return.
		defer c.withCaller(c.caller)
		c.withCaller(c.user)
	}

	for _, folder := range []Resource{from[0], to} {
		if err := c.require(manageFolderAccess, folder); err != nil {
			return err
		}
	}
	if !c.s.config.Strict {
		return nil
	}

	// After the move, r inherits new roles, which amounts to granting them on r. The caller must therefore
	// hold every permission that those roles grant in r's service.
	destination, err := pathOf(c.view, to)
	if err != nil {
		return err
	}
	roles := map[string]bool{}
	for _, above := range slices.DeleteFunc(destination, func(above Resource) bool { return slices.Contains(from, above) }) {
		for _, b := range bindingsOn(c.view, above) {
			roles[b.RoleID] = true
		}
	}

	permissions, err := c.permissionsInService(roles, serviceOf(r.Kind))
	if err != nil {
		return err
	}
	return c.requireAllPermissions(permissions, r)
}

// permissionsInService returns the sorted permissions of a service that at least one of the roles grants.
func (c *change) permissionsInService(roleIDs map[string]bool, service string) ([]string, error) {
	all := map[string]bool{}
	for id := range roleIDs {
		role, err := c.roleAt(id)
		if err != nil || role == nil {
			return nil, orNotFound(err, Resource{RoleKind, id})
		}
		for _, p := range role.Permissions {
			if serviceOf(p) == service {
				all[p] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(all)), nil
}

// requireNoAccounts returns an error if r or one of its descendants runs as a service account. It makes the
// commit fail if any of them is assigned a service account in the meantime.
func (c *change) requireNoAccounts(r Resource) error {
	for below, err := range subtree(c.ctx, c.view, r, func(Resource) bool { return true }) {
		if err != nil {
			return err
		}
		if accountsOf(c.view, below) != (RunsAs{}) {
			e := detailedError(apierr.InvalidState, apierr.Case("folder_mismatch"), fmt.Sprintf("%s runs as a service account, which must be in the same folder", below),
				"remove the account from it first, or register a new resource in the other folder")
			e.Metadata = map[string]string{"resource": below.String()}
			return e
		}
	}
	c.write.Require = append(c.write.Require,
		c.relationUnmodified(r.object(), accountRelation),
		c.relationUnmodified(r.object(), nodeAccountRelation),
		authz.Requirement{Kind: authz.RecordUnchanged, Record: accountBelowKey(r)})
	return nil
}

// accountBelowKey returns the key of a record that is rewritten whenever a descendant of r is assigned a
// service account. Move watches this one record for conflicts, because it cannot watch every descendant.
func accountBelowKey(r Resource) string { return "account-below/" + r.String() }

// announceAccount records that r is being assigned a service account, so that concurrent moves of r's
// ancestors fail. The path must contain those ancestors.
func (c *change) announceAccount(r Resource, path []Resource) {
	for _, above := range path {
		if above != r && !slices.Contains(builtInKinds, above.Kind) {
			c.put(accountBelowKey(above), c.op.ID)
			c.expire(accountBelowKey(above), bindingsTTL)
		}
	}
}
