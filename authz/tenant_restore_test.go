package authz

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/tuple"
)

// restored holds the tuples of a tenant to restore. One has expired, one is a ban, and the last was
// written when its caveat had a different parameter.
var restored = []string{
	"doc:a#viewer@user:*", "doc:a#viewer@user:ann[expiration:2020-01-02T15:04:05Z]", "doc:a#banned@user:ben",
	`doc:b#viewer@user:ann[near:{"most":5}]`, `doc:b#viewer@user:ben[near:{"floor":2}]`,
}

func (w *world) beginRestore(source string) {
	w.t.Helper()
	if err := w.BeginRestore(w.t.Context(), ann, RestoreRequest{Tenant: "old", Source: source, Schema: docs}); err != nil {
		w.t.Fatal(err)
	}
}

// loadRestored imports the first n tuples of restored.
func (w *world) loadRestored(n int) {
	w.t.Helper()
	i, err := w.Import(w.t.Context(), ann, "old", ImportRequest{ID: "s1", Resume: true, Restoring: true})
	if err != nil {
		w.t.Fatal(err)
	}
	done, _ := i.Progress()
	for k := int(done); k < n; k++ {
		if err := i.Add(w.t.Context(), uint64(k+1), tuplesOf(updates(w.t, Touch, restored[k]))); err != nil {
			w.t.Fatal(err)
		}
		if _, err := i.Next(w.t.Context()); err != nil {
			w.t.Fatal(err)
		}
	}
	i.Close()
	if n == len(restored) {
		if err := i.Finish(w.t.Context()); err != nil {
			w.t.Fatal(err)
		}
	}
}

func (w *world) finishRestore(source string, tuples int) (token, reason string) {
	w.t.Helper()
	token, err := w.FinishRestore(w.t.Context(), ann, RestoreEnd{Tenant: "old", Source: source, Tuples: int64(tuples)})
	if err != nil {
		return "", reasonOf(w.t, err)
	}
	return token, ""
}

// queries calls every method that reads or writes a tenant, and returns the reason of each error.
func (w *world) queries(tenant string) map[string]string {
	ctx, token := w.t.Context(), w.own.tokenAt(1, w.cluster.Store().Revision())
	check := newCheckRequest("doc:a", "view", "user:ben")
	tn, openErr := w.Tenant(ctx, tenant)
	all := tuple.Filter{Type: "doc"}

	calls := map[string]func() error{
		"check": func() error { _, err := w.Check(ctx, tenant, check); return err },
		"list objects": func() error {
			_, err := w.ListObjects(ctx, tenant, ListObjectsRequest{Type: "doc", Permission: "view", Subject: check.Subject})
			return err
		},
		"latest": func() error {
			r := check
			r.Consistency.Mode = Latest
			_, err := w.Check(ctx, tenant, r)
			return err
		},
		"at a token": func() error {
			r := check
			r.Consistency = Consistency{AtLeast, token}
			_, err := w.Check(ctx, tenant, r)
			return err
		},
		"permissions": func() error { _, err := w.ListPermissions(ctx, tenant, check, Include{}); return err },
		"watch":       func() error { _, err := w.Watch(ctx, tenant, WatchRequest{}); return err },
		"import":      func() error { _, err := w.Import(ctx, ann, tenant, ImportRequest{}); return err },
		"create":      func() error { _, err := w.CreateTenant(ctx, ann, tenant); return err },
	}

	ofTenant := map[string]func() error{
		"explain": func() error { _, err := tn.Explain(ctx, ExplainRequest{CheckRequest: check}); return err },
		"expand": func() error {
			return tn.Expand(ctx, ExpandRequest{Object: check.Object, Permission: "view"}, func(*Expansion) error { return nil })
		},
		"evaluator": func() error {
			_, err := tn.Evaluator(ctx, ModelSelector{}, Consistency{})
			return err
		},
		"read":    func() error { _, err := tn.Read(ctx, ReadRequest{Filter: all}); return err },
		"export":  func() error { _, err := tn.Export(ctx, ann, ReadRequest{}); return err },
		"schema":  func() error { _, err := tn.Schemas().Read(ctx, Consistency{}); return err },
		"history": func() error { _, err := tn.Schemas().History(ctx, Consistency{}); return err },
		"write": func() error {
			_, err := tn.Write(ctx, ann, WriteRequest{Updates: updates(w.t, Touch, "doc:a#viewer@user:ben")})
			return err
		},
		"write schema": func() error {
			_, _, err := tn.Schemas().Write(ctx, ann, WriteSchemaRequest{Source: docs})
			return err
		},
		"delete": func() error {
			return tn.DeleteMatching(ctx, ann, DeleteMatchingRequest{Filter: all}, func(Deletion) error { return nil })
		},
	}
	if openErr != nil {
		ofTenant = map[string]func() error{"open": func() error { return openErr }}
	}
	maps.Copy(calls, ofTenant)

	reasons := map[string]string{}
	for name, call := range calls {
		if err := call(); err == nil {
			reasons[name] = "answered"
		} else {
			reasons[name] = reasonOf(w.t, err)
		}
	}
	return reasons
}

