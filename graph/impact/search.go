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
	bySource   map[tuple.Subject]*group
	everybody  []*atom // where the change may concern any subject
	visit      int     // number of the current call of spread
	lastVisit  [3]int  // that has added to Lost, Uncertain and Gained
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
	source   tuple.Subject // a plain subject, or a userset that has the subjects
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
	for _, m := range s.findMembers() {
		for _, c := range s.model.causes[m] {
			s.addCause(&c)
		}
	}
	s.listGroups()
	if s.Subject.ID != "" {
		all := slices.Clone(s.everybody)
		for _, g := range s.groups {
			all = append(all, g.atoms...)
		}
		s.groups = append(s.groups, &group{subjects: []tuple.Subject{s.Subject}, atoms: all})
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

// atomOf returns nil if there is no memory for a new atom.
func (s *search) atomOf(o tuple.Object, name string) *atom {
	k := atomKey{o, name}
	a := s.atoms[k]
	if a == nil && s.grow(atomSize) {
		a = &atom{atomKey: k}
		s.atoms[k] = a
	}
	return a
}

func (s *search) addCause(c *cause) {
	switch {
	case c.relation == "":
		s.view.Objects([]store.Sym{s.view.Symbols().Lookup(c.member.Type)}, s.keepScanning, func(_ int, n store.Node) {
			_, id := s.view.NodeName(n)
			s.addStart(s.atomOf(tuple.Object{Type: c.member.Type, ID: id}, c.member.Name), tuple.Subject{Type: c.member.Type, ID: id})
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
	s.addStart(s.atomOf(t.Object, c.member.Name), source)
}

// addStart notes that the change may concern a subject, or the subjects of a userset, at a.
func (s *search) addStart(a *atom, source tuple.Subject) {
	if a == nil || !s.spend(1) || !s.grow(1) {
		return
	}
	if source.ID == tuple.Wildcard {
		s.everybody = append(s.everybody, a)
		return
	}
	g := s.bySource[source]
	if g == nil {
		if !s.grow(atomSize) {
			return
		}
		g = &group{source: source}
		if source.Relation == "" {
			g.subjects = []tuple.Subject{source}
		}
		s.bySource[source], s.groups = g, append(s.groups, g)
	}
	g.atoms = append(g.atoms, a)
}

// listGroups finds the subjects that usersets have before or after the change.
func (s *search) listGroups() {
	for _, g := range s.groups {
		if g.source.Relation == "" {
			continue
		}
		if !s.mayList() {
			return
		}
		all := s.list(atomKey{g.source.Object(), g.source.Relation})
		if slices.ContainsFunc(all, func(a Access) bool { return a.Subject.IsWildcard() }) {
			s.everybody = append(s.everybody, g.atoms...)
		} else if s.grow(len(all)) {
			for _, a := range all {
				g.subjects = append(g.subjects, a.Subject)
			}
		}
	}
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
	s.spread([]*group{{atoms: s.everybody}}, func(at *atom) (differs bool) {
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
				s.addStart(at, a.Subject)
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
	add := func(o tuple.Object, name string) {
		if to := s.atomOf(o, name); to != nil && s.grow(1) {
			a.dependents = append(a.dependents, to)
		}
	}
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
