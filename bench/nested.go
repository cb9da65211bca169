package bench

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
	s := &nested{seed: p.Seed, allowed: p.Allowed, users: max(20, min(p.Members, p.Tuples/5))}
	s.groups = newGroupTree(p.Depth, p.Width, max(1, s.users/10))
	s.trees = max(2, p.Tuples/2/s.users)
	budget := p.Tuples
	for t := range s.trees {
		// Each user and each non-root group needs one membership tuple. A group with two parents needs a
		// second one.
		budget -= s.users + s.groups.groups - 1
		for g := range s.groups.groups {
			if s.sharedSubgroup(t, g) >= 0 {
				budget--
			}
		}
	}
	s.documents, s.lastDocumentTuples = fillBudget(budget, func(n int) int { return len(s.untruncatedTuples(n)) })
	return s
}

func (s *nested) schema() (string, error) { return nestedSchema, nil }

func (s *nested) object(tree int, typ string, letter byte, n int) tuple.Object {
	return tuple.Object{Type: typ, ID: id("t"+strconv.Itoa(tree), letter, n)}
}

func (s *nested) user(tree, n int) tuple.Subject {
	return tuple.Subject{Type: "user", ID: id("t"+strconv.Itoa(tree), 'u', n)}
}

// sharedSubgroup returns an extra subgroup of g, or -1 if g has none. The extra subgroup already has another
// parent on g's level.
func (s *nested) sharedSubgroup(tree, g int) int {
	d := newAttributeRand(s.seed, tree, 'g', g)
	level, n := s.groups.locate(g)
	if !d.oneIn(10) || level == s.groups.lastLevel() || s.groups.sizes[level+1] < 2 {
		return -1
	}
	i := d.intN(s.groups.sizes[level+1])
	if from, to := s.groups.childRange(level, n); i >= from && i < to {
		return -1
	}
	return s.groups.starts[level+1] + i
}

func (s *nested) group(tree, g int) []tuple.Tuple {
	p := objectTuples{object: s.object(tree, "group", 'g', g)}
	addSubgroup := func(g int) { p.add("member", userset(s.object(tree, "group", 'g', g))) }
	s.groups.eachSubgroup(g, addSubgroup)
	if second := s.sharedSubgroup(tree, g); second >= 0 {
		addSubgroup(second)
	}
	if level, n := s.groups.locate(g); level == s.groups.lastLevel() {
		for u := n; u < s.users; u += s.groups.leaves() {
			p.add("member", s.user(tree, u))
		}
	}
	return p.tuples
}

// sharedWith returns the viewers of document n: a group in one of the trees, and optionally one user (or -1).
// The group is usually the root of its tree.
func (s *nested) sharedWith(n int) (tree, group, user int) {
	d := newAttributeRand(s.seed, 'd', n)
	tree = d.intN(s.trees)
	user = -1
	if d.oneIn(4) {
		group = d.intN(s.groups.groups)
	}
	if d.oneIn(5) {
		user = d.intN(s.users)
	}
	return tree, group, user
}

// untruncatedTuples returns all tuples of document n, even if they exceed the tuple budget.
func (s *nested) untruncatedTuples(n int) []tuple.Tuple {
	tree, group, user := s.sharedWith(n)
	p := objectTuples{object: s.object(tree, "document", 'd', n)}
	p.add("viewer", userset(s.object(tree, "group", 'g', group)))
	if user >= 0 {
		p.add("viewer", s.user(tree, user))
	}
	return p.tuples
}

// document returns the tuples of document n. The last document is truncated to fit the tuple budget.
func (s *nested) document(n int) []tuple.Tuple {
	tuples := s.untruncatedTuples(n)
	if n == s.documents-1 {
		tuples = tuples[:s.lastDocumentTuples]
	}
	return tuples
}

func (s *nested) tuples(yield func(tuple.Tuple) bool) {
	for t := range s.trees {
		if !yieldObjects(s.groups.groups, func(g int) []tuple.Tuple { return s.group(t, g) }, yield) {
			return
		}
	}
	yieldObjects(s.documents, s.document, yield)
}

func (s *nested) total() uint64 { return uint64(s.documents) * uint64(s.users) * 2 }

// query returns the n-th query. Its user either belongs to the group that can view the document, or comes
// from another tree. Allowed and denied users have the same number of group memberships.
func (s *nested) query(n uint64) Query {
	d := newAttributeRand(s.seed, int(n))
	document := d.intN(s.documents)
	tree, group, _ := s.sharedWith(document)
	q := Query{Object: s.object(tree, "document", 'd', document), Permission: "view"}
	if d.float() < s.allowed {
		leaf := s.groups.leafBelow(group, &d)
		leaves := s.groups.leaves()
		// The users of a leaf are leaf, leaf+leaves, leaf+2*leaves and so on.
		q.Subject = s.user(tree, leaf+leaves*d.intN((s.users-leaf+leaves-1)/leaves))
	} else {
		other := (tree + 1 + d.intN(s.trees-1)) % s.trees
		q.Subject = s.user(other, d.intN(s.users))
	}
	return q
}

// listCandidates implements generator. For ListObjects, every document is a candidate, because documents are
// not numbered per tree.
func (s *nested) listCandidates(q *Query, op Op) (int, func(int) string) {
	if op == ListObjects {
		return s.documents, func(i int) string {
			tree, _, _ := s.sharedWith(i)
			return s.object(tree, "document", 'd', i).ID
		}
	}
	tree, _, _, _ := parseID(q.Object.ID)
	return s.users, func(i int) string { return s.user(tree, i).ID }
}

func (s *nested) tupleSource(int) func(tuple.Object) []tuple.Tuple {
	return cacheTuples(func(o tuple.Object) []tuple.Tuple {
		tree, letter, n, ok := parseID(o.ID)
		if !ok || tree >= s.trees {
			return nil
		}
		switch {
		case letter == 'g' && n < s.groups.groups:
			return s.group(tree, n)
		case letter == 'd' && n < s.documents:
			return s.document(n)
		}
		return nil
	})
}

func (s *nested) scratch(object, subject string) tuple.Tuple {
	return tuple.Tuple{
		Object:   tuple.Object{Type: "document", ID: object},
		Relation: "viewer",
		Subject:  tuple.Subject{Type: "user", ID: subject},
	}
}
