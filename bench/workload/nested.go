package workload

import (
	"strconv"

	"github.com/pemba-authz/pemba/tuple"
)

const nestedSchema = `definition user {}

definition group {
	relation member: user | group#member
}

definition document {
	relation viewer: user | group#member

	permission view = viewer
}
`

// nested is the workload of deeply nested groups. It has several trees of groups, all of the same
// size, with users on the last level. Each user is in one tree, and some groups have two parents.
// Most documents are shared with a whole tree.
//
// IDs have the form "t<tree>-<letter><number>". The letter is u for a user, g for a group and d for
// a document.
type nested struct {
	seed      uint64
	allowed   float64
	trees     int
	users     int // the number of users in each tree
	groups    groupTree
	documents int
	// lastDocumentTuples is the number of tuples of the last document, which may be truncated to fit the
	// tuple budget.
	lastDocumentTuples int
}

// newNested sizes the workload. The trees take about half of the tuples, and documents take the rest.
func newNested(p Plan) *nested {
	ns := &nested{seed: p.Seed, allowed: p.Allowed, users: max(20, min(p.Members, p.Tuples/5))}
	ns.groups = newGroupTree(p.Depth, p.Width, max(1, ns.users/10))
	ns.trees = max(2, p.Tuples/2/ns.users)
	budget := p.Tuples
	for t := range ns.trees {
		// Each user and each non-root group needs one membership tuple. A group with two parents needs a
		// second one.
		budget -= ns.users + ns.groups.groups - 1
		for g := range ns.groups.groups {
			if ns.sharedSubgroup(t, g) >= 0 {
				budget--
			}
		}
	}
	ns.documents, ns.lastDocumentTuples = fillBudget(budget, func(n int) int { return len(ns.untruncatedTuples(n)) })
	return ns
}

func (ns *nested) Schema() (string, error) { return nestedSchema, nil }

func (ns *nested) object(tree int, typ string, letter byte, n int) tuple.Object {
	return tuple.Object{Type: typ, ID: id("t"+strconv.Itoa(tree), letter, n)}
}

func (ns *nested) user(tree, n int) tuple.Subject {
	return tuple.Subject{Type: "user", ID: id("t"+strconv.Itoa(tree), 'u', n)}
}

// sharedSubgroup returns an extra subgroup of g, or -1 if g has none. The extra subgroup already has another
// parent on g's level.
func (ns *nested) sharedSubgroup(tree, g int) int {
	d := newAttributeRand(ns.seed, tree, 'g', g)
	level, n := ns.groups.locate(g)
	if !d.oneIn(10) || level == ns.groups.lastLevel() || ns.groups.sizes[level+1] < 2 {
		return -1
	}
	i := d.intN(ns.groups.sizes[level+1])
	if from, to := ns.groups.childRange(level, n); i >= from && i < to {
		return -1
	}
	return ns.groups.starts[level+1] + i
}

func (ns *nested) group(tree, g int) []tuple.Tuple {
	t := objectTuples{object: ns.object(tree, "group", 'g', g)}
	addSubgroup := func(g int) { t.add("member", userset(ns.object(tree, "group", 'g', g))) }
	ns.groups.eachSubgroup(g, addSubgroup)
	if second := ns.sharedSubgroup(tree, g); second >= 0 {
		addSubgroup(second)
	}
	if level, n := ns.groups.locate(g); level == ns.groups.lastLevel() {
		for u := n; u < ns.users; u += ns.groups.leaves() {
			t.add("member", ns.user(tree, u))
		}
	}
	return t.tuples
}

// sharedWith returns the viewers of document n: a group in one of the trees, and optionally one user (or -1).
// The group is usually the root of its tree.
func (ns *nested) sharedWith(n int) (tree, group, user int) {
	d := newAttributeRand(ns.seed, 'd', n)
	tree = d.intN(ns.trees)
	user = -1
	if d.oneIn(4) {
		group = d.intN(ns.groups.groups)
	}
	if d.oneIn(5) {
		user = d.intN(ns.users)
	}
	return tree, group, user
}

// untruncatedTuples returns all tuples of document n, even if they exceed the tuple budget.
func (ns *nested) untruncatedTuples(n int) []tuple.Tuple {
	tree, group, user := ns.sharedWith(n)
	t := objectTuples{object: ns.object(tree, "document", 'd', n)}
	t.add("viewer", userset(ns.object(tree, "group", 'g', group)))
	if user >= 0 {
		t.add("viewer", ns.user(tree, user))
	}
	return t.tuples
}

// document returns the tuples of document n. The last document is truncated to fit the tuple budget.
func (ns *nested) document(n int) []tuple.Tuple {
	tuples := ns.untruncatedTuples(n)
	if n == ns.documents-1 {
		tuples = tuples[:ns.lastDocumentTuples]
	}
	return tuples
}

func (ns *nested) Tuples(yield func(tuple.Tuple) bool) {
	for t := range ns.trees {
		if !yieldObjects(ns.groups.groups, func(g int) []tuple.Tuple { return ns.group(t, g) }, yield) {
			return
		}
	}
	yieldObjects(ns.documents, ns.document, yield)
}

func (ns *nested) Total() uint64 { return uint64(ns.documents) * uint64(ns.users) * 2 }

// Query returns the n-th query. Its user either belongs to the group that can view the document, or comes
// from another tree. Allowed and denied users have the same number of group memberships.
func (ns *nested) Query(n uint64) Query {
	d := newAttributeRand(ns.seed, int(n))
	document := d.intN(ns.documents)
	tree, group, _ := ns.sharedWith(document)
	q := Query{Object: ns.object(tree, "document", 'd', document), Permission: "view"}
	if d.float() < ns.allowed {
		leaf := ns.groups.leafBelow(group, &d)
		leaves := ns.groups.leaves()
		// The users of a leaf are leaf, leaf+leaves, leaf+2*leaves and so on.
		q.Subject = ns.user(tree, leaf+leaves*d.intN((ns.users-leaf+leaves-1)/leaves))
	} else {
		other := (tree + 1 + d.intN(ns.trees-1)) % ns.trees
		q.Subject = ns.user(other, d.intN(ns.users))
	}
	return q
}

// ListCandidates implements Generator. For ListObjects, every document is a candidate, because documents are
// not numbered per tree.
func (ns *nested) ListCandidates(q *Query, ofObjects bool) (int, func(int) string) {
	if ofObjects {
		return ns.documents, func(i int) string {
			tree, _, _ := ns.sharedWith(i)
			return ns.object(tree, "document", 'd', i).ID
		}
	}
	tree, _, _, _ := parseID(q.Object.ID)
	return ns.users, func(i int) string { return ns.user(tree, i).ID }
}

func (ns *nested) TupleSource(int) func(tuple.Object) []tuple.Tuple {
	return cacheTuples(func(o tuple.Object) []tuple.Tuple {
		tree, letter, n, ok := parseID(o.ID)
		if !ok || tree >= ns.trees {
			return nil
		}
		switch {
		case letter == 'g' && n < ns.groups.groups:
			return ns.group(tree, n)
		case letter == 'd' && n < ns.documents:
			return ns.document(n)
		}
		return nil
	})
}

func (ns *nested) Scratch(object, subject string) tuple.Tuple {
	return tuple.Tuple{
		Object:   tuple.Object{Type: "document", ID: object},
		Relation: "viewer",
		Subject:  tuple.Subject{Type: "user", ID: subject},
	}
}
