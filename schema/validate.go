package schema

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/tuple"
)

// Validate checks a schema's names, references, duplicates, subject types, arrows and caveats. If the schema
// is invalid, the error has the type [Errors]. If it is valid, Validate returns up to 100 warnings about
// likely bugs. Both are in source order.
//
// Names must follow the rules of the schema language. Under "use openfga", and in declarations that have no
// position, any name that is valid in a tuple is accepted.
//
// Validate rejects caveats that could take more than a few seconds to compile, so it is safe to call on
// untrusted input.
func Validate(s *Schema) ([]Warning, error) { return Pauser(pace.Never).Validate(s) }

// ValidateStored validates a schema that was accepted and stored earlier. It does not limit the work of
// compiling caveats, so that a stored schema stays usable if the estimate of that work changes.
func ValidateStored(s *Schema) error { return Pauser(pace.Never).ValidateStored(s) }

// validate implements Validate and ValidateStored. If budget is nil, compiling caveats is not limited.
func validate(pacer *pace.Pacer, s *Schema, budget *float64) ([]Warning, error) {
	if err := rejectImports(s); err != nil {
		return nil, Errors{err}
	}
	lowered := limitedLowering(s)
	if lowered.err != nil {
		return nil, Errors{lowered.err}
	}
	s = lowered.schema()

	v := &validator{
		pacer:      pacer,
		budget:     budget,
		schema:     s,
		origins:    lowered.origins,
		defs:       map[string]*definitionInfo{},
		caveats:    map[string]*Caveat{},
		flags:      map[string]bool{},
		partials:   map[string]*Partial{},
		spread:     map[*Partial]bool{},
		duplicated: map[*Relation]bool{},
		unused:     map[*Caveat][]Param{},
		byRelation: map[string][]*definitionInfo{},
		arrows:     map[arrowKey]*arrowInfo{},
	}

	v.declare()
	for _, d := range declarations(s) {
		if len(v.errs) >= maxErrors {
			break
		}
		switch d := d.(type) {
		case *Definition:
			v.checkDefinition(d)
		case *Caveat:
			v.checkCaveat(d)
		}
	}
	if len(v.errs) == 0 {
		v.findCycles()
		v.checkExpectedTypes()
	}

	if len(v.errs) > 0 {
		slices.SortStableFunc(v.errs, func(a, b *Error) int {
			return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
		})
		return nil, v.errs
	}
	return v.allWarnings(), nil
}

// A validator holds the state of one validation.
type validator struct {
	pacer *pace.Pacer
	// budget is the work that remains for compiling caveats. It is nil if there is no limit.
	budget *float64
	// schema is the lowered schema. origins maps each helper permission back to a permission that uses it.
	schema  *Schema
	origins map[*Relation]member
	defs    map[string]*definitionInfo
	caveats map[string]*Caveat
	flags   map[string]bool
	errs    Errors
	celText int // the total length of the caveat expressions so far, in bytes

	partials   map[string]*Partial
	spread     map[*Partial]bool  // the partials that are included somewhere
	duplicated map[*Relation]bool // the relations that were reported as duplicates

	unused map[*Caveat][]Param
	// reached holds the subject types that each strongly connected component can grant. It is set only if
	// type annotations are checked.
	reached [][]string
	// rels lists the relations of all definitions in source order. It is set only for a valid schema.
	rels     []*relationInfo
	warnings []Warning

	// byRelation maps the name of a relation to the definitions that have it.
	byRelation map[string][]*definitionInfo
	// arrows caches the results of arrowTargets.
	arrows map[arrowKey]*arrowInfo
}

type definitionInfo struct {
	def  *Definition
	rels map[string]*relationInfo
}

// names returns the names of the relations and permissions, without helper permissions, as candidates for a
// "did you mean" hint.
func (d *definitionInfo) names() []string {
	return slices.DeleteFunc(keysOf(d.rels)(), func(name string) bool { return d.rels[name].IsHelper() })
}

// A relationInfo holds what the validator has learned about a relation or permission.
type relationInfo struct {
	*Relation
	node
	// owner is the definition that contains the relation.
	owner *definitionInfo
	// types holds the known types that the relation accepts, as plain subjects, usersets or wildcards.
	types map[string]*definitionInfo
	// These fields hold one wildcard and one userset that the relation accepts, as examples for error
	// messages. Each is zero if the relation accepts no such subject.
	wildcard string
	userset  *TypeRestriction
}

