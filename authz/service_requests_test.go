package authz

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/recordkind"
	"github.com/pemba-authz/pemba/tuple"
)

const docs = `
use expiration
definition user {}
definition group { relation member: user | group#member }
caveat near(distance int, most int) { distance <= most }
definition doc {
	relation viewer: user | user:* | group#member | user with near | user with expiration
	relation banned: user
	permission view = viewer - banned
}`

var ann = Caller{Name: "ann", Address: "127.0.0.1:1"}

// A world is a service on a real node, with the docs schema.
type world struct {
	*Service
	t testing.TB
	// name is the tenant that the helpers use. The default is DefaultTenant.
	name string
}

// in returns a world whose helpers use another tenant.
func (w *world) in(name string) *world { return &world{w.Service, w.t, name} }

// open returns the world's tenant for a caller who may do everything.
func (w *world) open() *Tenant { return w.openFor(w.t.Context()) }

// defaultTenant returns the default tenant of a service that belongs to no world.
func defaultTenant(t testing.TB, s *Service) *Tenant {
	return new(harness.Must(s.Tenant(t.Context(), "")))
}

// openFor returns the world's tenant for the caller of ctx.
func (w *world) openFor(ctx context.Context) *Tenant {
	return new(harness.Must(w.Tenant(ctx, w.name)))
}

func newWorld(t testing.TB) *world { return newWorldOf(t, cluster.Config{}) }

// newWorldOf returns a world whose node has the configuration c.
func newWorldOf(t testing.TB, c cluster.Config) *world {
	t.Helper()
	c.DataDir, c.Logger = t.TempDir(), slog.New(slog.NewTextHandler(io.Discard, nil))
	if c.FreeDisk == nil {
		c.MinFreeDisk = -1
	}
	node, err := cluster.Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	checker, err := check.New(check.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		checker.Close()
		recordkind.Check(t, node.Store())
		if err := node.Store().Verify(); err != nil {
			t.Error(err)
		}
		if err := node.Close(); err != nil {
			t.Error(err)
		}
	})
	w := &world{New(node, checker, Options{}), t, ""}
	w.schema(docs)
	return w
}

func (w *world) schema(source string) string {
	w.t.Helper()
	token, _, err := w.open().Schemas().Write(w.t.Context(), ann, WriteSchemaRequest{Source: source})
	if err != nil {
		w.t.Fatal(err)
	}
	return token
}

func updates(t testing.TB, op Op, texts ...string) []Update {
	t.Helper()
	var out []Update
	for _, text := range texts {
		tp, err := tuple.ParseTuple(text)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, Update{Op: op, Tuple: tp})
	}
	return out
}

func (w *world) touch(texts ...string) string {
	w.t.Helper()
	result, err := w.open().Write(w.t.Context(), ann, WriteRequest{Updates: updates(w.t, Touch, texts...)})
	if err != nil {
		w.t.Fatal(err)
	}
	return result.Token
}

func newCheckRequest(object, permission, subject string) CheckRequest {
	o, _ := tuple.ParseObject(object)
	s, _ := tuple.ParseSubject(subject)
	return CheckRequest{Query: Query{Object: o, Permission: permission, Subject: s}}
}

func (w *world) decide(r CheckRequest) string {
	w.t.Helper()
	a, err := w.Check(w.t.Context(), w.name, r)
	if err != nil {
		return reasonOf(w.t, err)
	}
	return a.Decision.String()
}

// reasonOf returns the reason of err, which must be an *Error that says what to do.
func reasonOf(t testing.TB, err error) string {
	t.Helper()
	var e *Error
	if !errors.As(err, &e) {
		t.Fatalf("not a domain error: %v", err)
	}
	if e.Message == "" || e.Reason == "" || strings.Contains(e.Error(), "\n") {
		t.Errorf("error without message or reason, or of several lines: %#v", e)
	}
	return harness.DetailedReason(e.Reason, e.ClientMetadata())
}

