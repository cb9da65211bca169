package iam

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/testing/allocations"
)

// newLargeFixture creates 100 folders, each with 100 instances, an account and a user,
// and bindings on folders, clouds and instances.
func newLargeFixture(b testing.TB) (w *fixture, subjects []Subject, vms [][]Resource) {
	w = newFixture(b, false)
	roles := []string{"viewer", "editor", "compute.viewer", "compute.operator", "compute.admin", "iam.viewer", "load-balancer.editor"}
	r := rand.New(rand.NewPCG(1, 2))
	org := w.addOrganization("org")
	w.grant(OrganizationOwner, w.addUser(User{ID: "boss", Type: UserAccount, Organizations: []string{"org"}}), org)
	for c := range 10 {
		cloud := w.addCloud(fmt.Sprint("cloud", c), org)
		for f := range 10 {
			folder := w.addFolder(fmt.Sprintf("folder%d-%d", c, f), cloud)
			account := w.addAccount("sa"+folder.ID, folder)
			user := w.addUser(User{ID: "user" + folder.ID, Type: UserAccount, Organizations: []string{"org"}})
			group := w.addGroup("group"+folder.ID, org, user)
			w.grant(one(r, roles), account, folder)
			w.grant(one(r, roles), group, cloud)
			subjects = append(subjects, account, user)
			for i := range 100 {
				vm := Resource{"compute.instance", fmt.Sprintf("vm%d-%d-%d", c, f, i)}
				w.below(vm, folder)
				w.grant(one(r, roles), account, vm)
				vms = append(vms, []Resource{vm, folder})
			}
			w.commit(false)
		}
	}
	return w, subjects, vms
}

func benchmarkAuthorize(b *testing.B, change func(r *AuthorizeRequest)) {
	w, subjects, vms := newLargeFixture(b)
	permissions := []string{"compute.instances.get", "compute.instances.start", "compute.instances.updateAccessBindings"}
	r := rand.New(rand.NewPCG(3, 4))
	var requests []AuthorizeRequest
	for range 1024 {
		q := AuthorizeRequest{
			Token: w.as(one(r, subjects)).Token, Permission: one(r, permissions), Path: one(r, vms), Consistency: authz.Consistency{Mode: authz.Any},
		}
		change(&q)
		if _, err := w.Authorize(b.Context(), &q); err != nil {
			b.Fatal(err)
		}
		requests = append(requests, q)
	}
	b.ReportAllocs()
	ctx := b.Context()
	for i := 0; b.Loop(); i++ {
		if _, err := w.Authorize(ctx, &requests[i&1023]); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkAuthorize_Token(b *testing.B) {
	benchmarkAuthorize(b, func(*AuthorizeRequest) {})
}

func BenchmarkAuthorize_Subject(b *testing.B) {
	benchmarkAuthorize(b, func(r *AuthorizeRequest) {
		r.Token, r.Subject = "", Subject{UserAccount, "user" + r.Path[1].ID}
	})
}

// This benchmark asks about a resource that is not registered, in a folder that is.
func BenchmarkAuthorize_ResourceNotStored(b *testing.B) {
	benchmarkAuthorize(b, func(r *AuthorizeRequest) {
		r.Path = []Resource{{"compute.disk", "unknown"}, r.Path[1]}
	})
}

func BenchmarkAuthorize_Explained(b *testing.B) {
	benchmarkAuthorize(b, func(r *AuthorizeRequest) { r.Explain = true })
}

// This benchmark is the baseline for Authorize. It asks the engine the same question directly.
func BenchmarkAuthorize_EngineAlone(b *testing.B) {
	w, subjects, vms := newLargeFixture(b)
	v, err := w.view(b.Context(), latest)
	if err != nil {
		b.Fatal(err)
	}
	r := rand.New(rand.NewPCG(3, 4))
	var asked []askedOf
	for range 1024 {
		c, err := w.callerOfSubject(v, one(r, subjects))
		if err != nil {
			b.Fatal(err)
		}
		asked = append(asked, askedOf{c, one(r, vms)[0]})
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		a := asked[i&1023]
		if _, err := v.CheckSet(b.Context(), a.on.object(), "compute.instances.start", a.caller.identities()); err != nil {
			b.Fatal(err)
		}
	}
}

type askedOf struct {
	caller *Caller
	on     Resource
}

// The hot path allocates only the name of the resource.
func TestAuthorize_AllocatesLittle(t *testing.T) {
	if racing {
		t.Skip("pools lose items")
	}
	w := newSampleOrg(t, false)
	vm := Resource{"compute.instance", "vm"}
	w.below(vm, w.folder)
	w.commit(false)
	r := AuthorizeRequest{Token: w.as(w.editor).Token, Permission: "compute.instances.start", Path: []Resource{vm, w.folder}}
	ctx := t.Context()
	if n := allocations.PerRun(200, 1, func() {
		if a, err := w.Authorize(ctx, &r); err != nil || !a.Allowed {
			t.Fatal(a, err)
		}
	}); n > 1 {
		t.Errorf("Authorize made %v allocations, want at most 1", n)
	}
}

// This benchmark measures the cost of one permission check within a change.
func BenchmarkGrantingBinding(b *testing.B) {
	w, _, vms := newLargeFixture(b)
	v, err := w.view(b.Context(), latest)
	if err != nil {
		b.Fatal(err)
	}
	c, err := w.callerOfSubject(v, Subject{UserAccount, "boss"})
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		if by, err := w.grantingBinding(b.Context(), v, c, "compute.instances.updateAccessBindings", vms[i%len(vms)][0]); err != nil || by == nil {
			b.Fatal(by, err)
		}
	}
}
