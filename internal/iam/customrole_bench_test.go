package iam

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"
)

var benchmarkPermissions = []string{"compute.instances.get", "compute.instances.start", "compute.instances.updateAccessBindings"}

// createBenchmarkRole creates a custom role as the owner of an organization, and returns its ID.
func createBenchmarkRole(b *testing.B, w *fixture, owner Subject, organization, name string, permissions ...string) string {
	op, err := w.CreateRole(b.Context(), w.as(owner), organization, name, "", permissions)
	if err != nil {
		b.Fatal(err)
	}
	return op.Role.ID
}

// addNeighbor adds an organization that has granted a custom role, and returns its owner and that role.
func addNeighbor(b *testing.B, w *fixture) (owner Subject, role string) {
	other := w.addOrganization("other")
	owner = w.addUser(User{ID: "neighbor", Type: UserAccount, Organizations: []string{other.ID}})
	w.grant(OrganizationOwner, owner, other)
	w.commit(false)
	role = createBenchmarkRole(b, w, owner, other.ID, "role", benchmarkPermissions...)
	w.grant(role, owner, other)
	w.commit(false)
	return owner, role
}

// authorizeInTurn measures Authorize with the requests, and reports the share that is allowed.
func authorizeInTurn(b *testing.B, w *fixture, requests []AuthorizeRequest) {
	ctx := b.Context()
	allowed := 0
	for i := range requests {
		a, err := w.Authorize(ctx, &requests[i])
		if err != nil {
			b.Fatal(err)
		}
		if a.Allowed {
			allowed++
		}
	}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		if _, err := w.Authorize(ctx, &requests[i%len(requests)]); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(allowed)/float64(len(requests)), "allowed/op")
}

// BenchmarkAuthorizeRoles asks about an organization of 100 folders with 100 instances each. It grants either shipped roles
// or 20 custom ones: on each instance and folder to an account, and on each cloud to ten groups. Another organization uses
// a custom role in both cases. Half of the questions are about the subject's own folder.
func BenchmarkAuthorizeRoles(b *testing.B) {
	for _, sort := range []string{"Shipped", "Custom"} {
		b.Run(sort, func(b *testing.B) {
			w := newFixture(b, false)
			addNeighbor(b, w)
			org := w.addOrganization("org")
			boss := w.addUser(User{ID: "boss", Type: UserAccount, Organizations: []string{org.ID}})
			w.grant(OrganizationOwner, boss, org)
			w.commit(false)
			roles := []string{"viewer", "editor", "compute.viewer", "compute.operator", "compute.admin", "iam.viewer", "load-balancer.editor"}
			if sort == "Custom" {
				roles = nil
				for i := range 20 {
					roles = append(roles, createBenchmarkRole(b, w, boss, org.ID, fmt.Sprint("role", i), benchmarkPermissions[:1+i%3]...))
				}
			}
			r := rand.New(rand.NewPCG(1, 2))
			var folders []Resource
			var subjects [][]Subject
			for i := range 100 {
				cloud := Resource{CloudKind, fmt.Sprint("cloud", i/10)}
				if i%10 == 0 {
					w.addCloud(cloud.ID, org)
				}
				folder := w.addFolder(fmt.Sprint("folder", i), cloud)
				account := w.addAccount(fmt.Sprint("account", i), folder)
				user := w.addUser(User{ID: fmt.Sprint("user", i), Type: UserAccount, Organizations: []string{org.ID}})
				w.grant(one(r, roles), account, folder)
				w.grant(one(r, roles), w.addGroup(fmt.Sprint("group", i), org, user), cloud)
				for k := range 100 {
					vm := Resource{"compute.instance", fmt.Sprint(folder.ID, "-", k)}
					w.below(vm, folder)
					w.grant(one(r, roles), account, vm)
				}
				w.commit(false)
				folders = append(folders, folder)
				subjects = append(subjects, []Subject{account, user})
			}
			requests := make([]AuthorizeRequest, 1024)
			for i := range requests {
				own := r.IntN(len(folders))
				folder := folders[own]
				if i%2 == 0 {
					folder = one(r, folders)
				}
				vm := Resource{"compute.instance", fmt.Sprint(folder.ID, "-", r.IntN(100))}
				requests[i] = AuthorizeRequest{Token: w.as(one(r, subjects[own])).Token, Permission: one(r, benchmarkPermissions), Path: []Resource{vm, folder}}
			}
			authorizeInTurn(b, w, requests)
		})
	}
}

// BenchmarkAuthorizeBesideEdits measures the median latency of Authorize at the latest view, while another organization
// makes no changes, edits its description, or edits a custom role, one call after the other.
func BenchmarkAuthorizeBesideEdits(b *testing.B) {
	for _, edits := range []string{"None", "Description", "Role"} {
		b.Run(edits, func(b *testing.B) {
			w := newSampleOrg(b, false)
			owner, role := addNeighbor(b, w.fixture)
			call := w.as(owner)
			var editor sync.WaitGroup
			ctx, stop := context.WithCancel(b.Context())
			defer editor.Wait()
			defer stop()
			editor.Go(func() {
				for i := 0; edits != "None" && ctx.Err() == nil; i++ {
					var err error
					if edits == "Role" {
						_, err = w.UpdateRole(ctx, call, RoleUpdate{ID: role, Permissions: benchmarkPermissions[:1+i%2], Fields: []string{FieldPermissions}})
					} else {
						_, err = w.UpdateOrganization(ctx, call, OrganizationUpdate{ID: "other", About: About{Description: fmt.Sprint(i)}, Fields: []string{FieldDescription}})
					}
					if err != nil && ctx.Err() == nil {
						b.Error(err)
						return
					}
				}
			})
			r := &AuthorizeRequest{Token: w.as(w.editor).Token, Permission: "compute.instances.get", Path: []Resource{w.folder}, Consistency: latest}
			// Requests arrive at a fixed rate, or else those between two edits would outnumber those that wait.
			tick := time.NewTicker(5 * time.Millisecond)
			defer tick.Stop()
			var latencies []time.Duration
			for b.Loop() {
				<-tick.C
				begin := time.Now()
				if _, err := w.Authorize(ctx, r); err != nil {
					b.Fatal(err)
				}
				latencies = append(latencies, time.Since(begin))
			}
			slices.Sort(latencies)
			b.ReportMetric(float64(latencies[len(latencies)/2]), "median-ns")
			b.ReportMetric(float64(latencies[len(latencies)*99/100]), "p99-ns")
		})
	}
}
