package impact

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// maxRemembered limits the accesses that CompareOverTime keeps in memory. Each takes about 200 bytes.
const maxRemembered = 1 << 18

// CompareOverTime is like Compare, but takes expiry into account. It compares the decisions at query.Now, and
// again at the later times at which changed tuples expire. An access that differs only at a later time is
// reported as Uncertain, with the decisions at that time.
//
// query.Time limits all comparisons together. query.Include must be nil.
func CompareOverTime(ctx context.Context, view store.View, query Query) (*Result, error) {
	times := laterTimes(view, &query)
	if len(times) == 0 {
		return Compare(ctx, view, &query)
	}
	end := time.Now().Add(query.Time)

	// Compare at query.Now, and remember the accesses that differ so that they are not reported twice.
	seen := accessSet{}
	query.Include = func(a Access) bool {
		seen.add(a.Object, a.Permission, a.Subject)
		if a.Direction() == 0 {
			seen.addParts(a)
		}
		return true
	}
	result, err := Compare(ctx, view, &query)
	if err != nil {
		return result, err
	}

	// Compare at each later time. The callback merges new differences into the first result. It returns false
	// so that Compare does not collect them as well.
	random := rand.New(rand.NewPCG(0, 0))
	permissions := map[Member]*Permission{}
	for i, p := range result.Permissions {
		permissions[p.Member] = &result.Permissions[i]
	}
	query.Include = func(a Access) bool {
		p := permissions[Member{a.Object.Type, a.Permission}]
		if p.IsComplete && seen.add(a.Object, a.Permission, a.Subject) {
			isNewObject, isNewSubject := seen.addParts(a)
			p.Uncertain.add(a, isNewObject, isNewSubject, query.Examples, random)
		}
		return false
	}

	hasTimeLeft := func() bool { return query.Time == 0 || time.Until(end) > 0 }
	for ; len(times) > 0 && !seen.isFull() && hasTimeLeft(); times = times[1:] {
		query.Now = times[0]
		if query.Time > 0 {
			query.Time = max(time.Until(end), 1)
		}

		// Later comparisons cover no additional permissions, so the lookups in the map always succeed. A
		// tuple change that is a no-op now is also a no-op later.
		later, err := Compare(ctx, view, &query)
		result.Reads += later.Reads
		if err != nil {
			return &Result{Reads: result.Reads}, err
		}
		for _, p := range later.Permissions {
			permissions[p.Member].IsComplete = permissions[p.Member].IsComplete && p.IsComplete
		}
	}

	// The result is complete only if every time was compared and every access was remembered.
	for _, p := range permissions {
		p.IsComplete = p.IsComplete && len(times) == 0 && !seen.isFull()
		for _, a := range p.categories() {
			a.finish(p.IsComplete)
		}
	}
	return result, nil
}

// laterTimes returns the times after q.Now at which to compare again, in ascending order.
//
// A changed tuple may have an interval in which only one of its two versions, old or new, is live. laterTimes
// returns the start of each such interval. If other tuples can expire, it also returns the interval's last
// moment. A difference that appears and disappears between those two times is missed.
func laterTimes(v store.View, q *Query) (times []int64) {
	othersExpire := slices.ContainsFunc(q.Tuples, func(o graph.Override) bool { return o.Effect == graph.EffectWrite && o.ExpireTime.UnixNano() > q.Now })
	for traits := range v.Shapes() {
		othersExpire = othersExpire || traits.Expiring
	}

	for _, t := range q.Tuples {
		if IsNoop(v, t, q.Now) {
			continue
		}

		// Find the times at which the old and the new version of the tuple expire.
		before, after := q.Now, q.Now
		if old, ok := v.Stored(t.Key()); ok {
			before = cmp.Or(old.ExpireTime.UnixNano(), unixnano.Forever)
		}
		if t.Effect != graph.EffectHide {
			after = cmp.Or(t.ExpireTime.UnixNano(), unixnano.Forever)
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

// accessSet is a set of at most maxRemembered accesses. To count distinct objects and subjects, it also
// holds partial accesses, which have only an object or only a subject.
type accessSet map[tuple.Key]struct{}

func (s accessSet) isFull() bool { return len(s) >= maxRemembered }

// add adds an access and reports whether it is new. If the set is full, add does nothing and returns false.
func (s accessSet) add(object tuple.Object, permission string, subject tuple.Subject) bool {
	n := len(s)
	if !s.isFull() {
		s[tuple.Key{Object: object, Relation: permission, Subject: subject}] = struct{}{}
	}
	return len(s) > n
}

// addParts records an access's object and subject as separate entries, and reports whether each is new.
func (s accessSet) addParts(a Access) (isNewObject, isNewSubject bool) {
	return s.add(a.Object, a.Permission, tuple.Subject{}), s.add(tuple.Object{Type: a.Object.Type}, a.Permission, a.Subject)
}
