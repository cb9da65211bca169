package compatibility

import (
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
)

var tester = authz.Caller{Name: "test"}

// wantDecision sends a check and fails the test unless the decision is want. query, written like a tuple,
// supplies the object, permission and subject, and request supplies the other fields.
func (r restored) wantDecision(tenant string, request authz.CheckRequest, query string, want graph.Decision) {
	r.t.Helper()
	q := harness.Tuple(r.t, query)
	request.Query = authz.Query{Object: q.Object, Permission: q.Relation, Subject: q.Subject}
	r.wantEqual(tenant+": "+query, harness.Must(r.authz.Check(r.t.Context(), tenant, request)).Decision, want)
}

func (r restored) touch(tenant string, request authz.WriteRequest, text string) error {
	request.Updates = []authz.Update{{Op: authz.Touch, Tuple: harness.Tuple(r.t, text)}}
	_, err := testnode.Tenant(r.t, r.authz, tenant).Write(r.t.Context(), tester, request)
	return err
}

// The tenant "copy" was restored from an archive of "shop". Both accept a token from before the cluster's recovery.
func (r restored) testTuples() {
	for _, tenant := range []string{"shop", "copy"} {
		request := authz.CheckRequest{Consistency: authz.Consistency{Mode: authz.AtLeast, Token: r.fact("consistency token")}}
		for query, want := range map[string]graph.Decision{
			"doc:memo#view@user:ann":      graph.Allowed,
			"doc:memo#view@user:deleted":  graph.Denied,
			"doc:memo#view@user:synced":   graph.Allowed,
			"doc:memo#view@user:caveat":   graph.Conditional,
			"doc:memo#view@user:expiring": graph.Allowed,
			"doc:memo#view@user:expired":  graph.Denied,
			"doc:public#view@user:ann":    graph.Allowed,
			"doc:public#view@user:banned": graph.Denied,
		} {
			r.wantDecision(tenant, request, query, want)
		}
	}
}

func (r restored) testTenants() {
	t, ctx := r.t, r.t.Context()
	r.wantEqual("number of schemas", len(harness.Must(testnode.Tenant(r.t, r.authz, "shop").Schemas().History(ctx, atLatest)).Versions), 2)
	r.wantEqual("size limit", harness.Must(r.authz.TenantQuota(ctx, "shop")).MaxSize, 100<<20)
	_, err := testnode.Tenant(r.t, r.authz, "deleted").Schemas().Read(ctx, atLatest)
	r.wantReason("deleted tenant", err, apierr.TenantNotFound)
	_, err = r.authz.FinishRestore(ctx, tester, authz.RestoreEnd{Tenant: "unfinished", Source: "source"})
	r.wantReason("end of a tenant's restore", err, accepted)

	resumed := harness.Must(r.authz.Import(ctx, tester, "shop", authz.ImportRequest{ID: "unfinished", Resume: true}))
	defer resumed.Close()
	sequence, _ := resumed.Progress()
	r.wantEqual("progress of an import", sequence, 7)

	const managed = "group:staff#member@user:later"
	r.wantReason("write of a managed relation", r.touch("shop", authz.WriteRequest{}, managed), apierr.ManagedRelation)
	fence := authz.SyncFence{Name: "staff", Registration: r.fact("sync registration"), Sequence: 2}
	r.wantReason("next write of the sync", r.touch("shop", authz.WriteRequest{SyncFence: fence}, managed), accepted)
	syncs, _, err := testnode.Tenant(r.t, r.authz, "shop").Syncs().List(ctx)
	if err != nil || len(syncs) != 1 || syncs[0].Source != "hr" {
		t.Errorf(`got the syncs %+v and the error %v, want one sync with the source "hr"`, syncs, err)
	}
}

func (r restored) testStore() {
	ctx, id, older := r.t.Context(), r.fact("store"), r.fact("model older")
	r.wantEqual("name", harness.Must(testnode.OpenFGAStore(r.t, r.authz, id).Describe(ctx)).Name, "documents")
	r.wantDecision(id, authz.CheckRequest{Model: authz.ModelSelector{RequireOpenFGAStore: true}}, "doc:memo#editor@user:ben", graph.Allowed)
	r.wantDecision(id, authz.CheckRequest{Model: authz.ModelSelector{ID: older}}, "doc:memo#reader@user:ann", graph.Allowed)
	models, _, err := testnode.OpenFGAStore(r.t, r.authz, id).Models(ctx, "", 10)
	r.wantReason("list of models", err, accepted)
	r.wantEqual("number of models", len(models), 2)
	r.wantEqual("model has assertions", len(harness.Must(testnode.OpenFGAStore(r.t, r.authz, id).Assertions(ctx, older))) > 0, true)
	// No model allows this tuple, but a tuple of the same shape was imported into the OpenFGA store.
	r.wantReason("write of a copied shape", r.touch(id, authz.WriteRequest{AllowOlderModels: true}, "doc:memo#copied@user:later"), accepted)
}