func TestCheck_EveryConsistency(t *testing.T) {
	w := newWorld(t)
	before := w.touch("doc:a#viewer@user:ann")
	r := newCheckRequest("doc:a", "view", "user:ann")
	after, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Delete, "doc:a#viewer@user:ann")})
	if err != nil {
		t.Fatal(err)
	}
	for want, c := range map[string]Consistency{
		"allowed": {Exactly, before}, "denied": {Exactly, after.Token},
		"denied ": {AtLeast, before}, "denied  ": {AtLeast, after.Token}, "denied   ": {Latest, ""}, "denied    ": {Any, ""},
	} {
		r.Consistency = c
		if got := w.decide(r); got != strings.TrimSpace(want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
	r.Consistency = Consistency{Exactly, before}
	if a, _ := w.Check(t.Context(), w.name, r); a.Token != before {
		t.Errorf("the answer at %s carries %s", before, a.Token)
	}
}

func TestCheck_LatestSeesEveryAcknowledgedWrite(t *testing.T) {
	w := newWorld(t)
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			for j := range 20 {
				subject := fmt.Sprintf("user:%d-%d", i, j)
				if _, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Create, "doc:a#viewer@"+subject)}); err != nil {
					t.Error(err)
					return
				}
				r := newCheckRequest("doc:a", "view", subject)
				r.Consistency.Mode = Latest
				if got := w.decide(r); got != "allowed" {
					t.Errorf("%s: %s", subject, got)
				}
			}
		})
	}
	wg.Wait()
}

func TestTokens_EachMisuseIsNamed(t *testing.T) {
	w, other := newWorld(t), newWorld(t)
	good := w.touch("doc:a#viewer@user:ann")
	p, err := consistencytoken.Parse(good)
	if err != nil {
		t.Fatal(err)
	}
	change := func(f func(p *consistencytoken.Position)) string {
		q := p
		f(&q)
		return q.String()
	}
	for token, want := range map[string]string{
		"":                                   "INVALID_CONSISTENCY_TOKEN",
		"x":                                  "INVALID_CONSISTENCY_TOKEN",
		good + "A":                           "INVALID_CONSISTENCY_TOKEN",
		strings.Repeat(good, 10):             "INVALID_CONSISTENCY_TOKEN",
		other.touch("doc:a#viewer@user:ann"): "CLUSTER_MISMATCH",
		change(func(p *consistencytoken.Position) { p.Incarnation++ }):       "CLUSTER_RESTORED",
		change(func(p *consistencytoken.Position) { p.Tenant++ }):            "TENANT_MISMATCH",
		change(func(p *consistencytoken.Position) { p.Revision += 1000 }):    "CONSISTENCY_TOKEN_IN_FUTURE",
		change(func(p *consistencytoken.Position) { p.Revision = p.Tenant }): "SCHEMA_NOT_FOUND",
		change(func(p *consistencytoken.Position) { p.Revision = 0 }):        "INVALID_CONSISTENCY_TOKEN",
	} {
		r := newCheckRequest("doc:a", "view", "user:ann")
		r.Consistency = Consistency{Exactly, token}
		if got := w.decide(r); got != want {
			t.Errorf("%.40q: %s, want %s", token, got, want)
		}
	}
	if _, err := w.cluster.Propose(t.Context(), store.Command{Kind: store.KindHorizon, Horizon: p.Revision + 1}); err != nil {
		t.Fatal(err)
	}
	w.touch("doc:a#viewer@user:bob")
	if _, err := w.cluster.Propose(t.Context(), store.Command{Kind: store.KindHorizon, Horizon: p.Revision + 1}); err != nil {
		t.Fatal(err)
	}
	r := newCheckRequest("doc:a", "view", "user:ann")
	r.Consistency = Consistency{Exactly, good}
	if got := w.decide(r); got != "CONSISTENCY_TOKEN_EXPIRED" {
		t.Error(got)
	}
	// At AtLeast, an old token is easy to satisfy. It is not an error.
	r.Consistency.Mode = AtLeast
	if got := w.decide(r); got != "allowed" {
		t.Error(got)
	}
}

