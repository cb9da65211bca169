package authz

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func TestPrivileges_MayUse(t *testing.T) {
	for _, c := range []struct {
		patterns, yes, no string
	}{
		{"", "default shop _iam", ""},
		{"shop", "shop", "default shop2 sho Shop _iam"},
		{"shop-*,acme", "shop- shop-a acme", "shop acme2 _iam"},
		{"*", "default shop", "_iam"},
		{"_iam", "_iam", "default _iam2"},
		{"_*", "", "_iam _"},
	} {
		r := &Privileges{}
		if c.patterns != "" {
			r.Tenants = strings.Split(c.patterns, ",")
		}
		for texts, want := range map[string]bool{c.yes: true, c.no: false} {
			for _, tenant := range strings.Fields(texts) {
				if r.MayUse(tenant) != want {
					t.Errorf("%q reaches %q: %v", c.patterns, tenant, !want)
				}
			}
		}
	}
	if nobody := (*Privileges)(nil); !nobody.MayUse("_iam") || !nobody.May(AllScopes) {
		t.Error("nil is restricted")
	}
}

// Every method treats a tenant that the caller may not use like a tenant that does not exist.
func TestPrivileges_ForeignTenantsDoNotExist(t *testing.T) {
	w := newWorld(t)
	token := w.touch("doc:a#viewer@user:ann")
	limited := WithPrivileges(t.Context(), &Privileges{Scopes: AllScopes, Tenants: []string{"shop*"}})
	if _, err := w.CreateTenant(limited, ann, "shop"); err != nil {
		t.Fatal(err)
	}

	w.tenant("bank", docs)
	page, err := w.ListObjects(t.Context(), "bank", ListObjectsRequest{Type: "doc", Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"}, Limit: 1})
	if err != nil {
		t.Fatal(err)
	}
	cursor := page.Cursor()

	check := func(c Consistency) func(context.Context, string) error {
		return func(ctx context.Context, tenant string) error {
			r := newCheckRequest("doc:a", "view", "user:ann")
			r.Consistency = c
			_, err := w.Check(ctx, tenant, r)
			return err
		}
	}

	for name, call := range map[string]func(ctx context.Context, tenant string) error{
		"check any":    check(Consistency{}),
		"check latest": check(Consistency{Mode: Latest}),
		"check token":  check(Consistency{Mode: AtLeast, Token: token}),
		"write": func(ctx context.Context, tenant string) error {
			_, err := w.in(tenant).openFor(ctx).Write(ctx, ann, WriteRequest{Updates: updates(t, Touch, "doc:a#viewer@user:eve")})
			return err
		},
		"write schema": func(ctx context.Context, tenant string) error {
			_, _, err := w.in(tenant).openFor(ctx).Schemas().Write(ctx, ann, WriteSchemaRequest{Source: docs})
			return err
		},
		"watch": func(ctx context.Context, tenant string) error {
			_, err := w.Watch(ctx, tenant, WatchRequest{})
			return err
		},
		"watch from": func(ctx context.Context, tenant string) error {
			_, err := w.Watch(ctx, tenant, WatchRequest{StartToken: token})
			return err
		},
		"import": func(ctx context.Context, tenant string) error {
			_, err := w.Import(ctx, ann, tenant, ImportRequest{ID: "i"})
			return err
		},
		"export": func(ctx context.Context, tenant string) error {
			_, err := w.in(tenant).openFor(ctx).Export(ctx, ann, ReadRequest{})
			return err
		},
		"continue a list": func(ctx context.Context, tenant string) error {
			_, err := w.ListObjects(ctx, tenant, ListObjectsRequest{
				Type: "doc", Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ann"}, Cursor: cursor,
			})
			return err
		},
		"delete": func(ctx context.Context, tenant string) error { return w.DeleteTenant(ctx, ann, tenant) },
	} {
		foreign, none := call(limited, DefaultTenant), call(t.Context(), "nowhere")
		if foreign == nil || none == nil {
			t.Errorf("%s: %v, %v", name, foreign, none)
			continue
		}
		if got, want := strings.ReplaceAll(text(t, foreign), DefaultTenant, "nowhere"), text(t, none); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}

		if name == "delete" {
			continue
		}
		if err := call(limited, "shop"); err != nil && reasonOf(t, err) == "TENANT_NOT_FOUND" {
			t.Errorf("%s of the caller's own tenant: %v", name, err)
		}
	}

	if got := w.decide(newCheckRequest("doc:a", "view", "user:ann")); got != "allowed" {
		t.Errorf("the foreign tenant has changed: %s", got)
	}
	if listed, more, err := w.Tenants(limited, "", 1); err != nil || len(listed) != 1 || listed[0].Name != "shop" || more {
		t.Errorf("listed: %v, %v, %v", listed, more, err)
	}

	if err := w.DeleteTenant(limited, ann, "shop"); err != nil {
		t.Error(err)
	}
	for _, name := range []string{DefaultTenant, "nowhere"} {
		if _, err := w.CreateTenant(limited, ann, name); err == nil || reasonOf(t, err) != "TENANT_OUT_OF_SCOPE" {
			t.Errorf("create %s: %v", name, err)
		}
	}
}

// A caller that is limited to some tenants can restore them, and does not see the restores of others.
func TestPrivileges_RestoredTenants(t *testing.T) {
	w := newWorld(t)
	limited := WithPrivileges(t.Context(), &Privileges{Scopes: AllScopes, Tenants: []string{"shop-*"}})
	for name, ctx := range map[string]context.Context{"shop-old": limited, "acme-old": t.Context()} {
		if err := w.BeginRestore(ctx, ann, RestoreRequest{Tenant: name, Source: "backup", Schema: docs}); err != nil {
			t.Fatal(name, err)
		}
	}
	if got, err := w.Restoring(limited); err != nil || !slices.Equal(got, []string{"shop-old"}) {
		t.Errorf("listed: %v", got)
	}
	if err := w.DeleteTenant(limited, ann, "acme-old"); err == nil || reasonOf(t, err) != "TENANT_NOT_FOUND" {
		t.Errorf("delete another tenant: %v", err)
	}
	r := newCheckRequest("doc:a", "view", "user:ann")
	if _, err := w.Check(limited, "acme-old", r); err == nil || reasonOf(t, err) != "TENANT_NOT_FOUND" {
		t.Errorf("ask another tenant: %v", err)
	}
	if _, err := w.FinishRestore(limited, ann, RestoreEnd{Tenant: "shop-old", Source: "backup"}); err != nil {
		t.Error(err)
	}
}

// text returns everything that a client can see of an error.
func text(t *testing.T, err error) string {
	t.Helper()
	reasonOf(t, err)
	e := *harness.ErrorAs[*Error](t, err)
	e.Err = nil
	data, jsonErr := json.Marshal(e)
	if jsonErr != nil {
		t.Fatal(jsonErr)
	}
	return string(data)
}

func TestPrivileges_ErrorsQuoteStoredTuplesOnlyToReaders(t *testing.T) {
	w := newWorld(t)
	const source = `caveat flagged(flags map<bool>) { flags["on"] }
		definition user {}
		definition doc {
			relation parent: doc
			relation viewer: user | user with flagged
			relation editor: user
			permission view = viewer + parent->view
			permission alone = viewer - parent->alone
		}`

	harness.NoError(t, errorOfSchema(w.open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: source})))
	before := w.touch("doc:a#parent@doc:secret")
	w.touch("doc:secret#viewer@user:bob[flagged]", "doc:secret#parent@doc:a", "doc:a#viewer@user:ann", "doc:secret#viewer@user:ann", "doc:a#editor@user:secret")

	check := func(permission, subject string, values map[string]any) func(context.Context) error {
		return func(ctx context.Context) error {
			r := newCheckRequest("doc:a", permission, subject)
			r.Context, r.Consistency = values, Consistency{Mode: Latest}
			_, err := w.Check(ctx, w.name, r)
			return err
		}
	}
	deleteEditors := func(ctx context.Context, p ...Precondition) error {
		r := DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", ID: "a", Relation: "editor"}, Preconditions: p}
		return w.openFor(ctx).DeleteMatching(ctx, ann, r, func(Deletion) error { return nil })
	}

	for _, c := range []struct {
		reason string
		call   func(context.Context) error
	}{
		{"CAVEAT_ERROR", check("view", "user:bob", map[string]any{"flags": map[string]any{}})},
		{"INVALID_CONTEXT", check("view", "user:bob", map[string]any{"flags": "none"})},
		{"NEGATIVE_CYCLE", check("alone", "user:ann", nil)},
		{"SCHEMA_ORPHANS_TUPLES", func(ctx context.Context) error {
			return errorOfSchema(w.openFor(ctx).Schemas().Write(ctx, ann, WriteSchemaRequest{Source: strings.Replace(source, "relation editor: user", "", 1)}))
		}},
		{"PRECONDITION_FAILED", func(ctx context.Context) error {
			return deleteEditors(ctx, Precondition{Kind: UpdatesUnchanged, Since: before})
		}},
		{"MANAGED_RELATION", func(ctx context.Context) error {
			_, _, err := w.open().Syncs().Register(t.Context(), ann, RegisterSyncRequest{Name: "shop", Shapes: []string{"doc#editor@user"}, Source: "main"})
			harness.NoError(t, err)
			return deleteEditors(ctx)
		}},
	} {
		for _, scopes := range []Scopes{AllScopes, AllScopes &^ ScopeRead} {
			got := text(t, c.call(WithPrivileges(t.Context(), &Privileges{Scopes: scopes})))
			if want := scopes == AllScopes; !strings.Contains(got, c.reason) || strings.Contains(got, "secret") != want {
				t.Errorf("with %v: got %s, want %s with the stored tuple: %v", scopes.Names(), got, c.reason, want)
			}
		}
	}
}