// arrowInfo describes the targets of an arrow. Equal arrows of a definition share
// it.
type arrowInfo struct {
	node
	targets []*relationInfo
}

type arrowKey struct {
	tupleset *relationInfo
	target   string
}

// report records an error. The optional candidates function supplies names for a "did you mean" hint. It is
// not called once the error limit is reached.
func (v *validator) report(err *Error, candidates func() []string) {
	same := func(e *Error) bool { return *e == *err }
	if len(v.errs) >= maxErrors {
		return
	}
	if candidates != nil && err.Hint == "" {
		v.pacer.Pause()
		names := candidates()
		slices.Sort(names)
		err.Hint = DidYouMean(err.Word, names)
	}
	// A partial's relations are validated again in each definition that includes it, so drop repeated
	// errors.
	if err.Line == 0 || !slices.ContainsFunc(v.errs, same) {
		v.errs = append(v.errs, err)
	}
}

// keysOf returns a function that lists the keys of m, to pass to validator.report.
func keysOf[V any](m map[string]V) func() []string {
	return func() []string { return slices.Collect(maps.Keys(m)) }
}

// declare collects all names before references are resolved.
func (v *validator) declare() {
	for _, u := range v.schema.Uses {
		v.flags[u.Flag] = true
		if err := checkFlag(u.Flag, u.Pos); err != nil {
			v.report(err, nil)
		}
	}
	v.declarePartials()

	type key struct {
		name     string
		isCaveat bool // under "use openfga", caveats have their own namespace
	}
	taken := map[key]Pos{}
	for _, d := range declarations(v.schema) {
		pos := Pos{}
		k := key{name: d.declName()}
		switch d := d.(type) {
		case *Partial:
			continue // partials have their own namespace
		case *Definition:
			pos = d.Pos
			v.checkName(d.Name, pos, "type")
			if _, twice := v.defs[d.Name]; !twice {
				v.defs[d.Name] = v.declareRelations(d)
			}
		case *Caveat:
			pos = d.Pos
			k.isCaveat = d.OpenFGA
			v.checkName(d.Name, pos, "caveat")
			if d.Name == "expiration" && v.flags["expiration"] {
				v.report(ErrorAt(pos, d.Name, `a keyword under "use expiration"`), nil)
			}
			v.caveats[d.Name] = d
		}

		if first, twice := taken[k]; twice {
			v.report(ErrorAt(pos, d.declName(), "there is already a definition or caveat with this name on line %d", first.Line), nil)
		} else {
			taken[k] = pos
		}
	}
}

// declareRelations checks the names of d's relations and permissions, and indexes them.
func (v *validator) declareRelations(d *Definition) *definitionInfo {
	info := &definitionInfo{def: d, rels: map[string]*relationInfo{}}
	v.checkDuplicates(d)
	for _, r := range d.Relations {
		v.checkRelationName(r)
		if info.rels[r.Name] != nil {
			continue
		}
		if r.Name == "self" && v.flags["self"] {
			v.report(ErrorAt(r.Pos, r.Name, `a keyword under "use self"`), nil)
		}
		info.rels[r.Name] = &relationInfo{Relation: r, owner: info, types: map[string]*definitionInfo{}}
		v.byRelation[r.Name] = append(v.byRelation[r.Name], info)
	}
	return info
}

// checkRelationName validates the name of a relation or permission. Only the name of a permission may begin
// with "_".
func (v *validator) checkRelationName(r *Relation) {
	isPrivate := !v.isTranslated(r.Pos) && len(r.Name) <= tuple.MaxNameLen && v.schema.isPrivateName(r.Name) && isLanguageName(r.Name[1:])
	switch {
	case v.origins[r] != member{}:
		// r is a helper permission. The parts of its name are checked where they are declared.
	case !isPrivate:
		v.checkName(r.Name, r.Pos, "relation")
	case !r.IsPermission():
		v.report(ErrorAt(r.Pos, r.Name, "only a permission can be private; begin the name of a relation with a letter"), nil)
	}
}

