package oracle

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// testCase is a question with everything that its answer depends on.
type testCase struct {
	schema   *schema.Schema
	tuples   []tuple.Tuple
	question graph.Question
}

// fails describes how walk and oracle differ, or returns "".
func (c testCase) fails(t testing.TB) string {
	if _, err := schema.Validate(c.schema); err != nil {
		return ""
	}
	s := store.New(store.Options{})
	g, err := graph.Compile(c.schema, s.Symbols())
	if err != nil {
		return ""
	}
	w, err := NewWorld(c.schema, c.tuples)
	if err != nil {
		return ""
	}
	write := store.Command{Kind: store.KindWrite, Tenant: tenant}
	for _, tp := range c.tuples {
		write.Updates = append(write.Updates, store.Update{Op: store.OpTouch, Tuple: tp})
	}
	e := store.Entry{Commands: []store.Command{{Kind: store.KindInit, ClusterID: "c", Tenant: tenant}, write}}
	s.Apply(1, e.Append(nil))
	got := ask(t, g, s, 1, c.question)
	if strings.Contains(got.Err, "not in the schema") {
		return "" // the reduction removed what the question needs
	}
	return disagreement(c.schema, Solve(w, &c.question), &c.question, got)
}

// reduce shrinks c while it fails and returns it as a scenario.
func reduce(t testing.TB, c testCase) string {
	if c.fails(t) == "" {
		return "(it does not fail on a store of its own)\n" + c.scenario("?")
	}
	why := class(c.fails(t))
	for smaller := true; smaller; {
		smaller = false
		for _, next := range c.steps() {
			if class(next.fails(t)) == why {
				c, smaller = next, true
				break
			}
		}
	}
	return c.scenario(c.fails(t))
}

// class removes the details of a failure that change during the reduction.
func class(why string) string {
	for _, cut := range []string{" [", "\""} {
		why, _, _ = strings.Cut(why, cut)
	}
	return why
}

// steps returns all cases that are slightly smaller than c.
func (c testCase) steps() []testCase {
	var out []testCase
	for i := range c.tuples {
		d := c
		d.tuples = slices.Delete(slices.Clone(c.tuples), i, i+1)
		out = append(out, d)
	}
	for i := range c.question.Contextual {
		d := c
		d.question.Contextual = slices.Delete(slices.Clone(c.question.Contextual), i, i+1)
		out = append(out, d)
	}
	for i := range c.question.Subjects {
		d := c
		d.question.Subjects = slices.Delete(slices.Clone(c.question.Subjects), i, i+1)
		if len(d.question.Subjects) > 0 {
			out = append(out, d)
		}
	}
	for _, s := range smallerSchemas(c.schema) {
		d := c
		d.schema = s
		out = append(out, d)
	}
	return out
}

// smallerSchemas returns variants of s without a definition, member, subject type or
// caveat, or with an expression replaced by a part of it. Invalid variants do not
// fail and are skipped.
func smallerSchemas(s *schema.Schema) []*schema.Schema {
	var out []*schema.Schema
	for i, d := range s.Definitions {
		out = append(out, withDefinition(s, i, nil))
		for j, r := range d.Relations {
			out = append(out, withRelation(s, i, j, nil))
			for k := range r.Types {
				n := *r
				n.Types = slices.Delete(slices.Clone(r.Types), k, k+1)
				out = append(out, withRelation(s, i, j, &n))
			}
			for _, e := range smallerExprs(r.Rewrite) {
				n := *r
				n.Rewrite = e
				out = append(out, withRelation(s, i, j, &n))
			}
		}
	}
	for i := range s.Caveats {
		n := *s
		n.Caveats = slices.Delete(slices.Clone(s.Caveats), i, i+1)
		out = append(out, &n)
	}
	return out
}

func withDefinition(s *schema.Schema, i int, d *schema.Definition) *schema.Schema {
	n := *s
	n.Order = nil
	n.Definitions = slices.Clone(s.Definitions)
	if d == nil {
		n.Definitions = slices.Delete(n.Definitions, i, i+1)
	} else {
		n.Definitions[i] = d
	}
	return &n
}

func withRelation(s *schema.Schema, i, j int, r *schema.Relation) *schema.Schema {
	d := *s.Definitions[i]
	d.Relations = slices.Clone(d.Relations)
	if r == nil {
		d.Relations = slices.Delete(d.Relations, j, j+1)
	} else {
		d.Relations[j] = r
	}
	return withDefinition(s, i, &d)
}

func smallerExprs(e schema.Expr) []schema.Expr {
	switch e := e.(type) {
	case *schema.Union:
		return append(slices.Clone(e.Children), smallerChildren(e.Children, func(c []schema.Expr) schema.Expr { return &schema.Union{Children: c} })...)
	case *schema.Intersection:
		return append(slices.Clone(e.Children), smallerChildren(e.Children, func(c []schema.Expr) schema.Expr { return &schema.Intersection{Children: c} })...)
	case *schema.Exclusion:
		out := []schema.Expr{e.Base, e.Minus}
		for _, b := range smallerExprs(e.Base) {
			out = append(out, &schema.Exclusion{Base: b, Minus: e.Minus})
		}
		for _, m := range smallerExprs(e.Minus) {
			out = append(out, &schema.Exclusion{Base: e.Base, Minus: m})
		}
		return out
	case *schema.Arrow:
		if e.All {
			return []schema.Expr{&schema.Arrow{Tupleset: e.Tupleset, Target: e.Target}, &schema.Nil{}}
		}
		return []schema.Expr{&schema.Nil{}}
	case *schema.Ref, *schema.Self:
		return []schema.Expr{&schema.Nil{}}
	}
	return nil
}

func smallerChildren(children []schema.Expr, with func([]schema.Expr) schema.Expr) []schema.Expr {
	var out []schema.Expr
	for i, c := range children {
		if len(children) > 2 {
			out = append(out, with(slices.Delete(slices.Clone(children), i, i+1)))
		}
		for _, s := range smallerExprs(c) {
			n := slices.Clone(children)
			n[i] = s
			out = append(out, with(n))
		}
	}
	return out
}

// scenario returns c as a file for internal/testing/scenario. Its flag -rewrite adds the
// expected output.
func (c testCase) scenario(why string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "# %s\n\nschema\n%s----\n\nwrite\n", why, schema.Print(c.schema))
	for _, t := range c.tuples {
		fmt.Fprintln(&b, t)
	}
	q := c.question
	fmt.Fprintf(&b, "----\n\ntime %s\n----\n\ncheck\n", tuple.FormatTime(q.Now))
	for _, t := range q.Contextual {
		fmt.Fprintf(&b, "contextual %s\n", t)
	}
	fmt.Fprintf(&b, "%s#%s@", q.Object, q.Permission)
	for i, s := range q.Subjects {
		if i > 0 {
			b.WriteByte(' ')
		}
		b.WriteString(s.String())
	}
	if len(q.Context) > 0 {
		data, _ := json.Marshal(q.Context)
		fmt.Fprintf(&b, " %s", data)
	}
	b.WriteString("\n----\n")
	return b.String()
}