func errorOfSchema(_ string, _ []Warning, err error) error { return err }

// An explanation that names who wrote its tuples reveals the audit trail, so it needs that scope.
func TestPrivileges_ExplanationsNeedTheScopeOfWhatTheyShow(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann")
	r := ExplainRequest{CheckRequest: newCheckRequest("doc:a", "view", "user:ann"), IncludeOrigins: true}
	for scopes, want := range map[Scopes]string{ScopeRead: "MISSING_SCOPE", ScopeRead | ScopeAudit: ""} {
		got := ""
		if _, err := w.openFor(WithPrivileges(t.Context(), &Privileges{Scopes: scopes})).
			Explain(WithPrivileges(t.Context(), &Privileges{Scopes: scopes}), r); err != nil {
			got = reasonOf(t, err)
		}
		if got != want {
			t.Errorf("with %v: %q, want %q", scopes.Names(), got, want)
		}
	}
}

func TestPrivileges_AuditShowsOnlyTheCallersTenants(t *testing.T) {
	w := newWorld(t)
	for _, name := range []string{"shop", "acme"} {
		if _, err := w.CreateTenant(t.Context(), ann, name); err != nil {
			t.Fatal(err)
		}
	}
	// This record belongs to no tenant.
	w.cluster.Rejected(audit.Rejection{Method: "a method of the cluster"})
	for tenants, want := range map[string][]string{"shop": {"shop"}, "*": {"default", "shop", "acme"}} {
		page, err := w.Audit(WithPrivileges(t.Context(), &Privileges{Tenants: []string{tenants}}), audit.Query{})
		if err != nil {
			t.Fatal(err)
		}
		seen := map[string]bool{}
		for _, r := range page.Records {
			seen[r.Tenant] = true
		}
		expected := map[string]bool{}
		for _, name := range want {
			expected[name] = true
		}
		if diff := cmp.Diff(expected, seen); diff != "" {
			t.Errorf("%s: %s", tenants, diff)
		}
	}
}

