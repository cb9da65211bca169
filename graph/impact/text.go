package impact

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/numfmt"
)

// String formats the impact for a human reader:
//
//	inconclusive: the comparison of page#edit was cut short, so anybody may gain or lose access
//	page#view: gained 2 times, lost once
//	  + page:home user:eve
//	  + page:home user:tom (was conditional)
//	  - page:home user:ann
//	page#edit: incomplete
//	  - page:home user:ann
//	no change for the stored tuples: page#share
func (r *Result) String() string {
	var out strings.Builder
	if cut := r.names(func(p *Permission) bool { return !p.IsComplete }); cut != "" {
		fmt.Fprintf(&out, "inconclusive: the comparison of %s was cut short, so anyone may gain or lose access\n", cut)
	}

	for _, p := range r.Permissions {
		if len(p.Gained.Sample)+len(p.Lost.Sample)+len(p.Uncertain.Sample) == 0 {
			continue
		}

		var counts []string
		for i, a := range p.categories() {
			if a.Count > 0 {
				counts = append(counts, [...]string{"gained ", "lost ", "uncertain "}[i]+times(a.Count))
			}
		}
		if !p.IsComplete {
			counts = []string{"incomplete, for example"}
		}

		fmt.Fprintf(&out, "%s: %s\n", p.Member, strings.Join(counts, ", "))
		for i, a := range p.categories() {
			a.write(&out, "+-?"[i])
		}
	}

	if unchanged := r.names((*Permission).IsUnchanged); unchanged != "" {
		fmt.Fprintf(&out, "no change for the stored tuples: %s\n", unchanged)
	}
	return out.String()
}

// categories returns Gained, Lost and Uncertain. The string tables in this file rely on that order.
func (p *Permission) categories() [categoryCount]*Accesses {
	return [...]*Accesses{categoryGained: &p.Gained, categoryLost: &p.Lost, categoryUncertain: &p.Uncertain}
}

// maxNames is the maximum number of permission names on one line of text.
const maxNames = 10

// names returns a comma-separated list of the permissions that satisfy the predicate.
func (r *Result) names(selects func(*Permission) bool) string {
	var names []string
	for i := range r.Permissions {
		if p := &r.Permissions[i]; selects(p) {
			names = append(names, p.Member.String())
		}
	}
	if len(names) > maxNames {
		names = append(names[:maxNames], "and others")
	}
	return strings.Join(names, ", ")
}

func times(n int) string {
	if n == 1 {
		return "once"
	}
	return numfmt.Thousands(n) + " times"
}

// write writes one line for each access in the sample, and a last line that counts the others.
func (a *Accesses) write(out *strings.Builder, sign byte) {
	for _, x := range a.Sample {
		fmt.Fprintf(out, "  %c %s %s%s\n", sign, x.Object, x.Subject, x.note(sign))
	}
	if more := a.Count - len(a.Sample); more > 0 {
		fmt.Fprintf(out, "  %c %s more\n", sign, numfmt.Thousands(more))
	}
}

// note returns the remark to print after an access, given the sign that starts its line. The remark points
// out a conditional or failed decision, or a change that happens only later. It is empty for a plain gain or
// loss.
func (a *Access) note(sign byte) string {
	switch {
	case a.Direction() == 0:
		// Both decisions rank the same, so no remark is needed.
	case sign == '?':
		return fmt.Sprintf(" (later %v instead of %v)", a.After, a.Before)
	case isUncertain(a.Before):
		return fmt.Sprintf(" (was %v)", a.Before)
	case isUncertain(a.After):
		return fmt.Sprintf(" (now %v)", a.After)
	}
	return ""
}

// IsVerb reports whether a permission name is a common verb that can follow "can" in a sentence. For example,
// "view" is, but "membership" and "can_view" are not.
func IsVerb(permission string) bool { return slices.Contains(verbs, permission) }

var verbs = strings.Fields(`access administer approve create delete destroy download edit erase export get inspect list manage move
	open publish read share start stop transfer update upload use view write`)

