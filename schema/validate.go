package schema

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/tuple"
)

// Validate checks names, references, duplicates, subject types, arrows and caveats.
// The error, if any, has type Errors, in source order. Warnings point at possible
// mistakes in a valid schema, in source order; there are none if there are errors.
//
// Names must follow the rules of the schema language. Under "use openfga", or without a position,
// they need only be valid for package tuple.
//
// It refuses caveats that could take more than a few seconds to compile, so it is safe for untrusted text.
func Validate(s *Schema) ([]Warning, error) {
	budget := maxCompileWork
	return validate(s, &budget)
}

// ValidateStored is like Validate, for a schema that some version has accepted before. It has no limit of work.
func ValidateStored(s *Schema) error {
	_, err := validate(s, nil)
	return err
}

func validate(s *Schema, budget *float64) ([]Warning, error) {
	if err := refuseImports(s); err != nil {
		return nil, Errors{err}
	}
	v := &validator{
		budget:     budget,
		schema:     s,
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
			v.definition(d)
		case *Caveat:
			v.caveat(d)
		}
	}
	if len(v.errs) == 0 {
		v.findCycles()
		v.expectedTypes()
	}
	if len(v.errs) > 0 {
		slices.SortStableFunc(v.errs, func(a, b *Error) int {
			return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Col, b.Col))
		})
		return nil, v.errs
	}
	return v.allWarnings(), nil
}

type validator struct {
	budget  *float64 // see checkCaveat
	schema  *Schema
	defs    map[string]*definitionInfo
	caveats map[string]*Caveat
	flags   map[string]bool
	errs    Errors
	celText int // total length of caveat expressions so far, bytes

	partials   map[string]*Partial
	spread     map[*Partial]bool  // included at least once
	duplicated map[*Relation]bool // already reported as duplicates

	unused   map[*Caveat][]Param
	reached  [][]string      // types by component; only for schemas with checked annotations
	rels     []*relationInfo // of all definitions in source order; only for valid schemas
	warnings []Warning       // in order of discovery

	byRelation map[string][]*definitionInfo // relation name -> definitions with such a relation
	arrows     map[arrowKey]*arrowInfo      // cache of arrowTargets
}

type definitionInfo struct {
	def  *Definition
	rels map[string]*relationInfo
}

type relationInfo struct {
	*Relation
	node
	of       *definitionInfo
	types    map[string]*definitionInfo // subject types that exist, in any form
	wildcard string                     // one of the accepted wildcards, "" = none
	userset  *TypeRestriction           // one of the accepted usersets, nil = none
}

// arrowInfo describes the targets of an arrow. Equal arrows of a definition share
// it.
type arrowInfo struct {
	node
	targets  []*relationInfo
	relation *relationInfo // the target on the alphabetically first other type, if it is a relation
}

type arrowKey struct {
	tupleset *relationInfo
	target   string
}

// report adds an error. candidates returns possible names for a suggestion; it is
// called only if the error is kept.
func (v *validator) report(err *Error, candidates func() []string) {
	same := func(e *Error) bool { return *e == *err }
	if len(v.errs) >= maxErrors {
		return
	}
	if candidates != nil && err.Hint == "" {
		names := candidates()
		slices.Sort(names)
		err.Hint = DidYouMean(err.Word, names)
	}
	// Relations of a partial are validated in each definition that includes it;
	// report errors once.
	if err.Line == 0 || !slices.ContainsFunc(v.errs, same) {
		v.errs = append(v.errs, err)
	}
}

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
		pos, k := Pos{}, key{name: d.declName()}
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
			pos, k.isCaveat = d.Pos, d.OpenFGA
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

func (v *validator) declareRelations(d *Definition) *definitionInfo {
	info := &definitionInfo{def: d, rels: map[string]*relationInfo{}}
	v.duplicates(d)
	for _, r := range d.Relations {
		v.checkName(r.Name, r.Pos, "relation")
		if info.rels[r.Name] != nil {
			continue
		}
		if r.Name == "self" && v.flags["self"] {
			v.report(ErrorAt(r.Pos, r.Name, `a keyword under "use self"`), nil)
		}
		info.rels[r.Name] = &relationInfo{Relation: r, of: info, types: map[string]*definitionInfo{}}
		v.byRelation[r.Name] = append(v.byRelation[r.Name], info)
	}
	return info
}

