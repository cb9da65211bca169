package store

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestTenantMap_IsImmutable makes random changes and compares all
// versions of the map with Go maps.
func TestTenantMap_IsImmutable(t *testing.T) {
	const seed = 1
	r := rand.New(rand.NewPCG(seed, seed))
	var m tenantMap
	now := map[string]uint64{}
	type past struct {
		m    tenantMap
		want map[string]uint64
	}
	var all []past
	for i := range uint64(800) {
		name := fmt.Sprint("t", r.IntN(400))
		if m.get(name) != nil {
			m = m.withoutTenant(name)
			delete(now, name)
		} else {
			m = m.withTenant(&tenantState{info: TenantInfo{name, i}})
			now[name] = i
		}
		all = append(all, past{m, maps.Clone(now)})
	}
	for i, p := range all {
		got := map[string]uint64{}
		for _, ts := range p.m.sorted() {
			got[ts.info.Name] = ts.info.Incarnation
		}
		if diff := cmp.Diff(p.want, got); diff != "" {
			t.Fatalf("seed %d: after change %d: %s", seed, i, diff)
		}
	}
}

// smallTenants returns a store with n tenants that have a schema and ten tuples.
func smallTenants(tb testing.TB, n int) *Store {
	schema := []byte(strings.Repeat("definition doc { relation viewer: user }\n", 12))
	s := ready(tb)
	for i := range n {
		name := fmt.Sprint("tenant-", i)
		c := Command{Kind: KindWrite, Tenant: name, Time: int64(time.Hour), Records: []RecordUpdate{{Key: SchemaRecord, Value: schema}}}
		for j := range 10 {
			c.Updates = append(c.Updates, Update{OpTouch, nth(i + j)})
		}
		if outs := apply(tb, s, uint64(i+2), Command{Kind: KindCreateTenant, Tenant: name}, c); outs[0].Code != OK || outs[1].Code != OK {
			tb.Fatal(codes(outs))
		}
	}
	return s
}

func TestTenants_ManySmallOnesAreCheap(t *testing.T) {
	const n, maxBytes = 2000, 8 << 10 // bytes
	before := heapBytes()
	s := smallTenants(t, n)
	if each := (heapBytes() - before) / n; each > maxBytes {
		t.Errorf("a tenant of ten tuples takes %d bytes, want at most %d", each, maxBytes)
	}
	if got := s.Tenants(); len(got) != n+1 || !slices.IsSortedFunc(got, func(a, b TenantInfo) int { return strings.Compare(a.Name, b.Name) }) {
		t.Errorf("got %d tenants, want %d sorted by name", len(got), n+1)
	}
}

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