// A tenant that may still lack its bans must not serve any request, under either of its names. The restore is
// interrupted after each step and then resumed.
func TestRestore_ServesNothingUntilComplete(t *testing.T) {
	w := newWorld(t)
	closed := func() {
		t.Helper()
		for tenant, want := range map[string]string{"old": "TENANT_RESTORING", tenantname.Name("old").Restoring(): "TENANT_RESERVED"} {
			for call, got := range w.queries(tenant) {
				if got != want {
					t.Errorf("%s of %s: %s, want %s", call, tenant, got, want)
				}
			}
		}
		if got, err := w.Restoring(t.Context()); err != nil || !slices.Equal(got, []string{"old"}) {
			t.Errorf("restoring %v", got)
		}
		if got, err := w.Restoring(WithPrivileges(t.Context(), &Privileges{Tenants: []string{"shop"}})); err != nil || got != nil {
			t.Errorf("another tenant's caller sees %v", got)
		}
	}

	for n := range len(restored) {
		w.beginRestore("s1")
		w.loadRestored(n)
		closed()
		if _, reason := w.finishRestore("s1", len(restored)); reason != "INVALID_STATE/restore_incomplete" {
			t.Errorf("finish with %d tuples: %s", n, reason)
		}
	}

	w.loadRestored(len(restored))
	closed()
	token, reason := w.finishRestore("s1", len(restored))
	if reason != "" {
		t.Fatal(reason)
	}
	if again, reason := w.finishRestore("s1", len(restored)); again != token || reason != "" {
		t.Errorf("finish again: %s %s", again, reason)
	}

	page, err := w.Audit(t.Context(), audit.Query{Tenant: "old"})
	if err != nil || len(page.Records) != 1 || page.Records[0].Kind != audit.CreateTenant || page.Records[0].Caller != ann.Name {
		t.Errorf("the audit trail of the new tenant: %+v, %v", page, err)
	}

	r := newCheckRequest("doc:a", "view", "user:ben")
	r.Consistency = Consistency{Exactly, token}
	if got := w.in("old").decide(r); got != "denied" {
		t.Errorf("the banned user: %s", got)
	}
	r.Subject.ID = "ann"
	if w.in("old").decide(r) != "allowed" {
		t.Error("nobody else may view")
	}

	v, err := w.cluster.Store().View("old", 0)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for tp := range v.Tuples(tuple.Filter{}) {
		got = append(got, tp.String())
	}
	if diff := cmp.Diff(restored, got); diff != "" {
		t.Error(diff)
	}

	if history, err := w.in("old").open().Schemas().History(t.Context(), Consistency{}); err != nil || len(history.Versions) != 1 {
		t.Errorf("got the schema history %+v and the error %v, want one version", history, err)
	}
	if got, err := w.Restoring(t.Context()); err != nil || got != nil {
		t.Errorf("restoring %v", got)
	}
}