// checkName validates the name of a declaration. SpiceDB specifies
// ^[a-z][a-z0-9_]{1,62}[a-z0-9]$ for each part of a name, except for caveats, which may have
// capitals. pemba also accepts shorter names and several words separated by dots, which may
// contain capitals: iam.serviceAccounts.list.
func (v *validator) checkName(name string, pos Pos, kind string) {
	maxLen, checked := tuple.MaxNameLen, name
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

// isTranslated reports whether the declaration at pos comes from another language, whose
// conventions differ.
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

func isLanguageName(s string) bool {
	dotted := strings.Contains(s, ".")
	for word := range strings.SplitSeq(s, ".") {
		if word == "" || word[0] < 'a' || word[0] > 'z' || word[len(word)-1] == '_' {
			return false
		}
		for i := range len(word) {
			if !isWordByte(word[i]) || !dotted && 'A' <= word[i] && word[i] <= 'Z' {
				return false
			}
		}
	}
	return true
}

func (v *validator) definition(d *Definition) {
	info := v.defs[d.Name]
	if info.def != d {
		return // a duplicate that declare has reported
	}
	for _, r := range d.Relations {
		if rel := info.rels[r.Name]; rel.Relation == r {
			v.restrictions(rel)
			v.expectedNames(rel)
		}
	}
	for _, r := range d.Relations {
		rel := info.rels[r.Name]
		if rel.Relation != r {
			continue
		}
		switch {
		case r.Rewrite != nil:
			v.expr(rel, r.Rewrite)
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

// restrictions validates the subject types of a relation.
func (v *validator) restrictions(rel *relationInfo) {
	seen := map[string]bool{}
	for i, t := range rel.Types {
		if t.Relation != "" && rel.userset == nil {
			rel.userset = &rel.Types[i]
		}
		if text := t.String(); seen[text] {
			v.report(ErrorAt(t.Pos, text, "duplicate type"), nil)
		} else {
			seen[text] = true
		}
		v.traits(t)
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
		case t.Wildcard:
			v.report(ErrorAt(t.RelationPos, t.Relation, "a wildcard cannot have a relation"), nil)
		case info.rels[t.Relation] == nil:
			v.report(noRelation(t.RelationPos, t.Relation, info), keysOf(info.rels))
		}
	}
}

func noRelation(pos Pos, name string, in *definitionInfo) *Error {
	return ErrorAt(pos, name, "%s has no such relation or permission", in.def.Name)
}

func (v *validator) traits(t TypeRestriction) {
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

// expr validates the rewrite of rel or a part of it.
func (v *validator) expr(rel *relationInfo, e Expr) {
	switch e := e.(type) {
	case *Ref:
		if rel.of.rels[e.Name] == nil {
			err := noRelation(e.Pos, e.Name, rel.of)
			if e.Name == "self" {
				err.Hint = `for the object itself write "use self" at the top of the schema`
			}
			v.report(err, keysOf(rel.of.rels))
		}
	case *Arrow:
		v.arrow(rel, e)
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
		v.expr(rel, c)
	}
}

func (v *validator) arrow(rel *relationInfo, a *Arrow) {
	ts := rel.of.rels[a.Tupleset]
	if ts == nil {
		v.report(ErrorAt(a.Pos, a.Tupleset, "%s has no such relation", rel.of.def.Name), keysOf(rel.of.rels))
		return
	}
	if ts.IsPermission() {
		v.report(ErrorAt(a.Pos, a.Tupleset, "the left side of an arrow must be a relation, not a permission"), nil)
		return
	}
	if ts.Rewrite != nil {
		v.report(ErrorAt(a.Pos, a.Tupleset, "the left side of an arrow must be a relation without an expression"), nil)
		return
	}
	if ts.wildcard != "" {
		v.report(ErrorAt(a.Pos, a.Tupleset, "the left side of an arrow cannot be a relation that accepts a wildcard (%s)", ts.wildcard), nil)
		return
	}
}

// arrowTargets returns the relations that ts->target refers to. It iterates over the
// shorter list of "types of ts" and "definitions with a relation target", so that
// many arrows over many types stay cheap.
func (v *validator) arrowTargets(ts *relationInfo, target string) *arrowInfo {
	key := arrowKey{ts, target}
	if found, done := v.arrows[key]; done {
		return found
	}
	found := &arrowInfo{}
	add := func(info *definitionInfo) {
		if r := info.rels[target]; r != nil && ts.types[info.def.Name] == info {
			found.targets = append(found.targets, r)
			found.edges = append(found.edges, edge{to: &r.node})
			if info != ts.of && !r.IsPermission() && (found.relation == nil || info.def.Name < found.relation.of.def.Name) {
				found.relation = r
			}
		}
	}
	if having := v.byRelation[target]; len(having) < len(ts.types) {
		for _, info := range having {
			add(info)
		}
	} else {
		for _, info := range ts.types {
			add(info)
		}
	}
	v.arrows[key] = found
	return found
}
