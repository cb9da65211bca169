package impact

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A search compares one permission before and after the change. It starts at the atoms that the change
// affects directly, where an atom is a relation or permission of a single object. From there it follows
// tuples toward the permission, for as long as the old and the new decision differ.
type search struct {
	evaluator
	out *Permission
	// dependents holds the reverse dependency edges, limited to the members that the permission depends on.
	dependents map[Member][]edge
	atoms      map[atomKey]*atom
	groups     []*group
	// bySource caches the expansion of each starting tuple's subject, which may be a userset, into a group of
	// plain subjects. A nil value means that there are none.
	bySource map[tuple.Subject]*group
	// everybody holds the starting atoms at which the change may affect any subject.
	everybody group
	// named is the group for Query.Subject. That subject is compared at every starting atom.
	named group
	// visit is the serial number of the current call to search.spread. Each call compares one subject, or all
	// wildcards.
	visit int
	// lastVisit is used to count distinct subjects. For each category, it holds the serial number of the last
	// visit that added an access.
	lastVisit [categoryCount]int
	random    *rand.Rand
	// These count the tuples that search.expand has read, and the objects in the result.
	followed, found int
}

// These constants identify the categories of a result: Permission.Gained, Lost and Uncertain. They
// are indexes into the array that Permission.categories returns.
const (
	categoryGained = iota
	categoryLost
	categoryUncertain
	categoryCount
)

// atomKey identifies an atom.
type atomKey struct {
	object tuple.Object
	name   string
}

func (k atomKey) member() Member { return Member{k.object.Type, k.name} }

// atom is a relation or permission of one object.
type atom struct {
	atomKey
	// dependents lists the atoms that depend on this one. It is filled incrementally by search.expand.
	dependents []*atom
	// These fields record where search.expand resumes: at the edge with index nextEdge, after the given
	// tuple. A nil tuple means the start of the edge.
	after    *tuple.Key
	nextEdge int32
	// isExpanded is true once all dependents have been found.
	isExpanded bool
	// visit is the serial number of the last traversal that reached this atom. See search.visit.
	visit int
	// isCounted records, for each category, whether the atom's object has been counted in that category.
	isCounted [categoryCount]bool
}

// A group is a set of subjects, together with the starting atoms at which the change may affect them.
type group struct {
	subjects []tuple.Subject
	atoms    []*atom
}

func newSearch(c *comparison, out *Permission, yield func(struct{}) bool) *search {
	return &search{
		evaluator:  evaluator{comparison: c, yield: yield},
		out:        out,
		dependents: map[Member][]edge{},
		atoms:      map[atomKey]*atom{},
		bySource:   map[tuple.Subject]*group{},
		// The seed is fixed, so that the same query always returns the same examples.
		random: rand.New(rand.NewPCG(0, 0)),
	}
}

// run compares the permission and stores the result in s.out.
func (s *search) run() {
	defer s.close()
	if s.Subject.ID != "" {
		s.named.subjects = []tuple.Subject{s.Subject}
		s.groups = []*group{&s.named}
	}
	for _, m := range s.findMembers() {
		for _, c := range s.model.causes[m] {
			s.addCause(&c)
		}
	}
	s.compareEverybody()
	s.compareGroups()
	s.out.IsComplete = s.err == nil && !s.isIncomplete
	for _, a := range s.out.categories() {
		a.finish(s.out.IsComplete)
	}
}

// findMembers returns the permission and the members that it depends on, and sets s.dependents.
func (s *search) findMembers() []Member {
	members := []Member{s.out.Member}
	isKnown := map[Member]bool{s.out.Member: true}
	for i := 0; i < len(members); i++ {
		uses := s.model.uses[members[i]]
		if !s.spend(1+len(uses)) || !s.grow(1+len(uses)) {
			return nil
		}
		for _, e := range uses {
			s.dependents[e.used] = append(s.dependents[e.used], e)
			if !isKnown[e.used] {
				isKnown[e.used] = true
				members = append(members, e.used)
			}
		}
	}
	return members
}

// appendAtom appends the atom with key k to the slice, creating the atom if necessary. If the memory limit
// has been reached, it returns the slice unchanged.
func (s *search) appendAtom(atoms []*atom, k atomKey) []*atom {
	a := s.atoms[k]
	if a == nil && s.grow(atomSize) {
		a = &atom{atomKey: k}
		s.atoms[k] = a
	}
	if a == nil || !s.grow(1) {
		return atoms
	}
	return append(atoms, a)
}