func TestCheck_ErrorsAreNamed(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann[near:{\"most\":5}]")
	with := func(r CheckRequest, f func(r *CheckRequest)) CheckRequest {
		f(&r)
		return r
	}
	base := newCheckRequest("doc:a", "view", "user:ann")
	for want, r := range map[string]CheckRequest{
		"TYPE_NOT_FOUND":     newCheckRequest("dok:a", "view", "user:ann"),
		"RELATION_NOT_FOUND": newCheckRequest("doc:a", "vew", "user:ann"),
		"INVALID_FIELD":      newCheckRequest("doc:a", "view", "user:*"),
		"INVALID_CONTEXT":    with(base, func(r *CheckRequest) { r.Context = map[string]any{"distance": "far"} }),
		"SCHEMA_VIOLATION":   with(base, func(r *CheckRequest) { r.Contextual = []tuple.Tuple{updates(t, Touch, "doc:a#viewer@doc:b")[0].Tuple} }),
		"conditional":        base,
	} {
		if got := w.decide(r); got != strings.TrimSpace(want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	for name, want := range map[string]string{"nobody": "TENANT_NOT_FOUND", "no body": "TENANT_NOT_FOUND", "_iam": "TENANT_RESERVED"} {
		if got := w.in(name).decide(base); got != want {
			t.Errorf("tenant %q: got %s, want %s", name, got, want)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := w.Check(ctx, w.name, base); reasonOf(t, err) != "CANCELED" {
		t.Error(err)
	}
}

func TestWrite_ErrorsAreNamed(t *testing.T) {
	w := newWorld(t)
	token := w.touch("doc:a#viewer@user:ann")
	w.touch("doc:a#viewer@user:bob")
	filter := func(s string) tuple.Filter {
		f, err := tuple.ParseFilter(s)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	pre := func(p Precondition) WriteRequest {
		return WriteRequest{Updates: updates(t, Touch, "doc:b#viewer@user:ann"), Preconditions: []Precondition{p}}
	}
	id := uuid.Must(uuid.NewV7()).String()
	if _, err := w.open().Write(t.Context(), ann, WriteRequest{RequestID: id, Updates: updates(t, Touch, "doc:c#viewer@user:ann")}); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		reason, field string
		r             WriteRequest
	}{
		{"TUPLE_ALREADY_EXISTS", "updates[1].tuple", WriteRequest{Updates: updates(t, Create, "doc:b#viewer@user:x", "doc:a#viewer@user:ann")}},
		{"DUPLICATE_UPDATE", "updates[1].tuple", WriteRequest{Updates: updates(t, Touch, "doc:b#viewer@user:x", "doc:b#viewer@user:x")}},
		{"SCHEMA_VIOLATION", "updates[0].tuple.relation", WriteRequest{Updates: updates(t, Touch, "doc:b#view@user:x")}},
		{"SCHEMA_VIOLATION", "updates[0].tuple.subject", WriteRequest{Updates: updates(t, Touch, "doc:b#banned@user:*")}},
		{"SCHEMA_VIOLATION", "updates[0].tuple.caveat.context", WriteRequest{Updates: updates(t, Touch, `doc:b#viewer@user:x[near:{"most":"x"}]`)}},
		{"SCHEMA_VIOLATION", "updates[0].tuple.relation", WriteRequest{Updates: updates(t, Delete, "doc:b#viewed@user:x")}},
		{"PRECONDITION_FAILED", "preconditions[0]", pre(Precondition{Kind: TuplesExist, Filter: filter("doc:zzz")})},
		{"PRECONDITION_FAILED", "preconditions[0]", pre(Precondition{Kind: TuplesAbsent, Filter: filter("doc:a#viewer@user:ann")})},
		{"PRECONDITION_FAILED", "preconditions[0]",
			pre(Precondition{Kind: RelationUnchanged, Object: tuple.Object{Type: "doc", ID: "a"}, Relation: "viewer", Since: token})},
		{"TYPE_NOT_FOUND", "preconditions[0].filter.type", pre(Precondition{Kind: TuplesExist, Filter: filter("dok")})},
		{"INVALID_CONSISTENCY_TOKEN", "preconditions[0].since", pre(Precondition{Kind: SchemaUnchanged, Since: "x"})},
		{"REQUEST_ID_REUSED", "request_id", WriteRequest{RequestID: id, Updates: updates(t, Touch, "doc:d#viewer@user:ann")}},
		{"REQUEST_ID_EXPIRED", "request_id", WriteRequest{RequestID: "01890000-0000-7000-8000-000000000000", Updates: updates(t, Touch, "doc:d#viewer@user:ann")}},
		{"INVALID_FIELD", "request_id", WriteRequest{RequestID: "x", Updates: updates(t, Touch, "doc:d#viewer@user:ann")}},
	} {
		_, err := w.open().Write(t.Context(), ann, tt.r)
		var e *Error
		if reasonOf(t, err) != tt.reason || (errors.As(err, &e) && (e.Field != tt.field || e.Fix == "")) {
			t.Errorf("got %s at %q (%v), want %s at %q", e.Reason, e.Field, e, tt.reason, tt.field)
		}
	}
	if _, err := w.open().Write(t.Context(), ann, pre(Precondition{Kind: SchemaUnchanged, Since: token})); err != nil {
		t.Error(err)
	}
}

func TestWrite_ConcurrentReplacementsLeaveOne(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:first", "doc:a#viewer@group:eng#member", "doc:a#banned@user:ann")
	var movers sync.WaitGroup
	for i := range 8 {
		movers.Go(func() {
			for k := range 5 {
				r := WriteRequest{Updates: updates(t, Replace, fmt.Sprintf("doc:a#viewer@user:%d-%d", i, k))}
				if _, err := w.open().Write(t.Context(), ann, r); err != nil {
					t.Error(err)
				}
			}
		})
	}
	movers.Wait()
	if got := w.all(); len(got) != 2 || got[0] != "doc:a#banned@user:ann" || !strings.HasSuffix(got[1], "-4") {
		t.Errorf("left: %v", got)
	}
}

func TestWrite_ReplacesNoMoreThanACommandHolds(t *testing.T) {
	w := newWorld(t)
	var users []string
	for i := range store.MaxReplaced {
		users = append(users, fmt.Sprintf("doc:a#viewer@user:%d", i))
	}
	w.touch(users...)
	w.touch("doc:a#viewer@group:eng#member")
	_, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Replace, "doc:b#viewer@user:x", "doc:a#viewer@user:x")})
	var e *Error
	if reasonOf(t, err) != "LIMIT_EXCEEDED/replaced_tuples" ||
		(errors.As(err, &e) && (e.Code() != apierr.CodeFailedPrecondition || e.Field != "updates[1].tuple")) {
		t.Errorf("got %+v", e)
	}
}

// A write with an expiry in the past must be accepted, or the older grant would remain valid.
func TestWrite_PassedExpiryEndsAnOlderGrant(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann")
	if got := w.decide(newCheckRequest("doc:a", "viewer", "user:ann")); got != "allowed" {
		t.Fatal(got)
	}
	w.touch("doc:a#viewer@user:ann[expiration:2001-01-01T00:00:00Z]")
	if got := w.decide(newCheckRequest("doc:a", "viewer", "user:ann")); got != "denied" {
		t.Error(got)
	}
}

func TestWrite_SameRequestIDReturnsTheSameToken(t *testing.T) {
	w := newWorld(t)
	r := WriteRequest{RequestID: uuid.Must(uuid.NewV7()).String(), Updates: updates(t, Create, "doc:a#viewer@user:ann")}
	first, err := w.open().Write(t.Context(), ann, r)
	if err != nil {
		t.Fatal(err)
	}
	w.touch("doc:b#viewer@user:ann")
	again, err := w.open().Write(t.Context(), ann, r)
	if err != nil || again.Token != first.Token {
		t.Fatalf("%s, %v; want %s", again.Token, err, first.Token)
	}
}

func TestWriteSchema_RejectsToOrphanTuples(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:*")
	narrower := strings.Replace(docs, "user:* |", "", 1)
	_, _, err := w.open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: narrower})
	if reasonOf(t, err) != "SCHEMA_ORPHANS_TUPLES" || !strings.Contains(err.Error(), "1 stored tuple of doc#viewer: user:* (1), for example doc:a#viewer@user:*") {
		t.Fatal(err)
	}
	mayNotRead := WithPrivileges(t.Context(), &Privileges{Scopes: ScopeSchema})
	_, _, err = w.openFor(mayNotRead).Schemas().Write(mayNotRead, ann, WriteSchemaRequest{Source: narrower})
	if e := (*Error)(nil); !errors.As(err, &e) || strings.Contains(fmt.Sprint(e.Message, e.Metadata), "doc:a") {
		t.Errorf("without the scope read: %+v", e)
	}
	if _, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Delete, "doc:a#viewer@user:*")}); err != nil {
		t.Fatal(err)
	}
	w.schema(narrower)
	if _, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, "doc:a#viewer@user:*")}); reasonOf(t, err) != "SCHEMA_VIOLATION" {
		t.Fatal(err)
	}
}

