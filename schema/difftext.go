package schema

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"strings"
)

// String returns a text such as "doc#view: wider".
func (e Effect) String() string { return fmt.Sprintf("%s#%s: %v", e.Type, e.Name, e.Kind) }

// String returns one line: the kind of change and its description.
func (c Change) String() string { return c.Kind.String() + ": " + c.Text }

// line returns the source of r without comments and type annotations.
func (r *Relation) line() string {
	bare := *r
	bare.Expected = nil
	return declKindOf(r).String() + " " + quoteName(r.Name) + bare.body()
}

// printDefinition returns d without comments and with partials expanded.
func printDefinition(d *Definition) string {
	bare := &Definition{Name: d.Name}
	for _, r := range d.Relations {
		copied := *r
		copied.Doc, copied.Expected = nil, nil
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

func caveatSentence(was, is *Caveat) string {
	what := "has another expression"
	if fmt.Sprint(paramTypes(was)) != fmt.Sprint(paramTypes(is)) {
		what = "has other parameters"
	} else if was.OpenFGA != is.OpenFGA {
		what = `follows other rules because of "use openfga"`
	}
	return fmt.Sprintf("caveat %s %s, which affects all tuples that have this caveat", is.Name, what)
}

// sentence describes the change of m for people.
func (d *differ) sentence(m member, was, is *Relation, kinds kindChange, own direction, same bool) string {
	var parts []string
	if was.IsPermission() != is.IsPermission() {
		parts = append(parts, fmt.Sprintf("was a %v and is now a %v", declKindOf(was), declKindOf(is)))
	} else {
		parts = append(parts, kindSentences(m, kinds)...)
		if !sameExpr(was, is) {
			parts = append(parts, d.exprSentences(m, was.Expr(), is.Expr(), own, same)...)
		}
	}
	return fmt.Sprintf("%s#%s: %s", m.typ, m.name, strings.Join(parts, "; "))
}

func kindSentences(m member, k kindChange) []string {
	var parts []string
	if len(k.added) > 0 {
		text := "now also accepts " + nameList(kindNames(k.added))
		for _, t := range k.added {
			switch {
			case t.Wildcard:
				text += fmt.Sprintf("; one tuple can now make every %s %s", t.Type, m.name)
			case t.Relation != "":
				text += fmt.Sprintf("; one tuple can now make all subjects with %s on a %s %s", t.Relation, t.Type, m.name)
			}
		}
		parts = append(parts, text)
	}
	if len(k.removed) > 0 {
		parts = append(parts, fmt.Sprintf("no longer accepts %s, and such tuples must be deleted first", nameList(kindNames(k.removed))))
	}
	return parts
}

// exprSentences describes the difference of two expressions, if their structure is
// similar.
func (d *differ) exprSentences(m member, was, is Expr, own direction, same bool) []string {
	if same {
		return []string{"is written differently but allows and denies the same subjects; only errors and missing context may be reported differently"}
	}
	if out := sentences(d.old.defs[m.typ], d.new.defs[m.typ], was, is); len(out) > 0 {
		return out
	}
	switch own {
	case wider:
		return []string{"is wider: no subject loses it, some may gain it"}
	case narrower:
		return []string{"is narrower: no subject gains it, some may lose it"}
	}
	return []string{fmt.Sprintf("allows a subject that %s, instead of one that %s", d.new.defs[m.typ].describeSubjects(is), d.old.defs[m.typ].describeSubjects(was))}
}

// sentences compares the outermost operators. It returns nil if they are too
// different.
func sentences(before, now *Definition, was, is Expr) []string {
	if _, none := is.(*Nil); none {
		return []string{"no subject has it any more"}
	}
	if _, none := was.(*Nil); none {
		return formatExprs(now, []Expr{is}, "a subject that %s gains it; before, no subject had it")
	}
	wasBase, wasMinus := parts(was)
	isBase, isMinus := parts(is)
	if len(wasMinus)+len(isMinus) > 0 {
		removed, added, _ := diffExprs(wasMinus, isMinus)
		out := slices.Concat(formatExprs(before, removed, "a subject that %s is no longer excluded"), formatExprs(now, added, "a subject that %s loses it"))
		switch {
		case PrintExpr(wasBase) == PrintExpr(isBase):
			return out
		case len(out) > 0:
			return nil
		}
		return sentences(before, now, wasBase, isBase)
	}
	if removed, added, kept := diffExprs(conjuncts(was), conjuncts(is)); kept > 0 {
		return slices.Concat(formatExprs(now, added, "a subject keeps it only if it also %s"), formatExprs(before, removed, "it is no longer required that a subject %s"))
	}
	if removed, added, kept := diffExprs(alternatives(was), alternatives(is)); kept > 0 {
		return slices.Concat(formatExprs(now, added, "a subject that %s gains it"), formatExprs(before, removed, "it is no longer enough that a subject %s"))
	}
	return nil
}

// parts splits e at its last exclusion: the base, and the excluded alternatives.
func parts(e Expr) (base Expr, minus []Expr) {
	if x, ok := e.(*Exclusion); ok {
		return x.Base, alternatives(x.Minus)
	}
	return e, nil
}

func alternatives(e Expr) []Expr {
	if u, ok := e.(*Union); ok {
		return u.Children
	}
	return []Expr{e}
}

func conjuncts(e Expr) []Expr {
	if u, ok := e.(*Intersection); ok {
		return u.Children
	}
	return []Expr{e}
}

// diffExprs returns the elements that only one of two lists has, and the number of
// common ones.
func diffExprs(was, is []Expr) (removed, added []Expr, kept int) {
	only := func(a, b []Expr) []Expr {
		have := map[string]bool{}
		for _, e := range b {
			have[PrintExpr(e)] = true
		}
		return slices.DeleteFunc(slices.Clone(a), func(e Expr) bool { return have[PrintExpr(e)] })
	}
	removed, added = only(was, is), only(is, was)
	return removed, added, len(was) - len(removed)
}

// formatExprs formats the first few expressions.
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

// describeSubjects describes the subjects of an expression of d, for use in a sentence.
func (d *Definition) describeSubjects(e Expr) string {
	switch e := e.(type) {
	case *Ref:
		return d.has(e.Name)
	case *Arrow:
		if e.All {
			return fmt.Sprintf("has %s on all of its %s", e.Target, e.Tupleset)
		}
		return fmt.Sprintf("has %s on its %s", e.Target, e.Tupleset)
	case *Self:
		return "is the " + d.Name + " itself"
	case *This:
		return "is named in its tuples"
	case *Nil:
		return "is nobody"
	case *Union:
		var all []string
		for _, c := range e.Children {
			if operator(c) != "" {
				return "matches " + truncated(PrintExpr(e))
			}
			all = append(all, d.describeSubjects(c))
		}
		return truncated(strings.Join(all, " or "))
	}
	return "matches " + truncated(PrintExpr(e))
}

func (d *Definition) has(name string) string {
	for _, r := range d.Relations {
		if r.Name == name && !r.IsPermission() {
			return "is " + name
		}
	}
	return "has " + name
}

// truncated shortens long text. Before and After hold the full text.
func truncated(text string) string {
	const maxLen = 200
	if r := []rune(text); len(r) > maxLen {
		return string(r[:maxLen]) + "..."
	}
	return text
}

func sameExpr(a, b *Relation) bool { return PrintExpr(a.Expr()) == PrintExpr(b.Expr()) }

// WriteChanges prints changes for people, grouped by definition, with old and new
// text and effects. If there are no changes, it says so.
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
	if c.Truncated {
		fmt.Fprintln(out, "    too many permissions depend on this to list the effects")
	}
	for _, side := range []struct{ sign, text string }{{"-", c.Before}, {"+", c.After}} {
		for line := range strings.Lines(side.text) {
			fmt.Fprintf(out, "    %s %s\n", side.sign, strings.TrimSuffix(line, "\n"))
		}
	}
}
