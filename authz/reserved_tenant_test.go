package authz

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/tuple"
)

// newReservedTenant creates a reserved tenant whose schema has a relation for each word in
// the record "roles", initially viewer and editor.
func newReservedTenant(t testing.TB, w *world) *ReservedTenant {
	t.Helper()
	l := w.ReservedTenant("_test", reservedSchema)
	if err := l.Create(t.Context(), ann); err != nil {
		t.Fatal(err)
	}
	at := reservedView(t, l)
	if at.HasSchema() {
		t.Fatal("a schema before the first write of one")
	}
	commit(t, l, ReservedWrite{At: at, WriteSchema: true, Records: []RecordUpdate{{Key: "roles", Value: []byte("viewer editor")}}})
	return l
}

func reservedSchema(v ReservedView) (string, error) {
	roles, ok := v.Record("roles")
	if !ok {
		return "", errors.New("no roles")
	}
	var b strings.Builder
	b.WriteString("use expiration\ndefinition user {}\ndefinition thing {\n")
	for role := range strings.FieldsSeq(string(roles)) {
		fmt.Fprintf(&b, "relation r.%s: user | user with expiration\npermission %s = r.%s\n", role, role, role)
	}
	b.WriteString("}\n")
	return b.String(), nil
}

func reservedView(t testing.TB, rt *ReservedTenant) *ReservedView {
	t.Helper()
	at, err := rt.View(t.Context(), Consistency{})
	if err != nil {
		t.Fatal(err)
	}
	return &at
}

func commit(t testing.TB, rt *ReservedTenant, write ReservedWrite) string {
	t.Helper()
	token, err := rt.Commit(t.Context(), ann, write)
	if err != nil {
		t.Fatal(err)
	}
	return token
}

func keyOf(t testing.TB, text string) tuple.Key {
	t.Helper()
	tp, err := tuple.ParseTuple(text)
	if err != nil {
		t.Fatal(err)
	}
	return tp.Key()
}

func (v *ReservedView) decide(t testing.TB, permission, subject string) string {
	t.Helper()
	who, err := tuple.ParseSubject(subject)
	if err != nil {
		t.Fatal(err)
	}
	a, err := v.CheckSet(t.Context(), tuple.Object{Type: "thing", ID: "a"}, permission, []tuple.Subject{who})
	if err != nil {
		return reasonOf(t, err)
	}
	return a.Decision.String()
}

func TestReserved_CommitsOnlyIfRequirementsHold(t *testing.T) {
	w := newWorld(t)
	l := newReservedTenant(t, w)
	old := reservedView(t, l)
	const expired = "thing:a#r.viewer@user:late[expiration:2001-01-01T00:00:00Z]"
	commit(t, l, ReservedWrite{
		At: old, Updates: updates(t, Create, "thing:a#r.viewer@user:ann", expired),
		Records: []RecordUpdate{{Key: "x", Value: []byte("1")}},
	})
	now := reservedView(t, l)

	row := func(text string) Requirement { return Requirement{Kind: RelationUnmodified, Key: keyOf(t, text)} }
	for i, c := range []struct {
		at      *ReservedView
		require Requirement
		holds   bool
	}{
		{now, Requirement{Kind: RecordUnchanged, Record: "x"}, true},
		{old, Requirement{Kind: RecordUnchanged, Record: "x"}, false},
		{old, Requirement{Kind: RecordUnchanged, Record: "never"}, true},
		{now, Requirement{Kind: RecordIs, Record: "x", Value: []byte("1")}, true},
		{now, Requirement{Kind: RecordIs, Record: "x", Value: []byte("2")}, false},
		{now, Requirement{Kind: RecordIs, Record: "x"}, false},
		{now, Requirement{Kind: RecordIs, Record: "never"}, true},
		{now, Requirement{Kind: RecordIs, Record: "never", Value: []byte("1")}, false},
		{now, Requirement{Kind: TupleExists, Key: keyOf(t, "thing:a#r.viewer@user:ann")}, true},
		{now, Requirement{Kind: TupleExists, Key: keyOf(t, "thing:a#r.viewer@user:bob")}, false},
		{now, Requirement{Kind: TupleExists, Key: keyOf(t, "thing:a#r.editor@user:ann")}, false},
		{now, Requirement{Kind: TupleExists, Key: keyOf(t, expired)}, false},
		{now, Requirement{Kind: NoTuple, Filter: keyOf(t, "thing:a#r.viewer@user:bob").Filter()}, true},
		{now, Requirement{Kind: NoTuple, Filter: keyOf(t, "thing:a#r.viewer@user:ann").Filter()}, false},
		{now, Requirement{Kind: NoTuple, Filter: keyOf(t, expired).Filter()}, true},
		{now, row("thing:a#r.viewer@user:ann"), true},
		{old, row("thing:a#r.viewer@user:ann"), false},
		{old, row("thing:a#r.viewer@user:whoever"), false},
		{old, row("thing:a#r.editor@user:ann"), true},
	} {
		mark := fmt.Sprint("mark", i)
		_, err := l.Commit(t.Context(), ann, ReservedWrite{
			At:      c.at,
			Updates: updates(t, Touch, "thing:"+mark+"#r.viewer@user:ann"),
			Records: []RecordUpdate{{Key: mark, Value: []byte("1")}},
			Require: []Requirement{{Kind: RecordIs, Record: "never"}, c.require},
		})

		switch {
		case c.holds && err != nil:
			t.Errorf("%d: %+v: %v", i, c.require, err)
		case !c.holds && (err == nil || reasonOf(t, err) != "VERSION_CONFLICT/concurrent_update" || indexOf(err) != "1"):
			t.Errorf("%d: %+v: got %v, index %q", i, c.require, err, indexOf(err))
		}

		after := reservedView(t, l)
		_, recorded := after.Record(mark)
		if written := after.Has(keyOf(t, "thing:"+mark+"#r.viewer@user:ann")); written != c.holds || recorded != c.holds {
			t.Errorf("%d: %+v: tuple written %v, record %v", i, c.require, written, recorded)
		}
	}
}