func TestWriteSchema_IfUnchangedSince(t *testing.T) {
	w := newWorld(t)
	token := w.touch("doc:a#viewer@user:ann")
	second, _, err := w.open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: docs + "\n", IfUnchangedSince: token})
	if err != nil {
		t.Fatal(err)
	}
	outdated := WriteSchemaRequest{Source: docs, IfUnchangedSince: token}
	if _, _, err := w.open().Schemas().Write(t.Context(), ann, outdated); reasonOf(t, err) != "VERSION_CONFLICT/schema" {
		t.Fatal(err)
	}
	read, err := w.open().Schemas().Read(t.Context(), Consistency{Exactly, second})
	if err != nil || read.Source != docs+"\n" {
		t.Fatalf("%q, %v", read.Source, err)
	}
}

func TestWriteSchema_ReportsThePosition(t *testing.T) {
	w := newWorld(t)
	_, _, err := w.open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: "definition doc {\n\trelation viewer: usr\n}"})
	var e *Error
	if reasonOf(t, err) != "INVALID_SCHEMA" || !errors.As(err, &e) || e.Metadata["line"] != "2" || e.Value != "usr" {
		t.Fatalf("%#v", err)
	}
}

// Tuple writes race with schema writes. In the end, the current schema must allow every stored tuple.
func TestWrites_RaceWithSchemas(t *testing.T) {
	w := newWorld(t)
	narrower := strings.Replace(docs, "user:* |", "", 1)
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			for j := range 30 {
				text := fmt.Sprintf("doc:%d-%d#viewer@user:*", i, j)
				for _, op := range []Op{Touch, Delete} {
					_, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, op, text)})
					if err != nil && !slices.Contains([]string{"SCHEMA_VIOLATION", "CONCURRENT_CHANGE"}, reasonOf(t, err)) {
						t.Error(err)
					}
				}
			}
		})
	}
	wg.Go(func() {
		for j := range 60 {
			_, _, err := w.open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: []string{narrower, docs}[j%2]})
			if err != nil && !slices.Contains([]string{"SCHEMA_ORPHANS_TUPLES", "CONCURRENT_CHANGE"}, reasonOf(t, err)) {
				t.Error(err)
			}
		}
	})
	wg.Wait()
	v, err := w.cluster.Store().View(DefaultTenant, 0)
	if err != nil {
		t.Fatal(err)
	}
	g, _, err := w.open().graphOf(t.Context(), v)
	if err != nil {
		t.Fatal(err)
	}
	for tp := range v.Tuples(tuple.Filter{Type: "doc"}) {
		if err := g.CheckTuple(tp); err != nil {
			t.Errorf("%s is stored: %v", tp, err)
		}
	}
}

