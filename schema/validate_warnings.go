package schema

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// These are the names of the warnings. The first five are the same as in SpiceDB and zed (pkg/development
// in authzed/spicedb), so that comments that silence them there also work here.
const (
	warnNameRepeatsType   = "relation-name-references-parent"
	warnReferencesItself  = "permission-references-itself"
	warnArrowUnreachable  = "arrow-references-unreachable-relation"
	warnArrowOverUserset  = "arrow-walks-subject-relation"
	warnMixedOperators    = "mixed-operators-without-parentheses"
	warnNegativeRecursion = "negative-recursion"
	warnArrowSkipsTypes   = "arrow-skips-some-types"
	warnTypesIgnored      = "types-not-checked"
	warnTypeNotReached    = "expected-type-not-reached"
	warnUnusedParameter   = "unused-caveat-parameter"
	warnUnusedPartial     = "unused-partial"
	warnEmptyInvariant    = "invariant-holds-for-every-schema"
)

// ignoreDirective is the prefix of a comment that silences a warning. The comment applies to the declaration
// that it is attached to. SpiceDB's form of the directive starts with "spicedb-".
const ignoreDirective = "ignore-warning:"

const (
	// maxWarnings limits the warnings that Validate returns.
	maxWarnings = 100
	// maxWarningsFound limits the warnings that are collected before they are sorted and truncated to
	// maxWarnings.
	maxWarningsFound = 10 * maxWarnings
	// maxTypesSkipped bounds the work of arrowSkips, which ignores relations with more subject types than
	// this.
	maxTypesSkipped = 100
)

// A Warning points at a likely bug in a valid schema.
type Warning struct {
	// Name is a stable identifier such as "unused-partial". The comment
	// "// ignore-warning: NAME" silences the warning.
	Name string
	// Type is the name of the definition. It is empty if the warning is about a caveat or a partial.
	Type string
	// Permission is the name of the relation, permission, caveat or partial.
	Permission string
	Pos        Pos
	Message    string
}

// String returns the warning on one line, beginning with its position if it has one.
func (w Warning) String() string {
	if w.Pos == (Pos{}) {
		return w.Text()
	}
	return fmt.Sprintf("line %d, column %d: %s", w.Pos.Line, w.Pos.Column, w.Text())
}

// Text returns the warning in one line without the position.
func (w Warning) Text() string {
	name := w.Permission
	if w.Type != "" {
		name = w.Type + "#" + w.Permission
	}
	return fmt.Sprintf("%s: %s (%s)", name, w.Message, w.Name)
}

// written returns the declaration that the user wrote for rel. That is normally rel itself. For a generated
// helper permission, it is a permission that uses the helper.
func (v *validator) written(rel *relationInfo) *relationInfo {
	if origin, isHelper := v.origins[rel.Relation]; isHelper {
		return v.defs[origin.typ].rels[origin.name]
	}
	return rel
}

// warn adds a warning unless a comment at rel silences it.
func (v *validator) warn(rel *relationInfo, name string, pos Pos, format string, args ...any) {
	rel = v.written(rel)
	if len(v.warnings) < maxWarningsFound && !isIgnored(rel.Doc, name) {
		v.warnings = append(v.warnings, Warning{Name: name, Type: rel.owner.def.Name, Permission: rel.Name, Pos: pos, Message: fmt.Sprintf(format, args...)})
	}
}

// isIgnored reports whether one of the comments silences the named warning.
func isIgnored(doc []string, name string) bool {
	for _, comment := range doc {
		for line := range strings.SplitSeq(comment, "\n") {
			line = strings.TrimPrefix(strings.Trim(line, "/* \t"), "spicedb-")
			rest, found := strings.CutPrefix(line, ignoreDirective)
			if found && strings.TrimSpace(rest) == name {
				return true
			}
		}
	}
	return false
}

// allWarnings collects the warnings for a valid schema. It omits style warnings if the schema was translated
// from another language, because the author has no control over the translation.
func (v *validator) allWarnings() []Warning {
	v.negativeRecursion()
	for _, rel := range v.rels {
		v.pacer.Step(1 + len(rel.Types) + len(rel.TypeAnnotation))
		for _, e := range operands(rel.Rewrite) {
			v.pacer.Step(1)
			if a, ok := e.(*Arrow); ok {
				v.arrowWarnings(rel, a)
			}
		}
		if !v.isTranslated(rel.Pos) && !rel.IsHelper() {
			v.nameWarning(rel)
			v.selfReference(rel)
			v.mixedOperators(rel)
		}
		v.typesWarnings(rel)
	}
	v.partialWarnings()
	v.caveatWarnings()
	slices.SortStableFunc(v.warnings, func(a, b Warning) int {
		return cmp.Or(cmp.Compare(a.Pos.Line, b.Pos.Line), cmp.Compare(a.Pos.Column, b.Pos.Column))
	})
	// Remove duplicates, which arise when a "_this" accepts several usersets.
	v.warnings = slices.Compact(v.warnings)
	return v.warnings[:min(len(v.warnings), maxWarnings)]
}