func TestRestore_Rejects(t *testing.T) {
	w := newWorld(t)
	w.beginRestore("s1")
	if _, err := w.CreateTenant(t.Context(), ann, "taken"); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		tenant, source, schema, want string
	}{
		{"taken", "s1", docs, "TENANT_ALREADY_EXISTS"},
		{DefaultTenant, "s1", docs, "TENANT_ALREADY_EXISTS"},
		{"_iam", "s1", docs, "TENANT_RESERVED"},
		{tenantname.Name("old").Restoring(), "s1", docs, "TENANT_RESERVED"},
		{"", "s1", docs, "MISSING_FIELD"},
		{"a/b", "s1", docs, "INVALID_FIELD"},
		{"old", "s2", docs, "INVALID_STATE/restore_conflict"},
		{"new", "", docs, "INVALID_FIELD"},
		{"new", "a b", docs, "INVALID_FIELD"},
		{"new", "s1", "definition", "INVALID_SCHEMA"},
	} {
		err := w.BeginRestore(t.Context(), ann, RestoreRequest{Tenant: c.tenant, Source: c.source, Schema: c.schema})
		if err == nil || reasonOf(t, err) != c.want {
			t.Errorf("begin %s from %s: %v, want %s", c.tenant, c.source, err, c.want)
		}
	}
	for _, year := range []int{-1, 0, 10000} {
		info := &OpenFGAStoreInfo{Name: "shop", Created: time.Date(year, 6, 1, 0, 0, 0, 0, time.UTC)}
		err := w.BeginRestore(t.Context(), ann, RestoreRequest{Tenant: "new", Source: "s1", OpenFGAStore: info})
		if err == nil || reasonOf(t, err) != "INVALID_FIELD" {
			t.Errorf("a store from the year %d: %v, want INVALID_FIELD", year, err)
		}
	}
	if _, reason := w.finishRestore("s2", 0); reason != "INVALID_STATE/restore_conflict" {
		t.Errorf("finish with other data: %s", reason)
	}
	for tenant, want := range map[string]string{"taken": "INVALID_STATE/restore_conflict", "none": "TENANT_NOT_FOUND"} {
		if _, err := w.FinishRestore(t.Context(), ann, RestoreEnd{Tenant: tenant, Source: "s1"}); err == nil || reasonOf(t, err) != want {
			t.Errorf("finish %s: %v, want %s", tenant, err, want)
		}
	}
	if _, err := w.Import(t.Context(), ann, "taken", ImportRequest{Restoring: true}); err == nil || reasonOf(t, err) != "TENANT_NOT_FOUND" {
		t.Errorf("import into a tenant that is not being restored: %v", err)
	}
}

func TestRestore_CanBeDeleted(t *testing.T) {
	w := newWorld(t)
	w.beginRestore("s1")
	w.loadRestored(2)
	if err := w.DeleteTenant(t.Context(), ann, "old"); err != nil {
		t.Fatal(err)
	}
	if err := w.DeleteTenant(t.Context(), ann, "old"); err == nil || reasonOf(t, err) != "TENANT_NOT_FOUND" {
		t.Errorf("delete again: %v", err)
	}
	w.beginRestore("s2")
	w.loadRestored(len(restored))
	if _, reason := w.finishRestore("s2", len(restored)); reason != "" {
		t.Error(reason)
	}
}

// A caller that is limited to some tenants can restore one of them, but no other tenant.
func TestRestore_ByACallerWithSomeTenants(t *testing.T) {
	w := newWorld(t)
	w.beginRestore("s1")
	for tenants, want := range map[string]string{"shop": "TENANT_NOT_FOUND", "old": ""} {
		ctx := WithPrivileges(t.Context(), &Privileges{Scopes: AllScopes, Tenants: []string{tenants}})
		i, err := w.Import(ctx, ann, "old", ImportRequest{ID: "s1", Restoring: true})
		if want != "" {
			if err == nil || reasonOf(t, err) != want || strings.Contains(err.Error(), "_") {
				t.Errorf("import with tenants=%s: %v", tenants, err)
			}
			continue
		}
		if err != nil {
			t.Fatalf("import with tenants=%s: %v", tenants, err)
		}
		if err := i.Finish(ctx); err != nil {
			t.Error(err)
		}
		if _, err := w.FinishRestore(ctx, ann, RestoreEnd{Tenant: "old", Source: "s1"}); err != nil {
			t.Errorf("finish with tenants=%s: %v", tenants, err)
		}
	}
}
