package iam

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// quotaLevel is the feature level of members that support quotas.
const quotaLevel = 4

// countingKey says how far a cluster of an earlier version has counted its resources for the
// quotas. While the record is missing, no change counts, and the commit of each change requires
// that. Once it exists, all changes count, so that the difference between a counter and the
// resources in a view stays the same. It is added once. Then the record is counted, and limits
// can be set.
const (
	countingKey = "quota-counting"
	counted     = "done"
)

// mustCount reports whether the change must count the resources that it adds and removes.
func (c *change) mustCount() bool {
	if _, begun := c.view.Record(countingKey); begun {
		return true
	}
	if !c.uncounted {
		c.uncounted = true
		c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordIs, Record: countingKey})
	}
	return false
}

// mustHaveCounted refuses to set a limit before all resources are counted.
func (c *change) mustHaveCounted() error {
	switch state, begun := c.view.Record(countingKey); {
	case string(state) == counted:
		return nil
	case begun || c.s.tenant.FeatureLevel() >= quotaLevel:
		return precondition("COUNTING", "the cluster is still counting the resources that exist", "try again in a few seconds")
	}
	return precondition("LEVEL", "not every member of the cluster supports quotas yet", "upgrade all members")
}

// countResources counts the resources of a cluster that was upgraded from a version without
// quotas. Any node can continue at any time: each command requires that no other has been
// committed since its view.
func (s *Service) countResources(ctx context.Context) error {
	for {
		v, err := s.view(ctx, authz.Consistency{Level: authz.Latest})
		if err != nil {
			return err
		}
		state, begun := v.Record(countingKey)
		if string(state) == counted || s.tenant.FeatureLevel() < quotaLevel {
			return nil
		}
		if begun {
			err = s.addUncounted(ctx, v, state)
		} else {
			err = s.commitCounts(ctx, v, nil, []byte("0"), nil)
		}
		if isConflict(err) {
			return nil // tried again soon
		}
		if err != nil {
			return err
		}
	}
}

// addUncounted adds what the counters lack at a view, in as many commands as necessary.
func (s *Service) addUncounted(ctx context.Context, v *authz.ReservedView, state []byte) error {
	lacks, err := s.uncounted(ctx, v)
	if err != nil {
		return err
	}
	var all []authz.Count
	for _, key := range slices.Sorted(maps.Keys(lacks)) {
		if lacks[key] != 0 {
			all = append(all, authz.Count{Record: key, Add: lacks[key]})
		}
	}
	for part := range slices.Chunk(all, authz.MaxCounts) {
		next := fmt.Append(nil, v.Revision(), " ", part[0].Record)
		if err := s.commitCounts(ctx, v, state, next, part); err != nil {
			return err
		}
		state = next
	}
	return s.commitCounts(ctx, v, state, []byte(counted), nil)
}

func (s *Service) commitCounts(ctx context.Context, v *authz.ReservedView, from, to []byte, counts []authz.Count) error {
	c := s.systemChange(ctx, v)
	c.write.Reserved = false
	c.write.Counts = counts
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordIs, Record: countingKey, Value: from})
	c.putBytes(countingKey, to)
	_, err := s.tenant.Commit(ctx, maintenance, c.write)
	return err
}

// uncounted returns by how much each counter is below the number of resources at a view.
func (s *Service) uncounted(ctx context.Context, v *authz.ReservedView) (map[string]int64, error) {
	c := s.systemChange(ctx, v)
	lacks := map[string]int64{}
	lack := func(key string) {
		if _, known := lacks[key]; !known {
			n, _ := numberAt(v, key)
			lacks[key] = -n
		}
	}
	for t := range v.Tuples(tuple.Filter{Type: resourceType, Relation: parentRelation}) {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		// A counter can be below 0 if everything was deleted since the counting began.
		for _, q := range quotas {
			if r := resourceOf(t.Object.ID); r.Kind == q.scope {
				lack(q.usageKey(r.ID))
			}
		}
		if q, scope := c.quotaFor(t); q != nil {
			lack(q.usageKey(scope))
			lacks[q.usageKey(scope)]++
		}
	}
	return lacks, nil
}
