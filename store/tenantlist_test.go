package store

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestTenantsAfter_PagesAreAllTenants(t *testing.T) {
	s := ready(t)
	var cmds []Command
	for i := range 500 {
		cmds = append(cmds, Command{Kind: KindCreateTenant, Tenant: fmt.Sprint("t", i)})
	}
	apply(t, s, 2, cmds...)
	all := s.Tenants()
	if len(all) != 501 || !slices.IsSortedFunc(all, func(a, b TenantInfo) int { return strings.Compare(a.Name, b.Name) }) {
		t.Fatalf("got %d tenants, want 501 sorted by name", len(all))
	}
	r := rand.New(rand.NewPCG(1, 1))
	for range 20 {
		var got []TenantInfo
		for last := ""; ; {
			limit := 1 + r.IntN(200)
			page := s.TenantsAfter(last, limit)
			got = append(got, page...)
			if len(page) < limit {
				break
			}
			last = page[len(page)-1].Name
		}
		if diff := cmp.Diff(all, got); diff != "" {
			t.Fatal(diff)
		}
	}
}

func TestTenantsAfter_TakesAnyNameAndNumber(t *testing.T) {
	s := ready(t)
	apply(t, s, 2, Command{Kind: KindCreateTenant, Tenant: "b"})
	for _, c := range []struct {
		after string
		limit int
		want  int
	}{{"", math.MaxInt, 2}, {"", 0, 0}, {"", -1, 0}, {"a", 9, 2}, {"b", 9, 1}, {"bb", 9, 1}, {"default", 9, 0}, {"z", 9, 0}} {
		if got := s.TenantsAfter(c.after, c.limit); len(got) != c.want {
			t.Errorf("TenantsAfter(%q, %d) = %v, want %d tenants", c.after, c.limit, got, c.want)
		}
	}
}
