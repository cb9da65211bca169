package iam

import (
	"github.com/pemba-authz/pemba/tuple"
)

// runJob performs as much of a job as fits in one command, and reports whether the job is complete. Even
// after an error, the writes collected so far are valid and may be committed.
func (cs *cascade) runJob(d *deletion) (gone bool, err error) {
	switch d.Resource.Kind {
	case FederationKind:
		return cs.deleteFederation(d)
	case groupMappingJob:
		return cs.removeMappedMembers(d)
	case FolderKind, CloudKind:
		// Handled after the switch.
	case OrganizationKind:
		// If the job names a user, remove that user from the organization instead of deleting the
		// organization.
		if d.Subject != (Subject{}) {
			return cs.removeSubjectFrom(d.Resource, d.Subject)
		}
	default:
		return cs.removeAll(d.Resource, d.Subject), nil
	}
	owned, err := cs.c.withClouds(d.Resource)
	if err != nil {
		return false, err
	}
	for _, r := range owned {
		if !cs.removeOwnerBindings(r) {
			return false, nil
		}
	}
	return cs.deleteSubtree(d.Resource, 0)
}

// withClouds returns r and the clouds that it contains.
func (c *change) withClouds(r Resource) ([]Resource, error) {
	ids, err := children(c.ctx, c.view, r, CloudKind)
	all := []Resource{r}
	for _, id := range ids {
		all = append(all, Resource{CloudKind, id})
	}
	return all, err
}

// removeOwnerBindings removes the bindings on a folder, cloud or organization that is being deleted. It
// returns true once all the removals have been committed by earlier commands.
//
// The bindings must go before the resource's contents. The contents may include the account of the last
// owner, which cannot be deleted while it is still an owner.
func (cs *cascade) removeOwnerBindings(r Resource) (gone bool) {
	keep := parentRelation
	if r.Kind == OrganizationKind {
		// The user tuples are still needed to find the users that must be deleted.
		keep = userRelation
	}
	all := cs.removeTuples(tuple.Filter{Type: resourceType, ID: r.String()}, keep)
	return all && len(cs.removed) == 0
}

// deleteSubtree deletes a resource and everything below it, leaves first. depth is its distance from the job's resource.
func (cs *cascade) deleteSubtree(r Resource, depth int) (gone bool, err error) {
	if err := checkDepth(r, depth); err != nil {
		return false, err
	}
	for t := range cs.c.view.Tuples(childrenOf(r)) {
		if cs.isFull() {
			return false, nil
		}
		if gone, err := cs.deleteSubtree(resourceOf(t.Object.ID), depth+1); err != nil || !gone {
			return false, err
		}
	}
	if cs.isFull() {
		return false, nil
	}
	return cs.deleteLeaf(r)
}

// deleteLeaf deletes a resource without children.
func (cs *cascade) deleteLeaf(r Resource) (gone bool, err error) {
	c := cs.c
	switch r.Kind {
	case CloudKind:
		var cloud Cloud
		if found, err := c.load(cloudKey(r.ID), &cloud); err != nil {
			return false, err
		} else if found {
			c.drop(cloudKey(r.ID))
			c.dropLimits(r)
			c.releaseName(Resource{OrganizationKind, cloud.OrganizationID}, CloudKind, cloud.Name)
		}
	case FolderKind:
		var f Folder
		if found, err := c.load(folderKey(r.ID), &f); err != nil {
			return false, err
		} else if found {
			c.drop(folderKey(r.ID))
			c.releaseName(Resource{CloudKind, f.CloudID}, FolderKind, f.Name)
		}
	case OrganizationKind:
		return cs.deleteOrganization(r)
	case GroupKind:
		return cs.deleteGroup(r)
	case FederationKind:
		return cs.deleteFederation(&deletion{Resource: r, Subject: (&Federation{ID: r.ID}).users()})
	case ServiceAccountKind:
		return cs.deleteAccount(r)
	case KeyKind, APIKeyKind, AccessKeyKind:
		c.dropCredential(r)
	case WorkloadFederationKind:
		return cs.deleteWorkloadFederation(r)
	case FederatedCredentialKind:
		// removeResource also deletes the record of a federated credential.
	default:
		c.recheckLater(r, Subject{})
	}
	return cs.removeResource(r), nil
}

// deleteAccount deletes a service account. If the account is an owner, it is deleted in a separate command.
// Otherwise the check for a remaining owner could count an account that the same command deletes.
func (cs *cascade) deleteAccount(r Resource) (gone bool, err error) {
	c := cs.c
	who := Subject{ServiceAccount, r.ID}
	if c.hasOwnerRole(who) {
		if len(c.write.Updates) > 0 {
			return false, nil
		}
		if err := c.keepOwnersWithout(who); err != nil {
			return false, err
		}
	}
	var a Account
	if found, err := c.load(accountKey(r.ID), &a); err != nil {
		return false, err
	} else if found {
		c.dropAccount(&a)
		c.recheckLater(r, who)
	}
	return cs.removeAll(r, who), nil
}

// hasOwnerRole reports whether a subject has an owner role through a direct binding.
func (c *change) hasOwnerRole(who Subject) bool {
	for range ownerBindings(c.view, who) {
		return true
	}
	return false
}
