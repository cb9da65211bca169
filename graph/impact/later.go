package impact

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// maxRemembered bounds the memory of CompareOverTime, in accesses of about 200 bytes.
const maxRemembered = 1 << 18

// CompareOverTime is Compare that also looks at the future of changed tuples. An access that
// changes only after a tuple has expired is Uncertain, with the decisions of that time. All
// comparisons share q.Time. q.Counts must be nil.
func CompareOverTime(ctx context.Context, v store.View, q Question) (*Result, error) {
	times := laterTimes(v, &q)
	if len(times) == 0 {
		return Compare(ctx, v, &q)
	}
	end, seen := time.Now().Add(q.Time), accessSet{}
	q.Counts = func(a Access) bool {
		if seen.add(a.Object, a.Permission, a.Subject); a.Direction() == 0 {
			seen.addParts(a)
		}
		return true
	}
	result, err := Compare(ctx, v, &q)
	if err != nil {
		return result, err
	}
	permissions, random := map[Member]*Permission{}, rand.New(rand.NewPCG(0, 0))
	for i, p := range result.Permissions {
		permissions[p.Member] = &result.Permissions[i]
	}
	q.Counts = func(a Access) bool {
		if p := permissions[Member{a.Object.Type, a.Permission}]; p.IsComplete && seen.add(a.Object, a.Permission, a.Subject) {
			isNewObject, isNewSubject := seen.addParts(a)
			p.Uncertain.add(a, isNewObject, isNewSubject, q.Examples, random)
		}
		return false
	}
	for ; len(times) > 0 && !seen.isFull() && (q.Time == 0 || time.Until(end) > 0); times = times[1:] {
		if q.Now = times[0]; q.Time > 0 {
			q.Time = max(time.Until(end), 1)
		}
		later, err := Compare(ctx, v, &q) // it has no other permissions: what is no change now is none later
		if result.Reads += later.Reads; err != nil {
			return &Result{Reads: result.Reads}, err
		}
		for _, p := range later.Permissions {
			permissions[p.Member].IsComplete = permissions[p.Member].IsComplete && p.IsComplete
		}
	}
	for _, p := range permissions {
		p.IsComplete = p.IsComplete && len(times) == 0 && !seen.isFull()
		for _, a := range p.all() {
			a.finish(p.IsComplete)
		}
	}
	return result, nil
}

// laterTimes returns the times after q.Now that are compared, ascending: for each changed tuple, the
// first and the last moment at which it is live on one side only. The last one matters only if other
// tuples expire. What they uncover and hide again between these two moments is not found.
func laterTimes(v store.View, q *Question) (times []int64) {
	othersExpire := slices.ContainsFunc(q.Tuples, func(t graph.Override) bool { return t.Effect == graph.EffectWrite && t.Expires > q.Now })
	for traits := range v.Shapes() {
		othersExpire = othersExpire || traits.Expiring
	}
	for _, t := range q.Tuples {
		if IsNoop(v, t, q.Now) {
			continue
		}
		before, after := q.Now, q.Now // the ends of the two versions
		if old, ok := v.Stored(t.Key()); ok {
			before = cmp.Or(old.Expires, tuple.Forever)
		}
		if t.Effect != graph.EffectHide {
			after = cmp.Or(t.Expires, tuple.Forever)
		}
		if before != after {
			times = append(times, min(before, after))
		}
		if othersExpire {
			times = append(times, max(before, after)-1)
		}
	}
	slices.Sort(times)
	return slices.DeleteFunc(slices.Compact(times), func(t int64) bool { return t <= q.Now })
}

// accessSet holds up to maxRemembered accesses, and objects and subjects of a permission.
type accessSet map[tuple.Key]struct{}

func (s accessSet) isFull() bool { return len(s) >= maxRemembered }

// add reports whether it has added the access.
func (s accessSet) add(object tuple.Object, permission string, subject tuple.Subject) bool {
	n := len(s)
	if !s.isFull() {
		s[tuple.Key{Object: object, Relation: permission, Subject: subject}] = struct{}{}
	}
	return len(s) > n
}

// addParts adds the object and the subject of a, each by itself.
func (s accessSet) addParts(a Access) (isNewObject, isNewSubject bool) {
	return s.add(a.Object, a.Permission, tuple.Subject{}), s.add(tuple.Object{Type: a.Object.Type}, a.Permission, a.Subject)
}
