package schema

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"strings"
)

// String returns a text such as "doc#view: wider".
func (e Effect) String() string { return fmt.Sprintf("%s: %v", e.Target(), e.Kind) }

// Target returns "type#name", or only the type if the effect is on a whole type.
func (e Effect) Target() string {
	if e.Name == "" {
		return e.Type
	}
	return e.Type + "#" + e.Name
}

// String returns the kind of the change and its description, on one line.
func (c Change) String() string { return c.Kind.String() + ": " + c.Text }

// line returns the source of r without comments and type annotations.
func (r *Relation) line() string {
	bare := *r
	bare.TypeAnnotation = nil
	return declKindOf(r).String() + " " + quoteName(r.Name) + bare.body()
}

// printDefinition returns d without comments and with partials expanded.
func printDefinition(d *Definition) string {
	bare := &Definition{Name: d.Name}
	for _, r := range d.Relations {
		copied := *r
		copied.Doc = nil
		copied.TypeAnnotation = nil
		bare.Relations = append(bare.Relations, &copied)
	}
	p := &printer{}
	p.members("definition", bare)
	return strings.TrimSuffix(p.b.String(), "\n")
}

func printCaveat(c *Caveat) string {
	bare := *c
	bare.Doc = nil
	p := &printer{}
	p.caveat(&bare)
	return strings.TrimSuffix(p.b.String(), "\n")
}

func addedTypeText(d *Definition) string {
	var names []string
	for _, r := range d.Relations {
		names = append(names, r.Name)
	}
	if len(names) == 0 {
		return d.Name + " is a new type"
	}
	return d.Name + " is a new type, with " + nameList(names)
}

func removedTypeText(d *Definition) string {
	return d.Name + " is removed: its objects have no permissions any more and cannot be subjects"
}

func addedMemberText(d *Definition, r *Relation) string {
	if r.IsPermission() {
		return fmt.Sprintf("%s#%s is new: it allows a subject that %s", d.Name, r.Name, d.describeSubjects(r.Rewrite))
	}
	return fmt.Sprintf("%s#%s is new, for %s", d.Name, r.Name, nameList(kindNames(r.Types)))
}

func removedMemberText(d *Definition, r *Relation) string {
	if r.IsPermission() {
		return fmt.Sprintf("%s#%s is removed: checks of it return errors", d.Name, r.Name)
	}
	return fmt.Sprintf("%s#%s is removed: checks of it return errors, and its tuples must be deleted first", d.Name, r.Name)
}

func kindNames(types []TypeRestriction) []string {
	var names []string
	for _, t := range types {
		names = append(names, t.String())
	}
	return names
}

// caveatSentence describes the change of a caveat, for Change.Text.
func caveatSentence(old, new *Caveat) string {
	what := "has another expression"
	if fmt.Sprint(paramTypes(old)) != fmt.Sprint(paramTypes(new)) {
		what = "has other parameters"
	} else if old.OpenFGA != new.OpenFGA {
		what = `follows other rules because of "use openfga"`
	}
	return fmt.Sprintf("caveat %s %s, which affects all tuples that have this caveat", new.Name, what)
}

// sentence describes the change of m in plain words, for Change.Text.
func (d *differ) sentence(m member, old, new *Relation, kinds kindChange, same bool) string {
	var parts []string
	if old.IsPermission() != new.IsPermission() {
		parts = append(parts, fmt.Sprintf("was a %v and is now a %v", declKindOf(old), declKindOf(new)))
	} else {
		parts = append(parts, kindSentences(new, kinds)...)
		// Do not describe the expression as equivalent if the subject types have changed, because access then
		// changes anyway.
		if !sameExpr(old, new) && (!same || kinds.direction() == 0) {
			parts = append(parts, d.exprSentences(m, old.Expr(), new.Expr(), same)...)
		}
	}
	return fmt.Sprintf("%s#%s: %s", m.typ, m.name, strings.Join(parts, "; "))
}

// kindSentences describes the subject types that r now accepts and no longer accepts.
func kindSentences(r *Relation, k kindChange) []string {
	var parts []string
	if len(k.added) > 0 {
		text := "now also accepts " + nameList(kindNames(k.added))
		for _, t := range k.added {
			switch {
			case !slices.ContainsFunc(alternatives(r.Expr()), func(e Expr) bool { _, isThis := e.(*This); return isThis }):
				// A single tuple may not be enough to grant this relation, so do not describe its effect.
			case t.Wildcard:
				text += fmt.Sprintf("; one tuple can now make every %s %s", t.Type, r.Name)
			case t.Relation != "":
				text += fmt.Sprintf("; one tuple can now make all subjects with %s on a %s %s", t.Relation, t.Type, r.Name)
			}
		}
		parts = append(parts, text)
	}
	if len(k.removed) > 0 {
		parts = append(parts, fmt.Sprintf("no longer accepts %s, and such tuples must be deleted first", nameList(kindNames(k.removed))))
	}
	return parts
}

// exprSentences describes how two expressions differ. It names the added and removed operands if the
// expressions have a similar structure, and otherwise falls back to a general statement. It does not say
// whether access widens or narrows, because that is known only after propagate has run.
func (d *differ) exprSentences(m member, old, new Expr, same bool) []string {
	if same {
		return []string{"is written differently but allows and denies the same subjects; only errors and missing context may be reported differently"}
	}
	od := &operandDiff{differ: d, typ: m.typ, oldExpr: old, newExpr: new}
	if out := od.describe(); len(out) > 0 {
		return out
	}
	now := d.new.defs[m.typ].describeSubjects(new)
	before := d.old.defs[m.typ].describeSubjects(old)
	return []string{fmt.Sprintf("allows a subject that %s; before, it allowed one that %s", now, before)}
}

