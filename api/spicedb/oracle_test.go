package spicedb

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// TestOracle_AgreesOnRandomSchemas compares the API's results with a reference implementation. The
// environment variables PEMBA_SIM and PEMBA_SEED set the duration and the first seed.
func TestOracle_AgreesOnRandomSchemas(t *testing.T) {
	now := random.Begin + 5*int64(time.Second)
	f := open(t, func() int64 { return now }, guard.Config{})
	first, duration := harness.Simulation(t)
	seen := map[string]int{}
	seeds := uint64(40)
	if testing.Short() {
		seeds = 15
	}
	for seed, start := first, time.Now(); seed < first+seeds || time.Since(start) < duration; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			r, tenant := rand.New(rand.NewPCG(seed, 0)), fmt.Sprint("t", seed)
			w := &world{fixture: *f, now: now, seen: seen}
			w.t, w.ctx = t, metadata.NewOutgoingContext(t.Context(), metadata.Pairs("authorization", "Bearer all", guard.TenantHeader, tenant))
			harness.Must(f.service.CreateTenant(w.ctx, authz.Caller{}, tenant))
			s := random.Schema(r, random.Everything)
			w.World = harness.Must(oracle.NewWorld(s, random.Tuples(r, s, 80, false)))
			w.writeSchema(schema.Print(s))
			w.touch(w.Tuples)
			w.compareReads()
			w.context = random.Context(r, s)
			w.protoContext = protoValue(w.context).GetStructValue()
			w.compareSubject(random.Subject(r, s))
			w.compareSubjects(s.Definitions[0].Name)
		})
	}
	for _, what := range []string{"allowed", "denied", "conditional", "error", "excluded denied", "later page"} {
		// Only the default seeds of a full run are sure to reach the rare cases.
		if seen[what] == 0 && first == 1 && !testing.Short() {
			t.Errorf("no case has had %s", what)
		}
	}
}

// A world is a tenant with a random schema and random tuples. All its checks use the same caveat context.
type world struct {
	fixture
	*oracle.World
	now          int64
	context      map[string]any
	protoContext *structpb.Struct
	seen         map[string]int
}

func (w *world) solve(subject tuple.Subject) oracle.Table {
	return oracle.Solve(w.World, &graph.Query{Subjects: []tuple.Subject{subject}, Context: w.context, Now: w.now})
}

// atoms returns every relation of every object.
func (w *world) atoms() (all []oracle.Atom) {
	for _, d := range w.Schema.Definitions {
		for _, r := range d.Relations {
			for _, o := range random.Objects(d.Name) {
				all = append(all, oracle.Atom{Object: o, Relation: r.Name})
			}
		}
	}
	return all
}

var (
	checkValues = map[v1.CheckPermissionResponse_Permissionship]oracle.Value{0: oracle.Failed, 1: oracle.Denied, 2: oracle.Allowed, 3: oracle.Conditional}
	listValues  = map[v1.LookupPermissionship]oracle.Value{1: oracle.Allowed, 2: oracle.Conditional}
)

// compareSubject compares the checks, traces and lists for one subject with the reference implementation's
// results.
func (w *world) compareSubject(subject tuple.Subject) {
	table, atoms := w.solve(subject), w.atoms()
	request := &v1.CheckBulkPermissionsRequest{}
	for _, a := range atoms {
		request.Items = append(request.Items,
			&v1.CheckBulkPermissionsRequestItem{Resource: protoObject(a.Object), Permission: a.Relation, Subject: protoSubject(subject), Context: w.protoContext})
	}
	for _, request.WithTracing = range []bool{false, true} {
		for i, p := range harness.Must(w.CheckBulkPermissions(w.ctx, request)).GetPairs() {
			got := checkValues[p.GetItem().GetPermissionship()]
			w.seen[got.String()]++
			if got != table[atoms[i]].Value() {
				w.t.Fatalf("got %v, want %v", p, table[atoms[i]].Value())
			}
			if trace := p.GetItem().GetDebugTrace().GetCheck(); request.WithTracing && got != oracle.Failed {
				w.compareTrace(trace, table)
			}
		}
	}
	for objects := range slices.Chunk(atoms, len(random.Objects(""))) {
		w.compareResources(objects, subject, table)
	}
}

func (w *world) compareTrace(s *v1.CheckDebugTrace, table oracle.Table) {
	got, want := checkValues[v1.CheckPermissionResponse_Permissionship(s.GetResult())], table[oracle.Atom{
		Object: objectOf(s.GetResource()), Relation: s.GetPermission(),
	}].Value()
	if got != want || (got == oracle.Conditional && len(s.GetCaveatEvaluationInfo().GetPartialCaveatInfo().GetMissingRequiredContext()) == 0) {
		w.t.Fatalf("got the step %v, want %v", s, want)
	}
	for _, below := range s.GetSubProblems().GetTraces() {
		w.compareTrace(below, table)
	}
}