// nameWarning warns about a relation whose name repeats its type, such as "view_doc" in doc.
func (v *validator) nameWarning(rel *relationInfo) {
	typ := rel.owner.def.Name[strings.LastIndexByte(rel.owner.def.Name, '/')+1:]
	short, found := strings.CutSuffix(rel.Name, typ)
	switch {
	case !found:
		// The name does not end with the type.
	case short == "" || short == "_":
		v.warn(rel, warnNameRepeatsType, rel.Pos, "the name is the same as the type; use a name for its role in the %s", typ)
	case strings.HasSuffix(short, "_"):
		v.warn(rel, warnNameRepeatsType, rel.Pos, "the name repeats the type; %q is enough", strings.TrimRight(short, "_"))
	}
}

// selfReference warns about a permission that refers to itself. It skips the right side of exclusions,
// which negativeRecursion covers.
func (v *validator) selfReference(rel *relationInfo) {
	var visit func(e Expr)
	visit = func(e Expr) {
		switch e := e.(type) {
		case *Ref:
			if e.Name == rel.Name {
				v.warn(rel, warnReferencesItself, e.Pos, "it refers to itself, which has no effect; use an arrow for recursion over objects")
			}
		case *Exclusion:
			visit(e.Base)
		default:
			for _, c := range Children(e) {
				visit(c)
			}
		}
	}
	visit(rel.Rewrite)
}

// mixedOperators warns once per permission if its meaning depends on operator precedence, which is not the
// same as in arithmetic.
func (v *validator) mixedOperators(rel *relationInfo) {
	if message, pos := describeMixed(rel.Rewrite); message != "" {
		v.warn(rel, warnMixedOperators, pos, "%s", message)
	}
}

// describeMixed returns the message and the position of the warning about mixed operators in e. The message
// is "" if the meaning of e does not depend on operator precedence.
func describeMixed(e Expr) (message string, pos Pos) {
	outer, inner := mixed(e)
	if inner == nil {
		return "", Pos{}
	}
	return fmt.Sprintf("%q and %q are mixed without parentheses; this means %s", operator(inner), operator(outer), parenthesized(e)), inner.Position()
}

// mixed searches e for two different operators that are combined without parentheses. It returns the outer
// and the inner expression, or nil if there are none.
func mixed(e Expr) (outer, inner Expr) {
	children := Children(e)
	for _, c := range children {
		if op := operator(c); op != "" && op != operator(e) && !isGrouped(c) {
			return e, c
		}
	}
	for _, c := range children {
		outer, inner = mixed(c)
		if inner != nil {
			return outer, inner
		}
	}
	return nil, nil
}

// operator returns the symbol of e's operator, or "" if e is a single operand.
func operator(e Expr) string {
	switch e.(type) {
	case *Union:
		return "+"
	case *Intersection:
		return "&"
	case *Exclusion:
		return "-"
	}
	return ""
}

// parenthesized prints e with parentheses around every operator, and shortens long
// text.
func parenthesized(e Expr) string {
	const maxLen = 120
	var parts []string
	n := 0
	for _, c := range Children(e) {
		if n > maxLen {
			parts = append(parts, "...")
			break
		}
		text := parenthesized(c)
		if operator(c) != "" {
			text = "(" + text + ")"
		}
		parts = append(parts, text)
		n += len(text)
	}
	if parts == nil {
		return PrintExpr(e)
	}
	return strings.Join(parts, " "+operator(e)+" ")
}

// arrowWarnings checks the targets of an arrow.
func (v *validator) arrowWarnings(rel *relationInfo, a *Arrow) {
	tupleset := rel.owner.rels[a.Tupleset]
	if len(tupleset.types) == 0 || len(v.warnings) >= maxWarningsFound {
		return
	}
	found := v.arrowTargets(tupleset, a.Target)
	if len(found.targets) == 0 {
		v.unreachableArrow(rel, a, tupleset)
		return
	}
	if v.isTranslated(rel.Pos) {
		return
	}
	v.arrowSkips(rel, a, tupleset, found)
	if t := tupleset.userset; t != nil {
		v.warn(rel, warnArrowOverUserset, a.Pos, "%s accepts %s#%s, but an arrow ignores the relation of the subject: %s is evaluated on the %s itself",
			a.Tupleset, t.Type, t.Relation, a, t.Type)
	}
}

// unreachableArrow warns about an arrow whose target exists in none of the types on its left side.
func (v *validator) unreachableArrow(rel *relationInfo, a *Arrow, tupleset *relationInfo) {
	if isIgnored(v.written(rel).Doc, warnArrowUnreachable) {
		return
	}
	names := targetNames(tupleset)
	slices.Sort(names)
	hint := DidYouMean(a.next(), names)
	if hint != "" {
		hint = "; " + hint
	}
	left := a.Tupleset
	if rel.IsHelper() {
		// The chain may pass through several types that have this relation.
		left = rel.owner.def.Name + "#" + left
		hint = " there" + hint
	}
	v.warn(rel, warnArrowUnreachable, a.TargetPos, "%q is not a relation or permission of any type of %s, so the arrow has no effect%s", a.next(), left, hint)
}

