package impact

import (
	"cmp"
	"math/rand/v2"
	"slices"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// search compares one permission. It begins at the causes, and follows tuples towards the
// permission as long as decisions differ.
type search struct {
	evaluator
	out        *Permission
	dependents map[Member][]edge // only those that lead to out
	atoms      map[atomKey]*atom
	groups     []*group
	bySource   map[tuple.Subject]*group // by plain subject or userset; nil = it has no subjects
	everybody  group                    // where the change may concern any subject
	named      group                    // all starts, for Question.Subject
	visit      int                      // number of the current call of spread
	lastVisit  [3]int                   // that has added to Lost, Uncertain and Gained
	random     *rand.Rand
}

type atomKey struct {
	object tuple.Object
	name   string
}

func (k atomKey) member() Member { return Member{k.object.Type, k.name} }

// atom is a relation or permission of one object.
type atom struct {
	atomKey
	dependents []*atom // valid if isExpanded
	visit      int     // the last one that has reached it
	isExpanded bool
	isCounted  [3]bool // in Lost, Uncertain and Gained
}

// group has the atoms at which the change may concern the same subjects.
type group struct {
	subjects []tuple.Subject
	atoms    []*atom
}

func newSearch(c *comparison, out *Permission, yield func(struct{}) bool) *search {
	return &search{
		evaluator: evaluator{comparison: c, yield: yield}, out: out,
		dependents: map[Member][]edge{}, atoms: map[atomKey]*atom{}, bySource: map[tuple.Subject]*group{},
		random: rand.New(rand.NewPCG(0, 0)), // the same question has the same examples
	}
}

func (s *search) run() {
	defer s.close()
	if s.Subject.ID != "" {
		s.named.subjects, s.groups = []tuple.Subject{s.Subject}, []*group{&s.named}
	}
	for _, m := range s.findMembers() {
		for _, c := range s.model.causes[m] {
			s.addCause(&c)
		}
	}
	s.compareEverybody()
	s.compareGroups()
	s.out.IsComplete = s.err == nil && !s.isCut
	for _, a := range []*Accesses{&s.out.Gained, &s.out.Lost, &s.out.Uncertain} {
		a.finish(s.out.IsComplete)
	}
}

// findMembers returns the permission and the members that it depends on, and sets s.dependents.
func (s *search) findMembers() []Member {
	all, isKnown := []Member{s.out.Member}, map[Member]bool{s.out.Member: true}
	for i := 0; i < len(all); i++ {
		uses := s.model.uses[all[i]]
		if !s.spend(1+len(uses)) || !s.grow(1+len(uses)) {
			return nil
		}
		for _, e := range uses {
			if s.dependents[e.used] = append(s.dependents[e.used], e); !isKnown[e.used] {
				isKnown[e.used], all = true, append(all, e.used)
			}
		}
	}
	return all
}

// appendAtom appends an atom to a list, unless there is no memory for it.
func (s *search) appendAtom(all []*atom, k atomKey) []*atom {
	a := s.atoms[k]
	if a == nil && s.grow(atomSize) {
		a = &atom{atomKey: k}
		s.atoms[k] = a
	}
	if a == nil || !s.grow(1) {
		return all
	}
	return append(all, a)
}

func (s *search) addCause(c *cause) {
	switch {
	case c.relation == "":
		s.view.Objects([]store.Sym{s.view.Symbols().Lookup(c.member.Type)}, s.keepScanning, func(_ int, n store.ObjectID) {
			_, id := s.view.ObjectName(n)
			s.addStart(atomKey{tuple.Object{Type: c.member.Type, ID: id}, c.member.Name}, tuple.Subject{Type: c.member.Type, ID: id})
		})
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

func (s *search) addTuple(c *cause, t tuple.Tuple) {
	source := t.Subject
	if c.isAll { // it decides about the subjects of the other tuples as well
		source.ID = tuple.Wildcard
	} else if c.target != "" {
		source.Relation = c.target
	}
	s.addStart(atomKey{t.Object, c.member.Name}, source)
}

// addStart notes that the change may concern a subject, or the subjects of a userset, at an atom.
func (s *search) addStart(at atomKey, source tuple.Subject) {
	if !s.spend(1) {
		return
	}
	if s.Subject.ID != "" {
		s.named.atoms = s.appendAtom(s.named.atoms, at)
	}
	g, isKnown := s.bySource[source]
	if !isKnown && s.grow(atomSize) {
		g = s.newGroup(source)
		s.bySource[source] = g
	}
	if g != nil {
		g.atoms = s.appendAtom(g.atoms, at)
	}
}

// newGroup finds the subjects that source has before or after the change. It returns nil if there
// are none, or if the search is cut.
func (s *search) newGroup(source tuple.Subject) *group {
	g := &group{}
	switch {
	case source.ID == tuple.Wildcard || source.Relation == "":
		g.subjects = []tuple.Subject{source}
	case s.mayList():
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

// mayList reports whether there is time for another list. The rest is kept for the subjects that are
// known, so that even an incomplete result has examples.
func (s *search) mayList() bool {
	if s.err != nil || s.isLate() {
		s.isCut = true
		return false
	}
	return true
}

// compareEverybody compares whole lists, as far as wildcards differ. Named subjects that differ are
// left to compareGroups.
func (s *search) compareEverybody() {
	s.spread([]*group{&s.everybody}, func(at *atom) (differs bool) {
		if !s.mayList() {
			return false
		}
		for _, a := range s.list(at.atomKey) {
			switch {
			case !a.mayDiffer():
			case a.Subject.IsWildcard():
				s.count(at, a)
				differs = true
			default:
				s.addStart(at.atomKey, a.Subject)
			}
		}
		return differs
	})
}

// probeAbove is the number of atoms above which a subject is first tried on one of them.
const probeAbove = 64

// compareGroups compares one subject after the other. It begins with small groups, and with the
// subjects of large ones that differ at once, because a search may not get to the end.
func (s *search) compareGroups() {
	slices.SortStableFunc(s.groups, func(a, b *group) int { return cmp.Compare(len(a.atoms)*len(a.subjects), len(b.atoms)*len(b.subjects)) })
	left := map[tuple.Subject][]*group{}
	for _, g := range s.groups {
		for _, subject := range g.subjects {
			if !s.spend(1) {
				return
			}
			left[subject] = append(left[subject], g)
		}
	}
	for _, isProbing := range []bool{true, false} {
		for _, g := range s.groups {
			for _, subject := range g.subjects {
				if !s.spend(1) {
					return
				}
				if left[subject] == nil {
					continue
				}
				if isProbing && len(g.atoms) > probeAbove {
					if a := s.check(g.atoms[0].atomKey, subject); !a.mayDiffer() {
						continue
					}
				}
				s.compareSubject(subject, left[subject]...)
				delete(left, subject)
			}
		}
	}
}

func (s *search) compareSubject(subject tuple.Subject, groups ...*group) {
	s.spread(groups, func(at *atom) bool {
		a := s.check(at.atomKey, subject)
		if a.mayDiffer() {
			s.count(at, a)
		}
		return a.mayDiffer()
	})
}

// spread calls differs once for the atoms of the groups, and for those that depend on an atom that
// differs. It goes depth first, to reach the permission early.
func (s *search) spread(groups []*group, differs func(*atom) bool) {
	s.visit++
	var stack [][]*atom
	for _, g := range slices.Backward(groups) {
		stack = append(stack, g.atoms)
	}
	for len(stack) > 0 && s.spend(1) {
		top := &stack[len(stack)-1]
		if len(*top) == 0 {
			stack = stack[:len(stack)-1]
			continue
		}
		a := (*top)[0]
		if *top = (*top)[1:]; a.visit != s.visit {
			if a.visit = s.visit; differs(a) {
				stack = append(stack, s.expand(a))
			}
		}
	}
}

// expand returns the atoms that use a, on its own object or through stored tuples. Changed tuples
// need not be followed: they are causes.
func (s *search) expand(a *atom) []*atom {
	if a.isExpanded {
		return a.dependents
	}
	a.isExpanded = true
	add := func(o tuple.Object, name string) { a.dependents = s.appendAtom(a.dependents, atomKey{o, name}) }
	for _, e := range s.dependents[a.member()] {
		if e.via == "" {
			add(a.object, e.user.Name)
			continue
		}
		f := tuple.Filter{Type: e.user.Type, Relation: e.via, SubjectType: a.object.Type, SubjectID: a.object.ID}
		if !e.isArrow {
			f.SubjectRelation = a.name
		}
		s.scan(f, func(t tuple.Tuple) { add(t.Object, e.user.Name) })
	}
	return a.dependents
}

// count adds an access that may differ, if it is one of the permission.
func (s *search) count(at *atom, a Access) {
	if at.member() != s.out.Member || s.Counts != nil && !s.Counts(a) {
		return
	}
	i := a.Direction() + 1
	to := [...]*Accesses{&s.out.Lost, &s.out.Uncertain, &s.out.Gained}[i]
	to.add(a, !at.isCounted[i], s.lastVisit[i] != s.visit, s.Examples, s.random)
	at.isCounted[i], s.lastVisit[i] = true, s.visit
}
