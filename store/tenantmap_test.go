package store

import (
	"fmt"
	"maps"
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