func TestWrite_RetryAfterASchemaChangeLearnsTheOutcome(t *testing.T) {
	w := newWorld(t)
	r := WriteRequest{RequestID: uuid.Must(uuid.NewV7()).String(), Updates: updates(t, Create, "doc:a#viewer@user:*")}
	first, err := w.open().Write(t.Context(), ann, r)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Delete, "doc:a#viewer@user:*")}); err != nil {
		t.Fatal(err)
	}
	w.schema(strings.Replace(docs, "user:* |", "", 1))
	again, err := w.open().Write(t.Context(), ann, r)
	if err != nil || again.Token != first.Token {
		t.Fatalf("%s, %v; want %s", again.Token, err, first.Token)
	}
}

// The schema changes between the validation of a write and its proposal.
func TestWrite_IsBoundToTheSchemaItWasValidatedAgainst(t *testing.T) {
	w := newWorld(t)
	c, err := w.open().writeCommand(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, "doc:a#viewer@user:*")})
	if err != nil {
		t.Fatal(err)
	}
	w.schema(strings.Replace(docs, "user:* |", "", 1))
	out, err := w.cluster.Propose(t.Context(), c)
	if err != nil || out.Code != store.CodeSchemaChanged {
		t.Fatalf("%v %v", out, err)
	}
}

