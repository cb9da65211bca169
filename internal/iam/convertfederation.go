package iam

import (
	"context"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// convertedKey says that there are no federations of earlier versions left.
const convertedKey = "federations-converted"

// convertFederations makes federations real that exist only as text in the records of users,
// as in earlier versions. They keep their IDs.
func (s *Service) convertFederations(ctx context.Context) error {
	for more := true; more; {
		v, err := s.view(ctx, authz.Consistency{Level: authz.Latest})
		if err != nil {
			return err
		}
		if _, done := v.Record(convertedKey); done || s.mustSupportCredentials() != nil {
			return nil
		}
		c := s.systemChange(ctx, v)
		c.write.Reserved = false
		if more, err = newCascade(c).convertFederations(); err != nil {
			return err
		}
		if !more {
			c.putBytes(convertedKey, []byte("yes"))
		}
		if _, err := s.tenant.Commit(ctx, maintenance, c.write); err != nil && !isConflict(err) {
			return err
		} else if err != nil {
			return nil // tried again soon
		}
	}
	return nil
}

// convertFederations converts the federations of as many users as one command can hold.
func (w *cascade) convertFederations() (more bool, err error) {
	c := w.c
	var organizations []string
	if _, err := c.load(organizationsKey, &organizations); err != nil {
		return false, err
	}
	seen := map[string]bool{}
	for _, id := range organizations {
		in := Resource{OrganizationKind, id}
		for t := range c.view.Tuples(tuple.Filter{Type: resourceType, ID: in.String(), Relation: userRelation, SubjectType: "iam." + string(FederatedUser)}) {
			var u User
			if found, err := load(c.view, userKey(t.Subject.ID), &u); err != nil {
				return false, err
			} else if !found { // being deleted
				continue
			}
			member := userTuple(Resource{FederationKind, u.FederationID}, u.Subject())
			if c.view.Has(member.Key()) {
				continue
			}
			if w.isFull() {
				return true, nil
			}
			c.add(member)
			if seen[u.FederationID] {
				continue
			}
			seen[u.FederationID] = true
			f, err := c.federationRecord(u.FederationID)
			if err != nil {
				return false, err
			}
			if f != nil {
				c.convertFederation(f)
			}
		}
	}
	return false, nil
}

// convertFederation makes a federation a resource that was only the ID of its organization.
func (c *change) convertFederation(f *Federation) {
	if f.CreatedAt != 0 {
		return
	}
	f.CreatedAt = c.view.Time
	c.put(federationKey(f.ID), f)
	// A service may have registered a resource with this ID elsewhere.
	parent := f.resource().below(Resource{OrganizationKind, f.OrganizationID})
	for t := range c.view.Tuples(tuple.Filter{Type: resourceType, ID: f.resource().String()}) {
		if t.Relation != userRelation && t.Key() != parent.Key() {
			c.remove(t)
		}
	}
	c.add(parent)
}