// checkName validates the name of a declaration. SpiceDB requires each part of a name to match
// ^[a-z][a-z0-9_]{1,62}[a-z0-9]$, except that caveats may have capitals. pemba also accepts shorter
// names, and names with dots. Names with dots may contain capitals, as in iam.serviceAccounts.list.
func (v *validator) checkName(name string, pos Pos, kind string) {
	v.pacer.Step(1)
	maxLen := tuple.MaxNameLen
	checked := name
	if kind == "caveat" {
		checked = strings.ToLower(name)
	}
	if kind == "type" || kind == "caveat" {
		maxLen = tuple.MaxTypeLen
	}
	switch {
	case len(name) > maxLen:
		v.report(ErrorAt(pos, name, "the name of a %s can have at most %d bytes", kind, maxLen), nil)
	case v.isTranslated(pos):
		if !tuple.ValidType(name) {
			v.report(ErrorAt(pos, name, "invalid name of a %s", kind), nil)
		}
	case kind == "relation" && strings.Contains(name, "/"):
		v.report(ErrorAt(pos, name, "only types and caveats can have a prefix"), nil)
	case !isLanguagePath(checked):
		v.report(ErrorAt(pos, name, "use lowercase letters, digits and '_', beginning with a letter and not ending with '_'"), nil)
	}
}

// isTranslated reports whether the declaration at pos was translated from another schema language,
// which has other conventions for names and structure.
func (v *validator) isTranslated(pos Pos) bool { return pos == Pos{} || v.flags["openfga"] }

// isLanguagePath reports whether s consists of valid names joined by "/".
func isLanguagePath(s string) bool {
	for part := range strings.SplitSeq(s, "/") {
		if !isLanguageName(part) {
			return false
		}
	}
	return true
}

// isLanguageName reports whether s follows the rules for names that checkName describes.
func isLanguageName(s string) bool {
	dotted := strings.Contains(s, ".")
	for word := range strings.SplitSeq(s, ".") {
		if word == "" || word[0] < 'a' || word[0] > 'z' || word[len(word)-1] == '_' {
			return false
		}
		for i := range len(word) {
			if !isWordByte(word[i]) || (!dotted && 'A' <= word[i] && word[i] <= 'Z') {
				return false
			}
		}
	}
	return true
}

// checkDefinition checks the subject types of all members of d, and then their expressions, because
// the check of an arrow needs the subject types of its left side.
func (v *validator) checkDefinition(d *Definition) {
	info := v.defs[d.Name]
	if info.def != d {
		return // a duplicate that declare has reported
	}
	for _, r := range d.Relations {
		if rel := info.rels[r.Name]; rel.Relation == r {
			v.checkRestrictions(rel)
			v.checkExpectedNames(rel)
		}
	}
	for _, r := range d.Relations {
		rel := info.rels[r.Name]
		if rel.Relation != r {
			continue
		}
		switch {
		case r.Rewrite != nil:
			v.checkExpr(rel, r.Rewrite)
			if !r.IsPermission() && !slices.ContainsFunc(operands(r.Rewrite), isThis) {
				v.report(ErrorAt(r.Pos, r.Name, `the expression of a relation must contain "_this"; otherwise use a permission`), nil)
			}
		case len(r.Types) == 0:
			v.report(ErrorAt(r.Pos, r.Name, "a relation needs a subject type"), nil)
		}
	}
}

func isThis(e Expr) bool {
	_, ok := e.(*This)
	return ok
}

// checkRestrictions validates the subject types of a relation.
func (v *validator) checkRestrictions(rel *relationInfo) {
	seen := map[string]bool{}
	for i, t := range rel.Types {
		v.pacer.Step(1)
		if t.Relation != "" && rel.userset == nil {
			rel.userset = &rel.Types[i]
		}
		if text := t.String(); seen[text] {
			v.report(ErrorAt(t.Pos, text, "duplicate type"), nil)
		} else {
			seen[text] = true
		}
		v.checkTraits(t)

		info, known := v.defs[t.Type]
		if !known {
			v.report(ErrorAt(t.Pos, t.Type, "unknown type"), keysOf(v.defs))
			continue
		}
		rel.types[t.Type] = info
		if t.Wildcard {
			rel.wildcard = t.Type + ":*"
		}

		switch {
		case t.Relation == "":
			// A plain subject or a wildcard has no relation to check.
		case t.Wildcard:
			v.report(ErrorAt(t.RelationPos, t.Relation, "a wildcard cannot have a relation"), nil)
		case info.rels[t.Relation] == nil:
			v.report(noRelation(t.RelationPos, t.Relation, info), info.names)
		}
	}
}

