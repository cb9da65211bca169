package iam

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/pemba-authz/pemba/internal/authz"
)

// BenchmarkAuthorizeOrganizations asks about a cluster of organizations, each with a cloud, a folder, an account, and bindings
// of a shipped role and of its own custom role. The questions are about 100 of the organizations, or about all.
func BenchmarkAuthorizeOrganizations(b *testing.B) {
	for _, n := range []int{100, 100_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			w := newFixture(b, false)
			var accounts []Subject
			var folders []Resource
			for i := range n {
				org := w.addOrganization(fmt.Sprint("org", i))
				folder := w.addFolder(fmt.Sprint("folder", i), w.addCloud(fmt.Sprint("cloud", i), org))
				account := w.addAccount(fmt.Sprint("account", i), folder)
				w.grant("compute.viewer", account, org)
				w.grant(w.addCustomRole(fmt.Sprint("cr0", i), org, "compute.instances.start"), account, folder)
				if i%100 == 99 {
					w.commit(false)
				}
				accounts = append(accounts, account)
				folders = append(folders, folder)
			}
			for name, asked := range map[string]int{"Asking100": 100, "AskingAll": n} {
				r := rand.New(rand.NewPCG(1, 2))
				requests := make([]AuthorizeRequest, max(asked, 1024))
				for i := range requests {
					k := r.IntN(asked) * (n / asked)
					requests[i] = AuthorizeRequest{
						Subject: accounts[k], Permission: one(r, benchmarkPermissions), Path: folders[k : k+1], Consistency: authz.Consistency{Mode: authz.Any},
					}
				}
				b.Run(name, func(b *testing.B) { authorizeInTurn(b, w, requests) })
			}
		})
	}
}