// compareResources compares LookupResources with the reference implementation's results for objects, which
// all have the same type and relation.
func (w *world) compareResources(objects []oracle.Atom, subject tuple.Subject, table oracle.Table) {
	r := &v1.LookupResourcesRequest{
		ResourceObjectType: objects[0].Object.Type, Permission: objects[0].Relation, Subject: protoSubject(subject), Context: w.protoContext,
	}
	all, err := readAll(w.LookupResources(w.ctx, r))
	got := map[string]oracle.Value{}
	for _, m := range all {
		got[m.GetResourceObjectId()] = listValues[m.GetPermissionship()]
	}
	canFail := false
	for a, bounds := range table {
		if a.Object.Type != r.ResourceObjectType || a.Relation != r.Permission {
			continue
		}
		v, isListed := got[a.Object.ID]
		canFail = canFail || bounds.Value() == oracle.Failed
		if v != bounds.Value() && (isListed || err == nil) {
			w.t.Fatalf("%v: %v is %v, want %v", r, a, v, bounds.Value())
		}
	}
	if len(got) != len(all) || (err != nil) != canFail {
		w.t.Fatalf("%v: got %v, %v", r, all, err)
	}
	if err == nil && len(all) > 1 {
		comparePages(w, all, func(limit uint32, after *v1.Cursor) ([]*v1.LookupResourcesResponse, error) {
			r.OptionalLimit, r.OptionalCursor = limit, after
			return readAll(w.LookupResources(w.ctx, r))
		})
	}
}

// comparePages reads pages until one is empty.
func comparePages[M interface {
	proto.Message
	GetAfterResultCursor() *v1.Cursor
}](w *world, all []M, page func(limit uint32, after *v1.Cursor) ([]M, error)) {
	for _, limit := range []int{1, 2, 7} {
		var after *v1.Cursor
		for rest := all; ; w.seen["later page"]++ {
			got := harness.Must(page(uint32(limit), after))
			if !slices.EqualFunc(got, rest[:min(limit, len(rest))], func(a, b M) bool { return proto.Equal(a, b) }) {
				w.t.Fatalf("a page of %d is %v, want the start of %v", limit, got, rest)
			}
			if len(got) == 0 {
				break
			}
			rest, after = rest[len(got):], got[len(got)-1].GetAfterResultCursor()
		}
	}
}

func (w *world) compareReads() {
	r := &v1.ReadRelationshipsRequest{RelationshipFilter: &v1.RelationshipFilter{OptionalResourceIdPrefix: "b"}}
	var got, want []string
	all := harness.Must(readAll(w.ReadRelationships(w.ctx, r)))
	for _, m := range all {
		got = append(got, harness.Must(tupleOf("", 0, m.GetRelationship())).Key().String())
	}
	for _, t := range w.Tuples {
		if t.Object.ID[0] == 'b' && !unixnano.HasPassed(t.ExpireTime, w.now) {
			want = append(want, t.Key().String())
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		w.t.Fatalf("read %v, want %v", got, want)
	}
	comparePages(w, all, func(limit uint32, after *v1.Cursor) ([]*v1.ReadRelationshipsResponse, error) {
		r.OptionalLimit, r.OptionalCursor = limit, after
		return readAll(w.ReadRelationships(w.ctx, r))
	})
}

// compareSubjects checks that LookupSubjects agrees with the reference implementation for each subject of a
// type.
func (w *world) compareSubjects(typ string) {
	tables := map[string]oracle.Table{}
	for _, o := range append(random.Objects(typ), tuple.Object{ID: "nobody"}) {
		tables[o.ID] = w.solve(tuple.Subject{Type: typ, ID: o.ID})
	}
	for _, a := range w.atoms() {
		all, err := readAll(w.LookupSubjects(w.ctx,
			&v1.LookupSubjectsRequest{Resource: protoObject(a.Object), Permission: a.Relation, SubjectObjectType: typ, Context: w.protoContext}))
		listed, excluded, canFail := map[string]oracle.Value{}, map[string]oracle.Value{}, false
		for _, m := range all {
			listed[m.GetSubject().GetSubjectObjectId()] = listValues[m.GetSubject().GetPermissionship()]
			for _, e := range m.GetExcludedSubjects() {
				excluded[e.GetSubjectObjectId()] = map[oracle.Value]oracle.Value{
					oracle.Allowed: oracle.Denied, oracle.Conditional: oracle.Conditional,
				}[listValues[e.GetPermissionship()]]
			}
		}
		for id, table := range tables {
			byWildcard, want := listed[tuple.Wildcard], table[a].Value()
			if v, ok := excluded[id]; ok {
				byWildcard = v
				w.seen["excluded "+v.String()]++
			}
			canFail = canFail || want == oracle.Failed
			if err == nil && max(listed[id], byWildcard) != want {
				w.t.Fatalf("%v: %s is %v by the oracle, but the list is %v", a, id, want, all)
			}
		}
		if (err != nil) != canFail {
			w.t.Fatalf("%v: got %v, %v", a, all, err)
		}
	}
}