// addCause adds a starting point for each tuple or object that c selects.
func (s *search) addCause(c *cause) {
	switch {
	case c.relation == "":
		// The cause is the expression "self", so every object of the type is its own subject.
		err := s.view.Objects([]store.Sym{s.view.Symbols().Lookup(c.member.Type)}, s.pauseScan, func(_ int, n store.ObjectID) {
			_, id := s.view.ObjectName(n)
			s.addStart(atomKey{tuple.Object{Type: c.member.Type, ID: id}, c.member.Name}, tuple.Subject{Type: c.member.Type, ID: id})
		})
		s.err = cmp.Or(s.err, err)
	case c.tuples != nil:
		for _, t := range c.tuples {
			s.addTuple(c, t)
		}
	default:
		s.scan(tuple.Filter{Type: c.member.Type, Relation: c.relation}, func(t tuple.Tuple) {
			if c.selects == nil || c.selects(t) {
				s.addTuple(c, t)
			}
		})
	}
}

// addTuple adds the starting point for t, one of the tuples of c.
func (s *search) addTuple(c *cause, t tuple.Tuple) {
	source := t.Subject
	if c.isAll {
		// With .all(), changing one tuple can affect the subjects reached through any other tuple. Use a
		// wildcard, so that all subjects are compared.
		source.ID = tuple.Wildcard
	} else if c.target != "" {
		source.Relation = c.target
	}
	s.addStart(atomKey{t.Object, c.member.Name}, source)
}

// addStart makes the given atom a starting point for the source subject, whose access may change there. If
// the source is a userset, it stands for its members.
func (s *search) addStart(key atomKey, source tuple.Subject) {
	if !s.spend(1) {
		return
	}
	if s.Subject.ID != "" {
		s.named.atoms = s.appendAtom(s.named.atoms, key)
	}
	g, isKnown := s.bySource[source]
	if !isKnown && s.grow(atomSize) {
		g = s.newGroup(source)
		s.bySource[source] = g
	}
	if g != nil {
		g.atoms = s.appendAtom(g.atoms, key)
	}
}

// newGroup expands the source subject into a group. For a userset, the group holds everyone who is a member
// before or after the change. If the group would contain a wildcard, newGroup returns &s.everybody. It
// returns nil if the group is empty or a limit is reached.
func (s *search) newGroup(source tuple.Subject) *group {
	g := &group{}
	switch {
	case source.ID == tuple.Wildcard || source.Relation == "":
		g.subjects = []tuple.Subject{source}
	case s.hasTimeToList():
		for _, a := range s.list(atomKey{source.Object(), source.Relation}) {
			g.subjects = append(g.subjects, a.Subject)
		}
	}
	if slices.ContainsFunc(g.subjects, func(s tuple.Subject) bool { return s.ID == tuple.Wildcard }) {
		return &s.everybody
	}
	if len(g.subjects) == 0 || !s.grow(subjectSize*len(g.subjects)) {
		return nil
	}
	s.groups = append(s.groups, g)
	return g
}

// hasTimeToList reports whether the budget allows another ListSubjects query, and marks the search as
// incomplete if not. The last third of the budget is reserved for comparing the subjects found so far, so
// that even an incomplete result has examples.
func (s *search) hasTimeToList() bool {
	if s.err != nil || s.isLate() {
		s.isIncomplete = true
		return false
	}
	return true
}

// compareEverybody handles the atoms at which any subject may be affected. It lists the subjects of each
// atom before and after the change. If the decision for a wildcard differs, it continues with the atoms
// that use this atom. Any other subject whose decision differs is left to compareGroups.
func (s *search) compareEverybody() {
	s.spread([]*group{&s.everybody}, func(current *atom) (differs bool) {
		if !s.hasTimeToList() {
			return false
		}
		for _, a := range s.list(current.atomKey) {
			switch {
			case !a.mayDiffer():
				// This subject is not affected.
			case a.Subject.IsWildcard():
				s.count(current, a)
				differs = true
			default:
				s.addStart(current.atomKey, a.Subject)
			}
		}
		return differs
	})
}

// compareGroups compares the subjects of all groups, one at a time. The search may stop at a limit, so it
// does the most promising work first. It begins with the small groups. In a large group, it first checks each
// subject on just one atom, and postpones the subject if that shows no difference.
func (s *search) compareGroups() {
	size := func(g *group) int { return len(g.atoms) * len(g.subjects) }
	slices.SortStableFunc(s.groups, func(a, b *group) int { return cmp.Compare(size(a), size(b)) })

	// pending maps each subject that has not been compared yet to its groups.
	pending := map[tuple.Subject][]*group{}
	for _, g := range s.groups {
		for _, subject := range g.subjects {
			if !s.spend(1) {
				return
			}
			pending[subject] = append(pending[subject], g)
		}
	}

	// The first pass skips the subjects whose probe shows no difference. The second pass compares them.
	for _, isProbing := range []bool{true, false} {
		for _, g := range s.groups {
			for _, subject := range g.subjects {
				if !s.spend(1) || (pending[subject] != nil && s.hasCountedEnough()) {
					return
				}
				if pending[subject] == nil {
					continue
				}

				if isProbing && len(g.atoms) > s.Old.Thresholds().ProbeAbove {
					if a := s.check(g.atoms[0].atomKey, subject); !a.mayDiffer() {
						continue
					}
				}

				s.compareSubject(subject, pending[subject]...)
				delete(pending, subject)
			}
		}
	}
}