func TestRead_SelectsLiveTuplesOfOneView(t *testing.T) {
	w := newWorld(t)
	past := unixnano.Format(time.Now().Add(-time.Hour).UnixNano())
	token := w.touch("doc:a#viewer@user:ann", "doc:a#viewer@user:old[expiration:"+past+"]", "doc:b#banned@user:ann")
	w.touch("doc:c#viewer@user:ann")
	reading, err := w.open().Read(t.Context(), ReadRequest{Filter: tuple.Filter{Type: "doc"}, Consistency: Consistency{Exactly, token}})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	if err := reading.Each(t.Context(), func(tp tuple.Tuple) bool { got = append(got, tp.String()); return true }); err != nil {
		t.Fatal(err)
	}
	slices.Sort(got)
	if diff := cmp.Diff([]string{"doc:a#viewer@user:ann", "doc:b#banned@user:ann"}, got); diff != "" {
		t.Fatal(diff)
	}
	if _, err := w.open().Read(t.Context(), ReadRequest{Filter: tuple.Filter{Type: "dok"}}); reasonOf(t, err) != "TYPE_NOT_FOUND" {
		t.Fatal(err)
	}
}

func TestBatchCheck_ItemsFailIndependently(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann")
	a, err := w.BatchCheck(t.Context(), w.name, BatchRequest{Queries: []Query{
		newCheckRequest("doc:a", "view", "user:ann").Query, newCheckRequest("doc:a", "view", "user:bob").Query, newCheckRequest("doc:a", "vew", "user:ann").Query,
	}})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, r := range a.Results {
		if r.Err != nil {
			got = append(got, reasonOf(t, r.Err))
		} else {
			got = append(got, r.Decision.String())
		}
	}
	if diff := cmp.Diff([]string{"allowed", "denied", "RELATION_NOT_FOUND"}, got); diff != "" {
		t.Fatal(diff)
	}
}

func FuzzParseToken(f *testing.F) {
	f.Add(consistencytoken.Position{Cluster: store.ClusterDigest("x"), Incarnation: 1, Tenant: 2, Revision: 3}.String())
	f.Fuzz(func(t *testing.T, s string) {
		if p, err := consistencytoken.Parse(s); err == nil && p.String() != s {
			t.Fatalf("%q is read as %+v, which is %q", s, p, p.String())
		}
	})
}