func TestPrivileges_AuditPagesIgnoreOtherTenants(t *testing.T) {
	w := newWorld(t)
	for _, name := range []string{"acme", "shop", "bank", "shop-2", "zoo"} {
		if _, err := w.CreateTenant(t.Context(), ann, name); err != nil {
			t.Fatal(err)
		}
	}
	ctx := WithPrivileges(t.Context(), &Privileges{Tenants: []string{"shop*"}})
	for newestFirst, want := range map[bool][]string{false: {"shop", "shop-2", ""}, true: {"shop-2", "shop", ""}} {
		var got []string
		for q, isEnd := (audit.Query{Limit: 1, NewestFirst: newestFirst}), false; !isEnd; {
			page, err := w.Audit(ctx, q)
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, append(page.Records, audit.Record{})[0].Tenant)
			q.From, isEnd = page.Next, page.End
			if _, err := w.Audit(t.Context(), q); err == nil {
				t.Errorf("the token %s is a plain position", page.Next)
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("the pages, newest first: %v: %s", newestFirst, diff)
		}
	}
	plain, err := w.Audit(t.Context(), audit.Query{Limit: 1})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Audit(ctx, audit.Query{From: plain.Next}); reasonOf(t, err) != "INVALID_FIELD" {
		t.Errorf("a forged position: got %v, want INVALID_FIELD", err)
	}
}

