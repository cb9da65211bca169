package schema

import (
	"maps"
	"slices"
)

// ChangeKind is the effect of a change on access.
type ChangeKind uint8

const (
	Added    ChangeKind = iota // new
	Removed                    // removed
	Widened                    // no subject loses access
	Narrowed                   // no subject gains access
	Changed                    // subjects may gain or lose access
)

func (k ChangeKind) String() string {
	return [...]string{"added", "removed", "wider", "narrower", "changed"}[k]
}

// DeclKind is the kind of declaration that a change is about.
type DeclKind uint8

const (
	DeclDefinition DeclKind = iota
	DeclRelation
	DeclPermission
	DeclCaveat
)

func (d DeclKind) String() string {
	return [...]string{"definition", "relation", "permission", "caveat"}[d]
}

// A Change is a semantic difference between two schemas.
type Change struct {
	Kind          ChangeKind
	Decl          DeclKind
	Type, Name    string   // definition and relation or permission; Name is "" for a definition, Type is "" for a caveat
	Before, After string   // canonical text without comments; "" = does not exist
	Text          string   // human-readable: who gains or loses what
	Effects       []Effect // relations and permissions that inherit the change through references, arrows and usersets
	Truncated     bool     // further Effects were not computed; Kind is then Changed at best
}

// An Effect is an indirect change: the text of the relation or permission is
// unchanged.
type Effect struct {
	Type, Name string
	Kind       ChangeKind // Widened, Narrowed or Changed
}

// maxEffectSteps is the maximum number of steps for computing the effects of all
// changes.
const maxEffectSteps = 500_000

// Diff returns the effects of replacing old with new; both must be valid. Changes
// have the order of new, followed by removals. Comments, order, parentheses,
// partials and annotations of permissions are not changes.
//
// The claims hold for every question that both schemas understand, with equal
// tuples, context and time. A relation or permission without a change or effect has
// the same answers. One that is only Widened denies no subject that was allowed, and
// one that is only Narrowed allows no subject that was denied; "conditional" and
// errors lie between "denied" and "allowed". If neither can be proved, it is
// Changed.
//
// Large schemas can take minutes. Diff calls pause before each relation and each
// change; pause may block. If it returns an error, Diff returns that error. There
// are no other errors.
func Diff(pause func() error, old, new *Schema) ([]Change, error) {
	d := &differ{pause: pause, old: newSide(old), new: newSide(new), dependents: map[member][]dependent{}, seeds: map[changeSource][]seed{}}
	for _, def := range new.Definitions {
		if err := d.definition(def); err != nil {
			return nil, err
		}
	}
	for _, def := range old.Definitions {
		if d.new.defs[def.Name] == nil {
			d.removedDefinition(def)
		}
	}
	d.allCaveats()
	for i := range d.changes {
		if err := d.pause(); err != nil {
			return nil, err
		}
		d.propagate(&d.changes[i])
	}
	return d.changes, nil
}

// member identifies a relation or permission.
type member struct{ typ, name string }

// changeSource identifies the origin of a change: a member, or a caveat, whose typ is
// "".
type changeSource = member

// side is one of the two schemas.
type side struct {
	schema  *Schema
	defs    map[string]*Definition
	rels    map[string]map[string]*Relation
	caveats map[string]*Caveat
}

func newSide(s *Schema) *side {
	out := &side{s, map[string]*Definition{}, map[string]map[string]*Relation{}, map[string]*Caveat{}}
	for _, d := range s.Definitions {
		rels := map[string]*Relation{}
		for _, r := range d.Relations {
			rels[r.Name] = r
		}
		out.defs[d.Name], out.rels[d.Name] = d, rels
	}
	for _, c := range s.Caveats {
		out.caveats[c.Name] = c
	}
	return out
}

func (s *side) relation(m member) *Relation { return s.rels[m.typ][m.name] }

type differ struct {
	pause    func() error
	old, new *side
	changes  []Change

	dependents map[member][]dependent  // members that depend on a member of both sides
	seeds      map[changeSource][]seed // members that a change affects directly
	effects    int
	visits     int // steps of settled
}

// inBoth reports whether both sides have m.
func (d *differ) inBoth(m member) bool {
	return d.old.relation(m) != nil && d.new.relation(m) != nil
}

// definition compares a definition with its old version. Errors come only from
// pause.
func (d *differ) definition(def *Definition) error {
	before := d.old.defs[def.Name]
	if before == nil {
		d.changes = append(d.changes, Change{Kind: Added, Decl: DeclDefinition, Type: def.Name, After: printDefinition(def), Text: addedTypeText(def)})
		return nil
	}
	for _, r := range def.Relations {
		if err := d.pause(); err != nil {
			return err
		}
		m := member{def.Name, r.Name}
		if was := d.old.relation(m); was != nil {
			d.compareMember(m, was, r)
			continue
		}
		d.changes = append(d.changes, Change{Kind: Added, Decl: declKindOf(r), Type: def.Name, Name: r.Name, After: r.line(), Text: addedMemberText(def, r)})
	}
	for _, r := range before.Relations {
		if d.new.rels[def.Name][r.Name] == nil {
			d.changes = append(d.changes, Change{Kind: Removed, Decl: declKindOf(r), Type: def.Name, Name: r.Name, Before: r.line(), Text: removedMemberText(def, r)})
		}
	}
	return nil
}