// alternatives returns the operands of e if it is a union, and otherwise e itself.
func alternatives(e Expr) []Expr {
	if u, ok := e.(*Union); ok {
		return u.Children
	}
	return []Expr{e}
}

// conjuncts returns the operands of e if it is an intersection, and otherwise e itself.
func conjuncts(e Expr) []Expr {
	if u, ok := e.(*Intersection); ok {
		return u.Children
	}
	return []Expr{e}
}

// diffExprs compares two lists of expressions. It returns the removed and the added expressions, and the
// number that are in both lists.
func diffExprs(old, new []Expr) (removed, added []Expr, kept int) {
	subtract := func(a, b []Expr) []Expr {
		have := map[string]bool{}
		for _, e := range b {
			have[PrintExpr(e)] = true
		}
		return slices.DeleteFunc(slices.Clone(a), func(e Expr) bool { return have[PrintExpr(e)] })
	}
	removed, added = subtract(old, new), subtract(new, old)
	return removed, added, len(old) - len(removed)
}

// formatExprs describes each expression with a sentence in the given format. After the first few, it
// only says how many more there are.
func formatExprs(d *Definition, exprs []Expr, format string) []string {
	const maxLen = 5
	var out []string
	for i, e := range exprs {
		if i == maxLen {
			return append(out, fmt.Sprintf("and so on for %d more", len(exprs)-maxLen))
		}
		out = append(out, fmt.Sprintf(format, d.describeSubjects(e)))
	}
	return out
}

// describeSubjects describes the subjects that e grants, as a completion of the phrase "a subject that ...".
// The expression must belong to d.
func (d *Definition) describeSubjects(e Expr) string {
	switch e := e.(type) {
	case *Ref:
		return d.describeRef(e.Name)
	case *Arrow:
		if e.All {
			return fmt.Sprintf("has %s on all of its %s", e.Target, e.Tupleset)
		}
		names := e.Names()
		slices.Reverse(names)
		last := len(names) - 1
		text := "has " + names[0] + " on "
		for _, name := range names[1:last] {
			text += "the " + name + " of "
		}
		return text + "its " + names[last]
	case *Self:
		return "is the " + d.Name + " itself"
	case *This:
		return "is named in its tuples"
	case *Nil:
		return "is nobody"
	case *Union:
		var phrases []string
		for _, c := range e.Children {
			if operator(c) != "" {
				return "matches " + truncated(PrintExpr(e))
			}
			phrases = append(phrases, d.describeSubjects(c))
		}
		return truncated(strings.Join(phrases, " or "))
	}
	return "matches " + truncated(PrintExpr(e))
}

// describeRef returns "is name" for a relation of d, and "has name" for a permission.
func (d *Definition) describeRef(name string) string {
	for _, r := range d.Relations {
		if r.Name == name && !r.IsPermission() {
			return "is " + name
		}
	}
	return "has " + name
}

// truncated shortens text to 200 characters. The full expression is still available in Change.Before and
// Change.After.
func truncated(text string) string {
	const maxLen = 200
	if r := []rune(text); len(r) > maxLen {
		return string(r[:maxLen]) + "..."
	}
	return text
}

// sameExpr reports whether two versions of a relation have the same expression. Comparing the text is not
// enough, because the meaning of "self" depends on whether the schema has "use self".
func sameExpr(a, b *Relation) bool {
	return PrintExpr(a.Expr()) == PrintExpr(b.Expr()) && usesSelf(a.Expr()) == usesSelf(b.Expr())
}

func usesSelf(e Expr) bool {
	_, isSelf := e.(*Self)
	return isSelf || slices.ContainsFunc(Children(e), usesSelf)
}

// WriteChanges prints changes for people to read, grouped by definition. Each change is followed by its
// effects and by the old and the new text. If there are no changes, it says so.
func WriteChanges(w io.Writer, changes []Change) error {
	out := bufio.NewWriter(w)
	if len(changes) == 0 {
		fmt.Fprintln(out, "the schemas are equivalent")
	}
	heading := ""
	for i, c := range changes {
		h := "definition " + c.Type
		if c.Decl == DeclCaveat {
			h = "caveat " + c.Name
		}
		if h != heading {
			if i > 0 {
				fmt.Fprintln(out)
			}
			heading = h
			fmt.Fprintln(out, heading)
		}
		writeChange(out, &c)
	}
	return out.Flush()
}

func writeChange(out io.Writer, c *Change) {
	fmt.Fprintf(out, "  %v: %s\n", c.Kind, c.Text)
	for _, kind := range []ChangeKind{Widened, Narrowed, Changed} {
		var names []string
		for _, e := range c.Effects {
			if e.Kind == kind {
				names = append(names, e.Type+"#"+e.Name)
			}
		}
		if len(names) > 0 {
			fmt.Fprintf(out, "    also %v: %s\n", kind, strings.Join(names, ", "))
		}
	}
	if !c.Complete {
		fmt.Fprintln(out, "    too many permissions depend on this to list the effects")
	}
	for _, side := range []struct{ sign, text string }{{"-", c.Before}, {"+", c.After}} {
		for line := range strings.Lines(side.text) {
			fmt.Fprintf(out, "    %s %s\n", side.sign, strings.TrimSuffix(line, "\n"))
		}
	}
}