func noRelation(pos Pos, name string, info *definitionInfo) *Error {
	err := ErrorAt(pos, name, "%s has no such relation or permission", info.def.Name)
	err.Hint = arrowHint(name, info.def)
	return err
}

// checkTraits checks the caveat and the expiration of t.
func (v *validator) checkTraits(t TypeRestriction) {
	if t.Expiration && !v.flags["expiration"] {
		err := ErrorAt(t.Pos, t.String(), `"with expiration" needs "use expiration" at the top of the schema`)
		v.report(err, nil)
	}
	if t.Caveat == "" || v.caveats[t.Caveat] != nil {
		return
	}
	err := ErrorAt(t.CaveatPos, t.Caveat, "unknown caveat")
	if t.Caveat == "expiration" {
		err.Hint = `for "with expiration" write "use expiration" at the top of the schema`
	}
	v.report(err, keysOf(v.caveats))
}

// checkExpr validates the rewrite of rel or a part of it.
func (v *validator) checkExpr(rel *relationInfo, e Expr) {
	v.pacer.Step(1)
	switch e := e.(type) {
	case *Ref:
		if rel.owner.rels[e.Name] == nil {
			err := noRelation(e.Pos, e.Name, rel.owner)
			if e.Name == "self" {
				err.Hint = `for the object itself write "use self" at the top of the schema`
			}
			v.report(err, rel.owner.names)
		}
	case *Arrow:
		v.checkArrow(rel, e)
	case *Self:
		if !v.flags["self"] && e.Pos != (Pos{}) {
			v.report(ErrorAt(e.Pos, "self", `needs "use self" at the top of the schema`), nil)
		}
	case *This:
		if len(rel.Types) == 0 {
			v.report(ErrorAt(rel.Pos, rel.Name, "a permission cannot have direct subjects"), nil)
		}
	}
	for _, c := range Children(e) {
		v.checkExpr(rel, c)
	}
}

// checkArrow checks that the left side of an arrow is a stored relation that accepts no wildcard.
func (v *validator) checkArrow(rel *relationInfo, a *Arrow) {
	tupleset := rel.owner.rels[a.Tupleset]
	if tupleset == nil {
		v.report(ErrorAt(a.Pos, a.Tupleset, "%s has no such relation", rel.owner.def.Name), rel.owner.names)
		return
	}
	if a.Rest() != nil && a.All {
		v.report(ErrorAt(a.Pos, a.Tupleset, chainThroughAll), nil)
		return
	}
	if tupleset.IsPermission() {
		v.report(ErrorAt(a.Pos, a.Tupleset, "the left side of an arrow must be a relation, not a permission"), nil)
		return
	}
	if tupleset.Rewrite != nil {
		v.report(ErrorAt(a.Pos, a.Tupleset, "the left side of an arrow must be a relation without an expression"), nil)
		return
	}
	if tupleset.wildcard != "" {
		v.report(ErrorAt(a.Pos, a.Tupleset, "the left side of an arrow cannot be a relation that accepts a wildcard (%s)", tupleset.wildcard), nil)
		return
	}
}

// arrowTargets returns the relations that tupleset->target can lead to.
//
// It intersects the types that the tupleset accepts with the types that declare the target. It iterates over
// the smaller set, so that validation stays fast for schemas with many arrows and many types.
func (v *validator) arrowTargets(tupleset *relationInfo, target string) *arrowInfo {
	key := arrowKey{tupleset, target}
	if found, done := v.arrows[key]; done {
		return found
	}
	found := &arrowInfo{}
	add := func(info *definitionInfo) {
		v.pacer.Step(1)
		if r := info.rels[target]; r != nil && tupleset.types[info.def.Name] == info {
			found.targets = append(found.targets, r)
			found.edges = append(found.edges, edge{to: &r.node})
		}
	}
	if having := v.byRelation[target]; len(having) < len(tupleset.types) {
		for _, info := range having {
			add(info)
		}
	} else {
		for _, info := range tupleset.types {
			add(info)
		}
	}
	v.arrows[key] = found
	return found
}
