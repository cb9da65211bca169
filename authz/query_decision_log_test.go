package authz

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/tuple"
)

func newRandom(t *testing.T) *rand.Rand {
	seed := rand.Uint64()
	t.Log("seed", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

// randomUpdate returns an update that writes or deletes a tuple of the docs schema. Its expiry, if it
// has one, is shortly after now.
func randomUpdate(t *testing.T, r *rand.Rand, now int64) []Update {
	doc, user, group := fmt.Sprint("doc:", r.IntN(3)), fmt.Sprint("user:", r.IntN(4)), fmt.Sprint("group:", r.IntN(2))
	texts := []string{
		doc + "#viewer@" + user + "[expiration:" + unixnano.Format(now+r.Int64N(200)) + "]", doc + "#viewer@" + user + `[near:{"most":5}]`,
		doc + "#viewer@" + group + "#member", doc + "#banned@" + user, group + "#member@" + user,
	}
	return updates(t, []Op{Touch, Delete}[r.IntN(2)], texts[r.IntN(len(texts))])
}

func allQueries() (qs []Query) {
	near, _ := tuple.DecodeContext([]byte(`{"distance":1}`))
	for i := range 24 {
		qs = append(qs, newCheckRequest(fmt.Sprint("doc:", i%3), "view", fmt.Sprint("user:", i%4)).Query)
		if i >= 12 {
			qs[i].Context = near
		}
	}
	return qs
}

func TestDecisionLog_LinesAgreeWithTheOracleAndWithExplain(t *testing.T) {
	w, r := newWorld(t), newRandom(t)
	var out strings.Builder
	// Each reading advances the clock by a nanosecond, so that tuples expire between checks.
	var now atomic.Int64
	now.Store(time.Now().Add(time.Hour).UnixNano())
	log := decisionlog.New(&out, decisionlog.Config{Context: true})
	w.Service = New(w.cluster, w.checker, Options{DecisionLog: log, Now: func() int64 { return now.Add(1) }})

	var readers sync.WaitGroup
	for range 40 {
		readers.Go(func() {
			if _, err := w.BatchCheck(t.Context(), w.name, BatchRequest{Queries: allQueries()}); err != nil {
				t.Error(err)
			}
			for _, q := range allQueries() {
				if _, err := w.Check(t.Context(), w.name, CheckRequest{Query: q}); err != nil {
					t.Error(err)
				}
			}
		})
		if _, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: randomUpdate(t, r, now.Load())}); err != nil {
			t.Fatal(err)
		}
	}
	readers.Wait()
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}

	lines := map[string]uint64{}
	for l, err := range decisionlog.Read(strings.NewReader(out.String()), "log", func(w string) { t.Error(w) }) {
		at := Consistency{Mode: Exactly, Token: l.Token}
		p, viewErr := w.in(l.Tenant).open().Evaluator(t.Context(), ModelSelector{}, at)
		if err := cmp.Or(err, viewErr); err != nil {
			t.Fatal(err)
		}

		reference, err := oracle.NewWorld(p.Schema(), slices.Collect(p.view.Tuples(tuple.Filter{})))
		if err != nil {
			t.Fatal(err)
		}
		values, _ := tuple.DecodeContext([]byte(cmp.Or(l.Context, "{}")))
		table := oracle.Solve(reference, &graph.Query{
			Object: l.Object, Permission: l.Permission, Subjects: []tuple.Subject{l.Subject}, Context: values, Now: l.Time.UnixNano(),
		})

		e, err := w.open().Explain(t.Context(), ExplainRequest{Time: l.Time.UnixNano(),
			CheckRequest: CheckRequest{Query: Query{Object: l.Object, Permission: l.Permission, Subject: l.Subject, Context: values}, Consistency: at}})
		if err != nil {
			t.Fatal(err)
		}
		if want := table[oracle.Atom{Object: l.Object, Relation: l.Permission}].Value().String(); l.Decision != want || outcomes[e.Decision].String() != want {
			t.Fatalf("%+v: the oracle says %s, Explain %v", l, want, e.Decision)
		}
		lines[l.Decision]++
	}

	total := uint64(0)
	for decision, n := range w.Checks() {
		total += n
		if n != lines[decision] {
			t.Errorf("%s: counted %d, logged %d", decision, n, lines[decision])
		}
	}
	if total != 40*48 {
		t.Errorf("counted %d checks", total)
	}
}

