package scenario

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/graph/render"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// Objects lists the objects on which a subject has a permission.
func (d *Direct) Objects(at string, q graph.ObjectsQuery) (out []graph.Listed, err error) {
	v, g, err := d.view(at)
	if err != nil {
		return nil, err
	}
	q.Now = max(d.now, v.Time())
	_, err = g.ListObjects(context.Background(), v, &q, func(l graph.Listed) bool {
		out = append(out, l)
		return true
	})
	return out, err
}

// Subjects lists the subjects that have a permission on an object.
func (d *Direct) Subjects(at string, q graph.SubjectsQuery) (out []graph.Listed, err error) {
	v, g, err := d.view(at)
	if err != nil {
		return nil, err
	}
	q.Now = max(d.now, v.Time())
	_, err = g.ListSubjects(context.Background(), v, &q, func(l graph.Listed) bool {
		out = append(out, l)
		return true
	})
	return out, err
}

// Explain evaluates q and returns the explanation of its result as text.
func (d *Direct) Explain(at string, q graph.Query) (string, error) {
	v, g, err := d.view(at)
	if err != nil {
		return "", err
	}
	q.Now = max(d.now, v.Time())
	r, err := reason.Explain(context.Background(), g, v, &q)
	// A check that fails still has an explanation, which then describes the failure.
	if r.Root == nil {
		return "", err
	}
	var text strings.Builder
	err = r.WriteText(&text)
	return text.String(), err
}

// Expand returns the tree of a permission.
func (d *Direct) Expand(at string, q graph.ExpandQuery) (string, error) {
	v, g, err := d.view(at)
	if err != nil {
		return "", err
	}
	q.Now = max(d.now, v.Time())
	tree, _, err := g.Expand(context.Background(), v, &q)
	if err != nil {
		return "", err
	}
	var text strings.Builder
	err = render.Tree(&text, tree)
	return text.String(), err
}

// Changes describes the changes after the given position, as lines of text. It includes all schema changes,
// and the tuple changes that match f.
func (d *Direct) Changes(from string, f tuple.Filter) ([]string, error) {
	after, err := strconv.ParseUint(from, 10, 64)
	if err != nil {
		return nil, err
	}
	s, err := d.readable()
	if err != nil {
		return nil, err
	}
	const limit = 1_000_000 // more than any scenario writes
	revisions, _, err := s.Changes(tenant, 0, after, 0, limit)
	var lines []string
	for _, r := range revisions {
		chosen := slices.DeleteFunc(r.Tuples, func(c store.TupleChange) bool { return !f.Matches(c.Tuple) })
		if r.Schema || len(chosen) > 0 {
			lines = append(lines, changeLines(r.Schema, chosen)...)
		}
	}
	return lines, err
}

// changeLines formats the changes of one revision. The flag schema says whether the schema changed.
func changeLines(schema bool, changes []store.TupleChange) []string {
	lines := []string{"revision"}
	if schema {
		lines = append(lines, "  schema")
	}
	for _, c := range changes {
		sign := "  + "
		if c.Deleted {
			sign = "  - "
		}
		lines = append(lines, sign+c.Tuple.String())
	}
	return lines
}

// Diff describes the differences between the current schema and source.
func (d *Direct) Diff(source string) (string, error) {
	next, _, err := compile(source, d.store.Symbols())
	if err != nil {
		return "", err
	}
	old := &schema.Schema{}
	if _, g, err := d.view(""); err == nil {
		old = g.Schema()
	}
	changes, err := schema.Diff(context.Background().Err, old, next.Schema())
	if err != nil {
		return "", err
	}
	var text strings.Builder
	err = schema.WriteChanges(&text, changes)
	return text.String(), err
}