func (d *differ) removedDefinition(def *Definition) {
	d.changes = append(d.changes, Change{Kind: Removed, Decl: DeclDefinition, Type: def.Name, Before: printDefinition(def), Text: removedTypeText(def)})
}

func declKindOf(r *Relation) DeclKind {
	if r.IsPermission() {
		return DeclPermission
	}
	return DeclRelation
}

// compareMember compares a member that both sides have, and records its dependencies.
func (d *differ) compareMember(m member, was, is *Relation) {
	now := &formBuilder{forms: newForms(), own: d.new.rels[m.typ], other: d.old.rels[m.typ]}
	kinds := d.kindsOf(was, is)
	own, same := direction(0), true
	if !sameExpr(was, is) {
		now.isAcyclic = func(arrow string) bool { return d.isAcyclic(m, arrow) }
		before := &formBuilder{forms: now.forms, own: d.old.rels[m.typ], other: d.new.rels[m.typ]}
		own, same = now.compare(before.body(was), now.body(is))
	}
	now.leaves(is, func(e Expr, negative bool) {
		if _, ok := e.(*This); ok {
			own |= kinds.direction().signed(negative)
			d.addKindDependencies(m, is, kinds, negative)
			return
		}
		d.addDependency(m, e, negative)
	})
	if own == 0 {
		return
	}
	d.seeds[m] = append(d.seeds[m], seed{m, own})
	d.changes = append(d.changes, Change{
		Kind: kindOf(own), Decl: declKindOf(is), Type: m.typ, Name: m.name, Before: was.line(), After: is.line(),
		Text: d.sentence(m, was, is, kinds, own, same),
	})
}

// kindChange is the difference between the subject types that two versions of a
// relation accept.
type kindChange struct {
	added, removed []TypeRestriction
	caveatChanged  []TypeRestriction // accepted by both, but the meaning of the caveat has changed
}

func (k kindChange) direction() direction {
	var out direction
	if len(k.added) > 0 {
		out |= wider
	}
	if len(k.removed) > 0 {
		out |= narrower
	}
	return out
}

func (d *differ) kindsOf(was, is *Relation) kindChange {
	before, now := map[string]bool{}, map[string]bool{}
	for _, t := range was.Types {
		before[t.String()] = true
	}
	var k kindChange
	for _, t := range is.Types {
		now[t.String()] = true
		if !before[t.String()] {
			k.added = append(k.added, t)
		} else if t.Caveat != "" && !d.sameCaveat(t.Caveat) {
			k.caveatChanged = append(k.caveatChanged, t)
		}
	}
	for _, t := range was.Types {
		if !now[t.String()] {
			k.removed = append(k.removed, t)
		}
	}
	return k
}

// allCaveats compares the caveats. Their effects are recorded with the relations
// that use them.
func (d *differ) allCaveats() {
	for _, c := range d.new.schema.Caveats {
		switch was := d.old.caveats[c.Name]; {
		case was == nil:
			d.changes = append(d.changes, Change{Kind: Added, Decl: DeclCaveat, Name: c.Name, After: printCaveat(c), Text: "caveat " + c.Name + " is new"})
		case !d.sameCaveat(c.Name):
			d.changes = append(d.changes, Change{Kind: Changed, Decl: DeclCaveat, Name: c.Name, Before: printCaveat(was), After: printCaveat(c), Text: caveatSentence(was, c)})
		}
	}
	for _, c := range d.old.schema.Caveats {
		if d.new.caveats[c.Name] == nil {
			d.changes = append(d.changes, Change{Kind: Removed, Decl: DeclCaveat, Name: c.Name, Before: printCaveat(c), Text: "caveat " + c.Name + " is gone"})
		}
	}
}

// sameCaveat reports whether both versions of a caveat are equal except for the
// order of parameters, white space and comments.
func (d *differ) sameCaveat(name string) bool {
	a, b := d.old.caveats[name], d.new.caveats[name]
	return a.OpenFGA == b.OpenFGA && maps.Equal(paramTypes(a), paramTypes(b)) && slices.Equal(celTokens(a.Body), celTokens(b.Body))
}

func paramTypes(c *Caveat) map[string]string {
	types := map[string]string{}
	for _, p := range c.Params {
		types[p.Name] = p.Type.String()
	}
	return types
}

// celTokens splits an expression into words, strings and single characters, without
// white space and comments.
func celTokens(body string) []string {
	var out []string
	for i := 0; i < len(body); {
		n := 1
		switch c := body[i]; {
		case c == '/' && i+1 < len(body) && body[i+1] == '/':
			i = endOfLine(body, i)
			continue
		case c == ' ' || c == '\t' || c == '\r' || c == '\n':
			i++
			continue
		case isWordByte(c), c == '"', c == '\'':
			if n = celWordLen(body[i:]); n < 1 {
				n = 1
			}
		}
		out = append(out, body[i:i+n])
		i += n
	}
	return out
}
