package authz

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// The batch has more queries than fit into one call of the checker. Some are invalid, some have several
// subjects, and some have a context.
func TestBatchCheck_AgreesWithSingleChecks(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann", "doc:b#viewer@group:g#member", "group:g#member@user:bob", "doc:a#banned@user:bob", "doc:b#viewer@user:*",
		`doc:c#viewer@user:ann[near:{"most":5}]`)
	r := rand.New(rand.NewPCG(1, 2))
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	subject := func() tuple.Subject {
		return tuple.Subject{Type: pick("user", "user", "user", "group", "none"), ID: pick("ann", "bob", "new", "g", "*"), Relation: pick("", "", "", "member")}
	}
	qs := make([]Query, 5*checkBatchSize+3)
	for i := range qs {
		qs[i] = Query{
			Object:     tuple.Object{Type: pick("doc", "doc", "doc", "dok"), ID: pick("a", "b", "c", "new", "")},
			Permission: pick("view", "viewer", "none"), Subject: subject(),
		}
		for range r.IntN(8) / 6 {
			qs[i].Implied = append(qs[i].Implied, subject())
		}
		if r.IntN(3) == 0 {
			qs[i].Context = map[string]any{"distance": float64(r.IntN(9))}
		}
	}
	batch, err := w.BatchCheck(t.Context(), w.name, BatchRequest{Queries: qs})
	if err != nil {
		t.Fatal(err)
	}
	out := batch.Results
	decided := 0
	for i := range qs {
		want, wantErr := w.Check(t.Context(), w.name, CheckRequest{Query: qs[i]})
		if wantErr != nil {
			if reason := reasonOf(t, wantErr); out[i].Err == nil || reasonOf(t, out[i].Err) != reason {
				t.Errorf("%+v: %v together, want %v", qs[i], out[i].Err, wantErr)
			}
			continue
		}
		decided++
		if out[i].Err != nil || !cmp.Equal(out[i].Missing, want.Missing) || out[i].Decision != want.Decision {
			t.Errorf("%+v: %+v together, want %+v", qs[i], out[i], want)
		}
	}
	if decided < 10 {
		t.Errorf("only %d questions are decided", decided)
	}
}

// A sourceOf is a Source that calls onQuery whenever the age of its data is read.
type sourceOf struct {
	commitlog.Source
	onQuery func()
}

func (s sourceOf) LastContact() time.Duration {
	s.onQuery()
	return s.Source.LastContact()
}

// A query may be delayed for a long time, for example if the process is suspended. If it then finds that the
// data is fresh, it must not use a view that it chose before the delay.
func TestRefresh_ViewsAreNotOlderThanTheAgeThatWasChecked(t *testing.T) {
	w := newWorld(t)
	onQuery := func() {}
	r := NewReader(sourceOf{w.cluster, func() { onQuery() }}, DefaultTenant, w.checker, Options{Now: w.now})
	if err := r.Refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
	var token string
	onQuery = func() {
		onQuery = func() {}
		token = w.touch("doc:a#banned@user:ann")
	}
	if got, err := r.Token(t.Context(), Consistency{}); err != nil || got != token {
		t.Errorf("%v: the view lacks what was written before the age was checked", err)
	}
}

// A program that is older than the cluster may get a schema that it cannot compile.
func TestRefresh_CompilesABadSchemaOnce(t *testing.T) {
	w := newWorld(t)
	r := NewReader(w.cluster, DefaultTenant, w.checker, Options{Now: w.now})
	write := func(text string) {
		records := []store.RecordUpdate{{Key: store.SchemaRecord, Value: []byte(text)}}
		if text == "" {
			records[0].Key = importKey + "other"
		}
		if out, err := w.cluster.Propose(t.Context(), store.Command{Kind: store.KindWrite, Tenant: DefaultTenant, Records: records}); err != nil || out.Err() != nil {
			t.Fatal(err, out)
		}
	}
	write("from the future")
	first := r.Refresh(t.Context())
	write("")
	if again := r.Refresh(t.Context()); first == nil || again != first { //nolint:errorlint // the test wants the very same error
		t.Errorf("after a change: %v; before: %v", again, first)
	}
	write(docs)
	if err := r.Refresh(t.Context()); err != nil {
		t.Error(err)
	}
}
