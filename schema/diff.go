package schema

import (
	"maps"
	"slices"
	"strings"
)

// ChangeKind is the effect of a change on access.
type ChangeKind uint8

const (
	// Added means that only the new schema has the declaration.
	Added ChangeKind = iota
	// Removed means that only the old schema has the declaration.
	Removed
	// Widened means that subjects may gain access, but none loses it.
	Widened
	// Narrowed means that subjects may lose access, but none gains it.
	Narrowed
	// Changed means that subjects may gain or lose access.
	Changed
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
	Kind ChangeKind
	Decl DeclKind
	// Type is the name of the definition. Name is the name of the relation, permission or caveat. Name is
	// empty for a whole definition, and Type is empty for a caveat.
	Type, Name string
	// Before and After hold the declaration in canonical form, without comments. Each is empty if
	// that schema lacks the declaration.
	Before, After string
	// Text says in plain words who gains or loses what.
	Text string
	// Effects lists the relations and permissions that inherit the change through references,
	// arrows and usersets.
	Effects []Effect
	// Complete reports whether the effects were computed. If there were too many, Effects is empty, and Kind
	// is never Widened or Narrowed.
	Complete bool
	// KeepsAccess is true if an expression was rewritten in an equivalent form, so that the same subjects are
	// allowed and denied as before. A conditional result may still become an error, or vice versa.
	KeepsAccess bool
}

// An Effect is a change that a relation or permission inherits from something that it depends on.
type Effect struct {
	Type, Name string
	// Kind is Widened, Narrowed or Changed. In the result of Summarize, it may also be Removed.
	Kind ChangeKind
}

// maxEffectSteps is the maximum number of steps for computing the effects of all
// changes.
const maxEffectSteps = 500_000