// compareSubject counts the changed accesses of one subject, starting at the atoms of its groups.
func (s *search) compareSubject(subject tuple.Subject, groups ...*group) {
	s.spread(groups, func(current *atom) bool {
		a := s.check(current.atomKey, subject)
		if a.mayDiffer() {
			s.count(current, a)
		}
		return a.mayDiffer()
	})
}

// spread traverses the atoms reachable from the groups' starting atoms, and calls the callback once for each.
// If the callback returns true, the traversal continues with that atom's dependents. It goes depth first, in
// order to reach the target permission early.
func (s *search) spread(groups []*group, differs func(*atom) bool) {
	s.visit++

	// A frame is a position among the dependents of an atom.
	type frame struct {
		of   *atom
		next int
	}
	var stack []frame
	for _, g := range slices.Backward(groups) {
		// This placeholder atom has no key and therefore no edges. Its only dependents are the group's
		// starting atoms.
		stack = append(stack, frame{of: &atom{dependents: g.atoms}})
	}

	for len(stack) > 0 && s.spend(1) && !s.hasCountedEnough() {
		top := &stack[len(stack)-1]
		if top.next == len(top.of.dependents) && !s.expand(top.of) {
			stack = stack[:len(stack)-1]
			continue
		}

		a := top.of.dependents[top.next]
		top.next++
		if a.visit != s.visit {
			a.visit = s.visit
			if differs(a) {
				stack = append(stack, frame{of: a})
			}
		}
	}
}

// tuplesPerChange extends a search's budget: for each changed object that it finds, it may follow this many
// more tuples. One tuple would not be enough, because an object may be several levels below the change.
const tuplesPerChange = 4

// hasCountedEnough reports whether the search must stop because of the Query.Objects limit. If so, it marks
// the search as incomplete. The limit is shared by all searches, but a search that has done little work may
// exceed it. This keeps a large effect on one permission from hiding a small effect on another.
func (s *search) hasCountedEnough() bool {
	isEnough := len(s.changed) > s.Objects && s.followed > s.Objects/4
	s.isIncomplete = s.isIncomplete || isEnough
	return isEnough
}

// expand finds the next batch of an atom's dependents, appends them to a.dependents, and reports whether
// there were any. A dependent is either on the same object, or linked to it by a stored tuple. The changed
// tuples need not be followed, because they are already starting points.
func (s *search) expand(a *atom) bool {
	if a.isExpanded {
		return false
	}
	edges := s.dependents[a.member()]
	known := len(a.dependents)
	for int(a.nextEdge) < len(edges) && len(a.dependents) == known && s.err == nil {
		if e := &edges[a.nextEdge]; e.via == "" {
			a.dependents = s.appendAtom(a.dependents, atomKey{a.object, e.dependent.Name})
		} else {
			a.after = s.followBatch(a, e)
		}
		if a.after == nil {
			a.nextEdge++
		}
	}
	a.isExpanded = int(a.nextEdge) == len(edges)
	return len(a.dependents) > known
}

// followBatch reads the next batch of tuples along edge e, and adds the resulting atoms to a.dependents. It
// returns the key at which to resume, or nil if there are no more tuples.
func (s *search) followBatch(a *atom, e *edge) (last *tuple.Key) {
	// Always read the first batch, even beyond the limit, so that a path through small tuple sets always
	// reaches the permission.
	if a.after != nil && s.Objects > 0 && s.followed > s.Objects+tuplesPerChange*s.found {
		s.isIncomplete = true
		return nil
	}

	read := 0
	s.scanAfter(e.filter(a.atomKey), a.after, func(t tuple.Tuple) bool {
		a.dependents = s.appendAtom(a.dependents, atomKey{t.Object, e.dependent.Name})
		read++
		if read == s.Old.Thresholds().ExpandBatch {
			key := t.Key()
			last = &key
		}
		return last == nil
	})
	s.followed += read
	return last
}

// count adds a changed access to the result. It ignores the access if the current atom is not for the
// permission being compared, or if Query.Include rejects it.
func (s *search) count(current *atom, a Access) {
	if current.member() != s.out.Member || (s.Include != nil && !s.Include(a)) {
		return
	}

	category := categoryUncertain
	switch a.Direction() {
	case 1:
		category = categoryGained
	case -1:
		category = categoryLost
	}

	isNewObject := !current.isCounted[category]
	isNewSubject := s.lastVisit[category] != s.visit
	s.out.categories()[category].add(a, isNewObject, isNewSubject, s.Examples, s.random)
	if isNewObject && s.Objects > 0 {
		s.found++
		s.changed[a.Object] = true
	}

	current.isCounted[category] = true
	s.lastVisit[category] = s.visit
}
