package scenario

import (
	"bytes"
	"context"
	"fmt"
	"strconv"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

const tenant = "default"

// Direct is an Engine that runs commands directly on a store, without a node or an API.
type Direct struct {
	// Evaluate evaluates a check. By default it calls g.Check. Tests replace it to try other evaluators.
	Evaluate func(g *graph.Graph, v store.View, q *graph.Query) (graph.Result, error)
	// Restored exercises snapshots. Before every read, the engine snapshots its store and reads from a
	// restored copy.
	Restored bool

	store *store.Store
	// graphs caches the compiled graph of each schema text.
	graphs map[string]*graph.Graph
	now    int64
}

// NewDirect returns an engine without a schema.
func NewDirect() *Direct {
	d := &Direct{store: store.New(store.Options{}), graphs: map[string]*graph.Graph{}, now: Begin.UnixNano()}
	d.Evaluate = func(g *graph.Graph, v store.View, q *graph.Query) (graph.Result, error) {
		return g.Check(context.Background(), v, q)
	}
	_, err := d.apply(store.Command{Kind: store.KindInit, ClusterID: "scenario", ClusterSecret: make([]byte, 32), Tenant: tenant})
	if err != nil {
		panic(err)
	}
	return d
}

// SetTime sets the engine's clock, in Unix nanoseconds.
func (d *Direct) SetTime(now int64) { d.now = now }

// apply applies c to the store and returns the new revision as a position.
func (d *Direct) apply(c store.Command) (string, error) {
	c.Tenant = tenant
	c.Time = d.now
	rev := d.store.Revision() + 1
	e := store.Entry{Commands: []store.Command{c}}
	if err := c.Validate(); err != nil {
		return "", err
	}
	if err := d.store.Apply(rev, e.Append(nil))[0].Err(); err != nil {
		return "", err
	}
	return strconv.FormatUint(rev, 10), nil
}

// view returns a view of the store at a position, and the compiled schema of that view.
func (d *Direct) view(at string) (store.View, *graph.Graph, error) {
	rev := uint64(0)
	if at != "" {
		rev, _ = strconv.ParseUint(at, 10, 64)
	}
	s, err := d.readable()
	if err != nil {
		return store.View{}, nil, err
	}
	v, err := s.View(tenant, rev)
	if err != nil {
		return v, nil, err
	}
	source, _, ok := v.Record(store.SchemaRecord)
	if !ok {
		return v, nil, fmt.Errorf("there is no schema")
	}
	if g := d.graphs[string(source)]; g != nil {
		return v, g, nil
	}
	g, _, err := compile(string(source), v.Symbols())
	d.graphs[string(source)] = g
	return v, g, err
}

// readable returns the store to read from, which is a restored copy if d.Restored is set.
func (d *Direct) readable() (*store.Store, error) {
	if !d.Restored {
		return d.store, nil
	}
	var file bytes.Buffer
	if _, err := d.store.Capture().WriteTo(&file); err != nil {
		return nil, err
	}
	clear(d.graphs) // the new store has different symbols
	s := store.New(store.Options{})
	return s, s.Restore(&file)
}

func compile(source string, symbols *store.Symbols) (*graph.Graph, []schema.Warning, error) {
	s, err := schema.Parse(source)
	if err != nil {
		return nil, nil, err
	}
	warnings, err := schema.Validate(s)
	if err != nil {
		return nil, nil, err
	}
	g, err := graph.Compile(s, symbols)
	return g, warnings, err
}

// Schema writes a schema and returns its position and warnings. It fails if the new schema removes something
// that stored tuples still use. The unchecked flag skips that test.
func (d *Direct) Schema(source string, unchecked bool) (string, []string, error) {
	g, warnings, err := compile(source, d.store.Symbols())
	if err != nil {
		return "", nil, err
	}
	c := store.Command{Kind: store.KindWrite, Records: []store.RecordUpdate{{Key: store.SchemaRecord, Value: []byte(source)}}}
	if _, old, err := d.view(""); err == nil && !unchecked {
		c.Empty = old.Removed(g)
	}
	var texts []string
	for _, w := range warnings {
		texts = append(texts, "warning: "+w.String())
	}
	at, err := d.apply(c)
	return at, texts, err
}

// Write changes tuples after validating them against the schema.
func (d *Direct) Write(updates []store.Update, pre []store.Precondition, since []string) (string, error) {
	_, g, err := d.view("")
	if err != nil {
		return "", err
	}
	for _, u := range updates {
		if u.Op == store.OpDelete {
			continue
		}
		if err := g.CheckTuple(u.Tuple); err != nil {
			return "", err
		}
	}
	for i := range pre {
		pre[i].Since, _ = strconv.ParseUint(since[i], 10, 64)
	}
	return d.apply(store.Command{Kind: store.KindWrite, Updates: updates, Preconditions: pre})
}

// Check evaluates q at the given position. For tuple expiry, the current time is the later of the engine's
// clock and the revision's time.
func (d *Direct) Check(at string, q graph.Query) (graph.Result, error) {
	v, g, err := d.view(at)
	if err != nil {
		return graph.Result{}, err
	}
	q.Now = max(d.now, v.Time())
	return d.Evaluate(g, v, &q)
}

// Read returns the unexpired tuples that match f at a position.
func (d *Direct) Read(at string, f tuple.Filter) ([]tuple.Tuple, error) {
	v, _, err := d.view(at)
	if err != nil {
		return nil, err
	}
	var out []tuple.Tuple
	for t := range v.Tuples(f) {
		if !unixnano.HasPassed(t.ExpireTime, max(d.now, v.Time())) {
			out = append(out, t)
		}
	}
	return out, nil
}