func TestDecisionLog_RecordsChecksThatGetNoView(t *testing.T) {
	w := newWorld(t)
	qs := allQueries()[:2]
	batch := BatchRequest{Queries: qs}
	tests := map[string]struct {
		call func(*Service) error
		want int
	}{
		"Check": {func(s *Service) error {
			_, err := s.Check(t.Context(), "absent", CheckRequest{Query: qs[0]})
			return err
		}, 1},
		"Check of a tenant that is not a store": {func(s *Service) error {
			_, err := s.Check(t.Context(), DefaultTenant, CheckRequest{Model: ModelSelector{RequireOpenFGAStore: true}, Query: qs[0]})
			return err
		}, 1},
		"BatchCheck": {func(s *Service) error {
			_, err := s.BatchCheck(t.Context(), "absent", batch)
			return err
		}, 2},
		"TraceBatch": {func(s *Service) error {
			_, err := s.TraceBatch(t.Context(), "absent", batch, func(Trace) {})
			return err
		}, 2},
	}
	for name, tt := range tests {
		var out strings.Builder
		log := decisionlog.New(&out, decisionlog.Config{})
		s := New(w.cluster, w.checker, Options{DecisionLog: log})
		if got := reasonOf(t, tt.call(s)); got != "TENANT_NOT_FOUND" {
			t.Errorf("%s: got the reason %s, want TENANT_NOT_FOUND", name, got)
		}
		if err := log.Close(); err != nil {
			t.Fatal(err)
		}
		logged, counted := strings.Count(out.String(), "TENANT_NOT_FOUND"), int(s.Checks()["error"])
		if logged != tt.want || counted != tt.want {
			t.Errorf("%s: logged %d failures and counted %d, want %d", name, logged, counted, tt.want)
		}
	}
}

func TestDecisionLog_RecordsListsThatGetNoView(t *testing.T) {
	w := newWorld(t)
	check := CheckRequest{Query: allQueries()[0]}
	for name, call := range map[string]func(*Service) (any, error){
		"ListObjects of a tenant that is not a store": func(s *Service) (any, error) {
			return s.ListObjects(t.Context(), DefaultTenant, ListObjectsRequest{Model: ModelSelector{RequireOpenFGAStore: true}})
		},
		"ListSubjects": func(s *Service) (any, error) {
			return s.ListSubjects(t.Context(), "absent", ListSubjectsRequest{})
		},
		"ListPermissions": func(s *Service) (any, error) { return s.ListPermissions(t.Context(), "absent", check, Include{}) },
		"ListActions":     func(s *Service) (any, error) { return s.ListActions(t.Context(), "absent", check, "") },
	} {
		var out strings.Builder
		log := decisionlog.New(&out, decisionlog.Config{})
		_, err := call(New(w.cluster, w.checker, Options{DecisionLog: log}))
		if got := reasonOf(t, err); got != "TENANT_NOT_FOUND" {
			t.Errorf("%s: got the reason %s, want TENANT_NOT_FOUND", name, got)
		}
		if err := log.Close(); err != nil {
			t.Fatal(err)
		}
		if got := strings.Count(out.String(), "TENANT_NOT_FOUND"); got != 1 {
			t.Errorf("%s: logged %d failures, want 1", name, got)
		}
	}
}

func TestDiffChecks_EqualsTheDifferencesOfTwoTenants(t *testing.T) {
	draft := strings.NewReplacer("viewer - banned", "viewer\n permission read = view", "<= most", "> most").Replace(docs)
	w, other, r := newWorld(t), newWorld(t), newRandom(t)
	other.schema(draft)
	qs := append(allQueries(), newCheckRequest("doc:0", "read", "user:0").Query, newCheckRequest("doc:0", "unknown", "user:0").Query)

	diff := func(source string) (indexes []int) {
		// The first call has no time, so it compares only one query, and the loop must continue from there.
		for first := 0; first < len(qs); {
			d, err := w.open().Schemas().DiffChecks(t.Context(), DiffChecksRequest{
				Source: source, Queries: qs[first:], Contextual: make([][]tuple.Tuple, len(qs)), Timeout: time.Duration(first) * time.Minute,
			})
			if err != nil {
				t.Error(err)
				return nil
			}
			for _, d := range d.Differences {
				indexes = append(indexes, first+d.Index)
			}
			first += d.Compared
		}
		return indexes
	}

	for range 20 {
		var during sync.WaitGroup
		during.Go(func() {
			if got := diff(docs); got != nil {
				t.Errorf("an unchanged schema changes %v", got)
			}
		})

		update := randomUpdate(t, r, time.Now().Add(time.Hour).UnixNano())
		var results [2][]BatchItemResult
		for i, w := range []*world{w, other} {
			_, writeErr := w.open().Write(t.Context(), ann, WriteRequest{Updates: update})
			a, err := w.BatchCheck(t.Context(), w.name, BatchRequest{Queries: qs, Consistency: Consistency{Mode: Latest}})
			results[i] = a.Results
			if cmp.Or(writeErr, err) != nil {
				t.Fatal(writeErr, err)
			}
		}
		during.Wait()

		var want []int
		for i, a := range results[0] {
			if b := results[1][i]; a.Decision != b.Decision || (a.Err == nil) != (b.Err == nil) {
				want = append(want, i)
			}
		}
		if got := diff(draft); !slices.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
}