// Diff compares two valid schemas and returns the changes from the old one to the new one. The changes follow
// the order of the new schema, and removals come last. Diff ignores differences in comments, order, redundant
// parentheses, partials and type annotations.
//
// The result holds for every check that is valid in both schemas, given the same tuples, context and time.
// For each relation or permission:
//
//   - If no change or effect mentions it, its decisions stay the same.
//   - If it is only Widened, no decision moves toward "denied".
//   - If it is only Narrowed, no decision moves toward "allowed".
//   - If Diff cannot prove any of these, it is Changed.
//
// For this purpose, "conditional" and errors lie between "denied" and "allowed".
//
// Large schemas can take minutes, so Diff calls the pause function before each relation and each change. That
// function must not be nil. It may block, or return an error to stop Diff. Diff returns no other errors.
func Diff(pause func() error, old, new *Schema) ([]Change, error) {
	d := &differ{
		pause:       pause,
		old:         newSide(old),
		new:         newSide(new),
		dependents:  map[member][]dependent{},
		seeds:       map[changeSource][]seed{},
		sameCaveats: map[string]bool{},
	}
	d.oldArrows = newArrowInliner(d.old, d.new)
	d.newArrows = newArrowInliner(d.new, d.old)

	for _, def := range new.Definitions {
		if err := d.compareDefinition(def); err != nil {
			return nil, err
		}
	}
	for _, def := range old.Definitions {
		if d.new.defs[def.Name] == nil {
			d.removedDefinition(def)
		}
	}
	d.compareCaveats()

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

// arrowMember returns a key that represents an arrow as a vertex in a dependency graph. The key cannot clash
// with a relation, permission or helper. Both spellings of an arrow, .any() and "->", get the same key.
func arrowMember(typ string, a *Arrow) member {
	if a.All {
		return member{typ, a.Tupleset + ".all(" + a.Target + ")"}
	}
	return member{typ, a.Tupleset + ".any(" + a.Target + ")"}
}

// A changeSource identifies where a change originates. It is a member or, if typ is empty, a caveat.
type changeSource = member

// A side is the old or the new schema, indexed by name.
type side struct {
	schema *Schema
	defs   map[string]*Definition
	// rels holds the relations and permissions, indexed by type and then by name. It also includes the helper
	// permissions for chains, which the other fields omit.
	rels    map[string]map[string]*Relation
	caveats map[string]*Caveat
}

func newSide(s *Schema) *side {
	out := &side{schema: s, defs: map[string]*Definition{}, rels: map[string]map[string]*Relation{}, caveats: map[string]*Caveat{}}
	for i, d := range Lower(s).Definitions {
		rels := map[string]*Relation{}
		for _, r := range d.Relations {
			rels[r.Name] = r
		}
		out.defs[d.Name] = s.Definitions[i]
		out.rels[d.Name] = rels
	}
	for _, c := range s.Caveats {
		out.caveats[c.Name] = c
	}
	return out
}

func (s *side) relation(m member) *Relation { return s.rels[m.typ][m.name] }

// A differ holds the state of one call of Diff.
type differ struct {
	pause    func() error
	old, new *side
	changes  []Change

	oldArrows, newArrows *arrowInliner

	// dependents is the reverse dependency graph. It covers the members that exist in both schemas.
	dependents map[member][]dependent
	// seeds maps the source of each change to the members that the change affects directly.
	seeds map[changeSource][]seed
	// sameCaveats caches the results of sameCaveat, because one relation can use a caveat thousands of times.
	sameCaveats map[string]bool
	// effects counts the steps taken by propagate. The limit is maxEffectSteps.
	effects int
	// visits counts the steps taken by isAcyclic. The limit is maxVisits.
	visits int
}

// inBoth reports whether both the old and the new schema declare m.
func (d *differ) inBoth(m member) bool {
	return d.old.relation(m) != nil && d.new.relation(m) != nil
}

// compareDefinition compares a definition with its old version. It fails only if the pause function does.
func (d *differ) compareDefinition(def *Definition) error {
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
		if old := d.old.relation(m); old != nil {
			d.compareMember(m, old, r)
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

// compareMember compares the two versions of a member that both schemas have. It also records what the
// member depends on.
func (d *differ) compareMember(m member, old, new *Relation) {
	newForm := &formBuilder{forms: newForms(), typ: m.typ, arrows: d.newArrows, relations: d.new.rels[m.typ], other: d.old.rels[m.typ]}
	kinds := d.kindsOf(old, new)

	// Compare the expressions, to find the direction of the change and whether they are equivalent.
	dir := direction(0)
	same := true
	if !sameExpr(old, new) {
		newForm.isAcyclic = func(arrow string) bool { return d.isAcyclic(m, arrow) }
		oldForm := &formBuilder{forms: newForm.forms, typ: m.typ, arrows: d.oldArrows, relations: d.old.rels[m.typ], other: d.new.rels[m.typ]}
		dir, same = newForm.compare(oldForm.body(old), newForm.body(new))
	}

	// Record the dependencies. A change to the accepted subject types matters only where the expression reads
	// the relation's own tuples.
	newForm.leaves(new, func(e Expr, negative bool) {
		if _, ok := e.(*This); ok {
			dir |= kinds.direction().signed(negative)
			d.addKindDependencies(m, new, kinds, negative)
			return
		}
		d.addDependency(m, m.typ, e, negative)
	})
	if dir == 0 {
		return
	}

	d.seeds[m] = append(d.seeds[m], seed{m, dir})
	d.changes = append(d.changes, Change{
		Kind:        kindOf(dir),
		Decl:        declKindOf(new),
		Type:        m.typ,
		Name:        m.name,
		Before:      old.line(),
		After:       new.line(),
		Text:        d.sentence(m, old, new, kinds, same),
		KeepsAccess: same && kinds.direction() == 0,
	})
}

// A kindChange is the difference between the subject types that two versions of a relation accept.
type kindChange struct {
	added, removed []TypeRestriction
	caveatChanged  []TypeRestriction // accepted by both versions, but with a caveat whose meaning has changed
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

// withoutPositions returns t without its source positions, so that it can be compared across schemas with ==.
// Comparing the text would not work, because the meaning of "with expiration" depends on whether the schema
// has "use expiration".
func (t TypeRestriction) withoutPositions() TypeRestriction {
	t.Pos, t.RelationPos, t.CaveatPos = Pos{}, Pos{}, Pos{}
	return t
}

// TypesOnlyIn returns the subject types that the first relation accepts but the second does not. The
// relations may belong to different schemas.
func TypesOnlyIn(a, b *Relation) []TypeRestriction {
	inB := map[TypeRestriction]bool{}
	for _, t := range b.Types {
		inB[t.withoutPositions()] = true
	}
	return slices.DeleteFunc(slices.Clone(a.Types), func(t TypeRestriction) bool { return inB[t.withoutPositions()] })
}

// kindsOf compares the subject types that two versions of a relation accept.
func (d *differ) kindsOf(old, new *Relation) kindChange {
	k := kindChange{added: TypesOnlyIn(new, old), removed: TypesOnlyIn(old, new)}
	for _, t := range TypesOnlyIn(new, &Relation{Types: k.added}) {
		if t.Caveat != "" && !d.sameCaveat(t.Caveat) {
			k.caveatChanged = append(k.caveatChanged, t)
		}
	}
	return k
}

// compareCaveats records the caveats that were added, removed or changed. The relations that they affect have
// already been recorded by compareMember.
func (d *differ) compareCaveats() {
	for _, c := range d.new.schema.Caveats {
		switch old := d.old.caveats[c.Name]; {
		case old == nil:
			d.changes = append(d.changes, Change{Kind: Added, Decl: DeclCaveat, Name: c.Name, After: printCaveat(c), Text: "caveat " + c.Name + " is new"})
		case !d.sameCaveat(c.Name):
			d.changes = append(d.changes, Change{
				Kind:   Changed,
				Decl:   DeclCaveat,
				Name:   c.Name,
				Before: printCaveat(old),
				After:  printCaveat(c),
				Text:   caveatSentence(old, c),
			})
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
	isSame, isKnown := d.sameCaveats[name]
	if !isKnown {
		a, b := d.old.caveats[name], d.new.caveats[name]
		isSame = maps.Equal(paramTypes(a), paramTypes(b)) && a.HasSameBody(b)
		d.sameCaveats[name] = isSame
	}
	return isSame
}

// HasSameBody reports whether two caveats have the same dialect and the same expression. White space and
// comments are ignored.
func (c *Caveat) HasSameBody(other *Caveat) bool {
	return c.OpenFGA == other.OpenFGA && slices.Equal(celTokens(c.Body), celTokens(other.Body))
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
			n = max(1, celWordLen(body[i:]))
		case c == '`':
			// A quoted field name may contain spaces and slashes.
			n = 2 + strings.IndexByte(body[i+1:], '`')
		}
		out = append(out, body[i:i+n])
		i += n
	}
	return out
}