func indexOf(err error) string {
	var e *Error
	errors.As(err, &e)
	if e == nil {
		return ""
	}
	return e.Metadata["index"]
}

func TestReserved_FirstSchemaIsWrittenOnce(t *testing.T) {
	w := newWorld(t)
	l := w.ReservedTenant("_test", reservedSchema)
	if _, err := l.View(t.Context(), Consistency{}); err == nil || reasonOf(t, err) != "TENANT_NOT_FOUND" {
		t.Errorf("before Found: %v", err)
	}
	for range 2 {
		if err := l.Create(t.Context(), ann); err != nil {
			t.Fatal(err)
		}
	}
	first := ReservedWrite{At: reservedView(t, l), WriteSchema: true, Records: []RecordUpdate{{Key: "roles", Value: []byte("viewer")}}}
	commit(t, l, first)
	if _, err := l.Commit(t.Context(), ann, first); err == nil || reasonOf(t, err) != "VERSION_CONFLICT/concurrent_update" || indexOf(err) != "" {
		t.Errorf("a second first schema: %v, index %q", err, indexOf(err))
	}
}

func TestReserved_NewSchemaIsCompiledOnce(t *testing.T) {
	w := newWorld(t)
	calls := 0
	l := w.ReservedTenant("_test", func(v ReservedView) (string, error) { calls++; return reservedSchema(v) })
	if err := l.Create(t.Context(), ann); err != nil {
		t.Fatal(err)
	}
	commit(t, l, ReservedWrite{At: reservedView(t, l), WriteSchema: true, Records: []RecordUpdate{{Key: "roles", Value: []byte("viewer")}}})
	before := reservedView(t, l)
	commit(t, l, ReservedWrite{At: before, Updates: updates(t, Create, "thing:a#r.viewer@user:ann")})
	if again := reservedView(t, l); again.graph != before.graph || calls != 1 {
		t.Errorf("%d schemas made without a change", calls)
	}
	commit(t, l, ReservedWrite{At: reservedView(t, l), WriteSchema: true, Records: []RecordUpdate{{Key: "roles", Value: []byte("viewer editor")}}})
	after := reservedView(t, l)
	commit(t, l, ReservedWrite{At: after, Updates: updates(t, Create, "thing:a#r.editor@user:bob")})
	after = reservedView(t, l)
	for want, got := range map[string]string{
		"allowed":            after.decide(t, "viewer", "user:ann"),
		"allowed ":           after.decide(t, "editor", "user:bob"),
		"denied":             after.decide(t, "editor", "user:ann"),
		"RELATION_NOT_FOUND": before.decide(t, "editor", "user:bob"),
	} {
		if strings.TrimSpace(want) != got {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	old, err := l.View(t.Context(), Consistency{Exactly, before.Token})
	if err != nil || old.graph != before.graph || calls != 2 {
		t.Errorf("an old view: %v, %d schemas made", err, calls)
	}
}

func TestReserved_WriteIsBoundToTheSchemaItWasDecidedAt(t *testing.T) {
	w := newWorld(t)
	l := newReservedTenant(t, w)
	old := reservedView(t, l)
	commit(t, l, ReservedWrite{
		At: old, WriteSchema: true, Records: []RecordUpdate{{Key: "roles", Value: []byte("editor")}}, RemovedRelations: []Relation{{"thing", "r.viewer"}},
	})
	_, err := l.Commit(t.Context(), ann, ReservedWrite{At: old, Updates: updates(t, Create, "thing:a#r.viewer@user:ann")})
	if err == nil || reasonOf(t, err) != "VERSION_CONFLICT/concurrent_update" {
		t.Errorf("got %v", err)
	}
	_, err = l.Commit(t.Context(), ann, ReservedWrite{At: reservedView(t, l), Updates: updates(t, Create, "thing:a#r.viewer@user:ann")})
	if err == nil || reasonOf(t, err) == "VERSION_CONFLICT/concurrent_update" {
		t.Errorf("a tuple that the schema does not allow: %v", err)
	}
}

func TestReserved_RemovesOnlyRelationsWithoutTuples(t *testing.T) {
	w := newWorld(t)
	l := newReservedTenant(t, w)
	drop := func() error {
		_, err := l.Commit(t.Context(), ann, ReservedWrite{
			At: reservedView(t, l), WriteSchema: true, RemovedRelations: []Relation{{"thing", "r.viewer"}},
			Records: []RecordUpdate{{Key: "roles", Value: []byte("editor")}},
		})
		return err
	}
	commit(t, l, ReservedWrite{At: reservedView(t, l), Updates: updates(t, Create, "thing:a#r.viewer@user:ann", "thing:a#r.editor@user:ann")})
	if err := drop(); err == nil || reasonOf(t, err) == "VERSION_CONFLICT/concurrent_update" {
		t.Errorf("while it is bound: %v", err)
	}
	at := reservedView(t, l)
	if got := at.decide(t, "viewer", "user:ann"); got != "allowed" {
		t.Errorf("after the refusal: %s", got)
	}
	commit(t, l, ReservedWrite{At: at, Updates: updates(t, Delete, "thing:a#r.viewer@user:ann")})
	if err := drop(); err != nil {
		t.Error(err)
	}
	at = reservedView(t, l)
	if got := at.decide(t, "viewer", "user:ann"); got != "RELATION_NOT_FOUND" {
		t.Errorf("after it went: %s", got)
	}
}

func TestReserved_OfRacingWritesOneWins(t *testing.T) {
	w := newWorld(t)
	l := newReservedTenant(t, w)
	commit(t, l, ReservedWrite{At: reservedView(t, l), Updates: updates(t, Create, "thing:a#r.editor@user:u0", "thing:a#r.editor@user:u1")})
	// Each of the two racing writes requires that the other's tuple remains.
	at := reservedView(t, l)
	errs := make([]error, 2)
	var racing sync.WaitGroup
	for i := range errs {
		racing.Go(func() {
			_, errs[i] = l.Commit(t.Context(), ann, ReservedWrite{
				At: at, Updates: updates(t, Delete, fmt.Sprintf("thing:a#r.editor@user:u%d", i)),
				Require: []Requirement{{Kind: RelationUnmodified, Key: keyOf(t, "thing:a#r.editor@user:u0")}},
			})
		})
	}
	racing.Wait()
	if (errs[0] == nil) == (errs[1] == nil) {
		t.Fatalf("got %v and %v", errs[0], errs[1])
	}
	for _, err := range errs {
		if err != nil && reasonOf(t, err) != "VERSION_CONFLICT/concurrent_update" {
			t.Error(err)
		}
	}
	left := slices.Collect(reservedView(t, l).Tuples(tuple.Filter{Type: "thing", ID: "a"}))
	if len(left) != 1 {
		t.Errorf("left: %v", left)
	}
}

// The ordinary Service rejects all requests for a reserved tenant.
func TestReserved_IsClosedToOthers(t *testing.T) {
	w := newWorld(t)
	l := newReservedTenant(t, w)
	token := commit(t, l, ReservedWrite{At: reservedView(t, l), Updates: updates(t, Create, "thing:a#r.viewer@user:ann")})
	thing, eve := tuple.Object{Type: "thing", ID: "a"}, tuple.Subject{Type: "user", ID: "eve"}
	q := Query{Object: thing, Permission: "viewer", Subject: eve}
	for name, call := range map[string]func(ctx context.Context) error{
		"check": func(ctx context.Context) error {
			_, err := w.Check(ctx, "_test", CheckRequest{Query: q})
			return err
		},
		"batch": func(ctx context.Context) error {
			_, err := w.BatchCheck(ctx, "_test", BatchRequest{Queries: []Query{q}})
			return err
		},
		"tenant": func(ctx context.Context) error { _, err := w.Tenant(ctx, "_test"); return err },
		"store":  func(ctx context.Context) error { _, err := w.OpenFGAStores().Open(ctx, "_test"); return err },
		"list objects": func(ctx context.Context) error {
			_, err := w.ListObjects(ctx, "_test", ListObjectsRequest{Type: "thing", Permission: "viewer", Subject: eve})
			return err
		},
		"list subjects": func(ctx context.Context) error {
			_, err := w.ListSubjects(ctx, "_test", ListSubjectsRequest{Object: thing, Permission: "viewer", Type: "user"})
			return err
		},
		"import": func(ctx context.Context) error {
			_, err := w.Import(ctx, ann, "_test", ImportRequest{})
			return err
		},
		"watch":         func(ctx context.Context) error { _, err := w.Watch(ctx, "_test", WatchRequest{}); return err },
		"create tenant": func(ctx context.Context) error { _, err := w.CreateTenant(ctx, ann, "_test"); return err },
		"delete tenant": func(ctx context.Context) error { return w.DeleteTenant(ctx, ann, "_test") },
	} {
		if err := call(t.Context()); err == nil || reasonOf(t, err) != "TENANT_RESERVED" {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := w.Check(t.Context(), w.name, CheckRequest{Query: q, Consistency: Consistency{Exactly, token}}); !hasReason(err, "TENANT_MISMATCH") {
		t.Errorf("with a layer's token: %v", err)
	}
	if n := len(slices.Collect(reservedView(t, l).Tuples(tuple.Filter{}))); n != 1 {
		t.Errorf("%d tuples", n)
	}
}

// After a restore, an equal record may mean a different schema.
func TestReserved_SchemaIsCompiledAgainAfterARestore(t *testing.T) {
	w, other := newWorld(t), newWorld(t)
	newReservedTenant(t, w)
	otherLayer := other.ReservedTenant("_test", reservedSchema)
	if err := otherLayer.Create(t.Context(), ann); err != nil {
		t.Fatal(err)
	}
	commit(t, otherLayer, ReservedWrite{At: reservedView(t, otherLayer), WriteSchema: true, Records: []RecordUpdate{{Key: "roles", Value: []byte("owner")}}})
	if got := reservedView(t, otherLayer).decide(t, "viewer", "user:ann"); got != "RELATION_NOT_FOUND" {
		t.Fatal(got)
	}
	other.restore(w)
	if got := reservedView(t, otherLayer).decide(t, "viewer", "user:ann"); got != "denied" {
		t.Errorf("got %s", got)
	}
}

func TestReserved_IsOpenedOnlyOnce(t *testing.T) {
	w := newWorld(t)
	newReservedTenant(t, w)
	defer func() {
		if recover() == nil {
			t.Error("opened twice")
		}
	}()
	w.ReservedTenant("_test", reservedSchema)
}

// All callers share one ReservedTenant, so each view must check the privileges of its own caller.
func TestReserved_ViewsCheckThePrivilegesOfEachCaller(t *testing.T) {
	w := newWorld(t)
	rt := newReservedTenant(t, w)
	for privileges, want := range map[*Privileges]string{
		{Tenants: []string{"*"}}:                         "TENANT_NOT_FOUND",
		{Tenants: []string{"*"}, IsServiceAccount: true}: "TENANT_NOT_FOUND",
		{Tenants: []string{"_test"}}:                     "",
		{}:                                               "",
	} {
		_, err := rt.View(WithPrivileges(t.Context(), privileges), Consistency{})
		w.wantReason(err, want)
	}
}

// The store limits the memory for request IDs per tenant, but all IAM organizations share one tenant. If
// their commands had request IDs, one organization could push out the IDs of another.
func TestReserved_CommitsUseNoRequestIDs(t *testing.T) {
	w := newWorld(t)
	rt := newReservedTenant(t, w)
	commit(t, rt, ReservedWrite{At: reservedView(t, rt), Updates: updates(t, Touch, "thing:a#r.viewer@user:ann")})
	if got := rt.tenant.log.Store().Stats().Requests; got != 0 {
		t.Errorf("got %d stored request IDs, want none", got)
	}
}