// IneffectiveExclusions finds bans that can never apply, usually because of a misspelled name. The schema
// must be valid.
//
// It returns an error for each subtracted arrow whose target does not exist in any type on its left side. The
// arrow may be subtracted directly or through other permissions. A comment that silences the arrow's warning
// also silences this error.
func IneffectiveExclusions(s *Schema) (errs Errors) {
	members := map[vertex]Polarity{}
	for _, d := range s.Definitions {
		for _, r := range d.Relations {
			members[vertex{member: member{d.Name, r.Name}}] = Grants
		}
	}
	uses := NewDependencies(s).uses
	polarity := propagate(pace.Unpaced(), uses, members)

	// An arrow has a target if it leads to a declared relation or permission, possibly through helper
	// permissions.
	hasTarget := map[vertex]bool{}
	var reachesMember func(e dependency) bool
	reachesMember = func(e dependency) bool {
		if _, isKnown := hasTarget[e.to]; !isKnown {
			hasTarget[e.to] = members[e.to] != 0 || slices.ContainsFunc(uses[e.to], reachesMember)
		}
		return hasTarget[e.to]
	}

	for _, d := range s.Definitions {
		for _, r := range d.Relations {
			for _, e := range operands(r.Rewrite) {
				a, isArrow := e.(*Arrow)
				if !isArrow || len(errs) == maxErrors || isIgnored(r.Doc, warnArrowUnreachable) {
					continue
				}

				arrow := vertex{member: arrowMember(d.Name, a)}
				if polarity[arrow]&Denies != 0 && !reachesMember(dependency{to: arrow}) {
					err := ErrorAt(a.TargetPos, a.Target, "no type of %s has such a relation or permission, so the ban %s never works", a.Tupleset, a)
					err.Hint = fmt.Sprintf(`correct the name, or add the comment "// %s %s"`, ignoreDirective, warnArrowUnreachable)
					errs = append(errs, err)
				}
			}
		}
	}
	return errs
}

// arrowSkips warns if some types on the left side of an arrow lack its target. It ignores types that
// have no relations at all, because they are expected to be plain subjects such as users.
func (v *validator) arrowSkips(rel *relationInfo, a *Arrow, tupleset *relationInfo, found *arrowInfo) {
	if len(found.targets) == len(tupleset.types) || len(tupleset.types) > maxTypesSkipped {
		return
	}
	var skipped []string
	for name, info := range tupleset.types {
		if info.rels[a.Target] == nil && len(info.rels) > 0 {
			skipped = append(skipped, name)
		}
	}
	if len(skipped) > 0 {
		slices.Sort(skipped)
		v.warn(rel, warnArrowSkipsTypes, a.TargetPos, "%s of type %s has no %q, so the arrow has no effect there", a.Tupleset, nameList(skipped), a.next())
	}
}

// targetNames returns the names of the relations and permissions of all types that tupleset accepts.
func targetNames(tupleset *relationInfo) []string {
	names := map[string]bool{}
	for _, info := range tupleset.types {
		for name, r := range info.rels {
			if !r.IsHelper() {
				names[name] = true
			}
		}
	}
	return slices.Collect(maps.Keys(names))
}

// typesWarnings checks a permission's type annotation.
func (v *validator) typesWarnings(rel *relationInfo) {
	switch {
	case rel.TypeAnnotation == nil:
		// There is no annotation.
	case !v.flags["typechecking"]:
		v.warn(rel, warnTypesIgnored, rel.TypeAnnotation[0].Pos, `these types are not checked without "use typechecking"`)
	default:
		for _, t := range rel.TypeAnnotation {
			if !slices.Contains(v.reached[rel.component], t.Name) {
				v.warn(rel, warnTypeNotReached, t.Pos, "the expression never leads to %s", t.Name)
			}
		}
	}
}

func (v *validator) partialWarnings() {
	for _, p := range v.schema.Partials {
		if !v.spread[p] && !isIgnored(p.Doc, warnUnusedPartial) {
			v.warnings = append(v.warnings, Warning{
				Name:       warnUnusedPartial,
				Permission: p.Name,
				Pos:        p.Pos,
				Message:    "this partial is unused and therefore not checked",
			})
		}
	}
}

func (v *validator) caveatWarnings() {
	for _, c := range v.schema.Caveats {
		for _, p := range v.unused[c] {
			if p.Pos != (Pos{}) && !isIgnored(c.Doc, warnUnusedParameter) {
				v.warnings = append(v.warnings, Warning{
					Name:       warnUnusedParameter,
					Permission: c.Name,
					Pos:        p.Pos,
					Message:    fmt.Sprintf("the expression does not use %q", p.Name),
				})
			}
		}
	}
}
