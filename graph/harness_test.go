package graph

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// world is a test fixture: a compiled schema and a store with tuples.
type world struct {
	t     testing.TB
	store *store.Store
	graph *Graph
	rev   uint64
	now   int64

	limits Limits
}

// noon is the default time of the tests' queries.
var noon = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC).UnixNano()

// newWorld compiles schema and writes the tuples, which are given one per line.
func newWorld(t testing.TB, schema, tuples string) *world {
	t.Helper()
	w := &world{t: t, store: store.New(store.Options{}), now: noon}
	w.apply(store.Command{Kind: store.KindInit, ClusterID: "c", Tenant: "default"})
	w.graph = w.compile(schema)
	w.write(tuples)
	return w
}

func (w *world) compile(text string) *Graph {
	w.t.Helper()
	s, err := schema.Parse(text)
	if err != nil {
		w.t.Fatal(err)
	}
	if _, err := schema.Validate(s); err != nil {
		w.t.Fatal(err)
	}
	g, err := Compile(s, w.store.Symbols())
	if err != nil {
		w.t.Fatal(err)
	}
	return g
}

func (w *world) apply(c store.Command) {
	w.t.Helper()
	w.rev++
	e := store.Entry{Commands: []store.Command{c}}
	if err := w.store.Apply(w.rev, e.Append(nil))[0].Err(); err != nil {
		w.t.Fatal(err)
	}
}

// lines splits text into trimmed lines, and drops empty lines and comments.
func lines(text string) []string {
	var out []string
	for line := range strings.SplitSeq(text, "\n") {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "//") {
			out = append(out, line)
		}
	}
	return out
}

func parseTuples(t testing.TB, text string) []tuple.Tuple {
	t.Helper()
	return harness.Tuples(t, lines(text)...)
}

func (w *world) write(text string) {
	w.t.Helper()
	w.writeTuples(parseTuples(w.t, text), store.OpTouch)
}

func (w *world) writeTuples(tuples []tuple.Tuple, op store.Op) {
	w.t.Helper()
	const limit = 5000
	for len(tuples) > 0 {
		n := min(limit, len(tuples))
		var updates []store.Update
		for _, tp := range tuples[:n] {
			updates = append(updates, store.Update{Op: op, Tuple: tp})
		}
		w.apply(store.Command{Kind: store.KindWrite, Tenant: "default", Updates: updates})
		tuples = tuples[n:]
	}
}

func (w *world) view() store.View {
	w.t.Helper()
	v, err := w.store.View("default", 0)
	if err != nil {
		w.t.Fatal(err)
	}
	return v
}

// query parses a query of the form "object#permission@subject[,subject...] [json context]".
func (w *world) query(text string) *Query {
	w.t.Helper()
	text, args, _ := strings.Cut(text, " ")
	key, more, _ := strings.Cut(text, ",")
	tp, err := tuple.ParseTuple(key)
	if err != nil {
		w.t.Fatal(err)
	}
	q := &Query{Object: tp.Object, Permission: tp.Relation, Subjects: []tuple.Subject{tp.Subject}, Now: w.now, Limits: w.limits}
	for s := range strings.SplitSeq(more, ",") {
		if s != "" {
			sub, err := tuple.ParseSubject(s)
			if err != nil {
				w.t.Fatal(err)
			}
			q.Subjects = append(q.Subjects, sub)
		}
	}
	args = strings.TrimSpace(args)
	if args != "" {
		if q.Context, err = tuple.DecodeContext([]byte(args)); err != nil {
			w.t.Fatal(err)
		}
	}
	return q
}

func (w *world) runQuery(q *Query) (Result, error) {
	w.t.Helper()
	return w.graph.Check(context.Background(), w.view(), q)
}

// outcome formats a result or an error in the notation of the tests' tables.
func outcome(a Result, err error) string {
	switch {
	case err != nil:
		return "error: " + err.Error()
	case a.Decision == Conditional:
		return fmt.Sprintf("conditional %s", strings.Join(a.Missing, ","))
	}
	return a.Decision.String()
}

// expect checks the queries in a table, in which each line is "query = outcome". An outcome that ends
// in "..." matches as a prefix.
func (w *world) expect(table string) {
	w.t.Helper()
	for _, line := range lines(table) {
		text, want, ok := strings.Cut(line, " = ")
		if !ok {
			w.t.Fatalf("no outcome in %q", line)
		}
		got := outcome(w.runQuery(w.query(text)))
		if start, part := strings.CutSuffix(want, "..."); got != want && !(part && strings.HasPrefix(got, start)) {
			w.t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