func TestPrivileges_AuditHidesAnEarlierTenantOfTheSameName(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	check := func(when string, want ...string) {
		t.Helper()
		page, err := w.Audit(WithPrivileges(ctx, &Privileges{Tenants: []string{"shop"}}), audit.Query{})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, r := range page.Records {
			got = append(got, r.Caller+" "+string(r.Kind))
		}
		slices.Sort(got)
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s: %s", when, diff)
		}
	}
	for _, by := range []Caller{{Name: "first"}, {Name: "second"}} {
		w.cluster.Rejected(audit.Rejection{Call: audit.Call{Caller: "early", Tenant: "shop"}})
		if _, err := w.CreateTenant(ctx, by, "shop"); err != nil {
			t.Fatal(err)
		}
		w.cluster.Rejected(audit.Rejection{Call: audit.Call{Caller: by.Name, Tenant: "shop"}})
		if _, err := w.cluster.ReadIndex(ctx); err != nil {
			t.Fatal(err)
		}
		check("after its creation", by.Name+" create_tenant", by.Name+" refused")
		if err := w.DeleteTenant(ctx, by, "shop"); err != nil {
			t.Fatal(err)
		}
		check("after its deletion")
	}
}

func TestRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Privileges{Rate: NewRateLimit(100)}
		ctx := WithPrivileges(t.Context(), r)
		admitted := func() (n int) {
			for r.Admit() == nil {
				n++
			}
			return n
		}
		expect := func(when string, got, want int) {
			t.Helper()
			if got != want {
				t.Errorf("%s: %d requests are admitted, want %d", when, got, want)
			}
		}

		expect("at first", admitted(), 100)
		err := harness.ErrorAs[*Error](t, r.Admit())
		if err.Reason != "RATE_LIMIT_EXCEEDED" || err.Code() != apierr.CodeResourceExhausted || err.RetryDelay != 10*time.Millisecond {
			t.Errorf("got %+v", err)
		}

		<-time.After(err.RetryDelay)
		expect("after the delay", admitted(), 1)
		<-time.After(500 * time.Millisecond)
		expect("after half a second", admitted(), 50)

		<-time.After(time.Hour)
		if r.Admit() != nil {
			t.Error("an unused limit does not admit")
		}
		// A batch of this size overdraws the allowance of one second.
		CountChecks(ctx, 200)
		if err := harness.ErrorAs[*Error](t, r.Admit()); err.RetryDelay != 1010*time.Millisecond {
			t.Errorf("after a batch: %+v", err)
		}
		<-time.After(time.Hour)
		expect("when it is paid", admitted(), 100)

		begun := time.Now()
		// Wait for the limit, as an import does for each batch.
		for range 10 {
			if err := r.awaitRateLimit(ctx); err != nil {
				t.Error(err)
			}
		}
		if took := time.Since(begun); took != 100*time.Millisecond {
			t.Errorf("waiting for ten requests took %v", took)
		}

		ended, cancel := context.WithCancel(ctx)
		cancel()
		if err := r.awaitRateLimit(ended); !errors.Is(err, context.Canceled) {
			t.Errorf("waiting without a caller: %v", err)
		}
	})

	if err := (*Privileges)(nil).Admit(); err != nil {
		t.Error(err)
	}
}

func TestPrivileges_OnlyReadersDeleteByPrefix(t *testing.T) {
	w := newWorld(t)
	w.schema("definition user {}\ndefinition doc { relation viewer: user }")
	w.touch("doc:secret#viewer@user:ann", "doc:secret#viewer@user:bob")
	probe := func(scopes Scopes, prefix string) error {
		r := DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", IDPrefix: prefix}, AllowBroadFilter: true, Strict: true, Limit: 1}
		ctx := WithPrivileges(t.Context(), &Privileges{Scopes: scopes})
		return w.openFor(ctx).DeleteMatching(ctx, ann, r, func(Deletion) error { return nil })
	}
	for _, prefix := range []string{"s", "x"} {
		if err := probe(ScopeWrite, prefix); err == nil || reasonOf(t, err) != "MISSING_SCOPE" {
			t.Errorf("the prefix %s without the scope read: got %v, want MISSING_SCOPE", prefix, err)
		}
	}
	if hit, miss := probe(ScopeWrite|ScopeRead, "s"), probe(ScopeWrite|ScopeRead, "x"); hit == nil || miss != nil {
		t.Errorf("with the scope read: got %v and %v, want an error only for the prefix that matches too much", hit, miss)
	}
}