// Naming returns a noun phrase for one or more relations or permissions, such as "the relation blocked" or
// "the permissions can_view and can_edit". It requires at least one name.
func Naming(isRelation bool, names ...string) string {
	kind := "the permission"
	if isRelation {
		kind = "the relation"
	}
	if len(names) > 1 {
		kind += "s"
	}
	return kind + " " + JoinNames(names)
}

// Summary returns the impact in one line, such as "38 users could view and edit page:home". It is empty if
// nothing changes. If the result is incomplete, the line is a warning without numbers.
func (r *Result) Summary() string {
	if !r.IsComplete() {
		return r.warning()
	}

	// A clause is the text before and after the names of the permissions.
	type clause struct {
		before, after      string
		isVerb, isRelation bool
	}
	var clauses []clause
	names := map[clause][]string{}
	for _, p := range r.Permissions {
		for i, a := range p.categories() {
			if a.Count == 0 {
				continue
			}

			verb := [...]string{" would gain ", " would lose ", " may gain or lose "}[i]
			preposition := " on "
			isVerb := i != categoryUncertain && !p.IsRelation && IsVerb(p.Name)
			if isVerb {
				verb = [...]string{" could ", " could no longer "}[i]
				preposition = " "
			}

			c := clause{a.subjectsText() + verb, preposition + a.objectsText(), isVerb, p.IsRelation}
			if names[c] == nil {
				clauses = append(clauses, c)
			}
			names[c] = append(names[c], p.Name)
		}
	}

	var out strings.Builder
	for i, c := range clauses {
		switch {
		case i == maxNames:
			return out.String() + "; and more"
		case i == 0:
			out.WriteString(c.before)
		case c.before == clauses[i-1].before:
			out.WriteString(", ")
		default:
			out.WriteString("; " + c.before)
		}

		if c.isVerb {
			out.WriteString(JoinNames(names[c]) + c.after)
		} else {
			out.WriteString(Naming(c.isRelation, names[c]...) + c.after)
		}
	}
	return out.String()
}

// warning returns the summary of an incomplete result.
func (r *Result) warning() string {
	parts := []string{"warning: not all effects are known"}
	for i, verb := range []string{"it grants ", "it revokes ", "it may change "} {
		if names := r.names(func(p *Permission) bool { return len(p.categories()[i].Sample) > 0 }); names != "" {
			parts = append(parts, verb+names)
		}
	}
	return strings.Join(parts, "; ")
}

// JoinNames joins names as in "a, b and c". Names beyond maxNames are only counted.
func JoinNames(names []string) string {
	if more := len(names) - maxNames; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames], ", "), more)
	}
	if last := len(names) - 1; last > 0 {
		return strings.Join(names[:last], ", ") + " and " + names[last]
	}
	return names[0]
}

// subjectsText describes the subjects, as in "user:ann" or "38 users".
func (a *Accesses) subjectsText() string {
	switch {
	case a.HasWildcard && a.SubjectType == "":
		return "any number of subjects"
	case a.HasWildcard:
		return "all " + Plural(a.SubjectType, "subjects")
	case a.Subjects == 1:
		return a.Sample[0].Subject.String()
	case a.SubjectType == "":
		return numfmt.Thousands(a.Subjects) + " subjects"
	}
	return numfmt.Thousands(a.Subjects) + " " + Plural(a.SubjectType, "subjects")
}

// objectsText describes the objects, as in "page:home" or "12 pages". If not every subject is affected on every
// object, it says "a total of 12 pages".
func (a *Accesses) objectsText() string {
	if a.Objects == 1 {
		return a.Sample[0].Object.String()
	}
	text := numfmt.Thousands(a.Objects) + " " + Plural(a.Sample[0].Object.Type, "objects")
	if !a.HasWildcard && a.Count < a.Objects*a.Subjects {
		return "a total of " + text
	}
	return text
}

// Plural returns the plural of a type name that is a common noun, such as "users". For any other name, such
// as "staff" or "acme/doc", it builds a phrase from the given general noun, as in "objects of type staff".
func Plural(typ, general string) string {
	if slices.Contains(nouns, typ) {
		return typ + "s"
	}
	return general + " of type " + typ
}

var nouns = strings.Fields(`account cloud customer doc document drive employee file folder group issue member note notebook
	organization page project report resource role team tenant ticket user workspace`)
