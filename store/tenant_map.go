package store

import (
	"hash/maphash"
	"iter"
	"slices"
	"strings"
)

// tenantShards is the number of shards in a tenantMap, and must be a power of two. With shards,
// creating or deleting a tenant copies only one shard and the list of shards.
const tenantShards = 256

// A tenantMap is an immutable map from names to tenants. Adding or removing a tenant returns a new map, which
// shares its unchanged shards with the original. The zero value is an empty map.
type tenantMap struct {
	shards *[tenantShards]map[string]*tenantState
}

func tenantShard(name string) int {
	return int(maphash.String(hashSeed, name) & (tenantShards - 1))
}

// get returns the tenant with the given name, or nil if there is none.
func (m tenantMap) get(name string) *tenantState {
	if m.shards == nil {
		return nil
	}
	return m.shards[tenantShard(name)][name]
}

// withTenant returns a copy of m that contains ts, in place of any tenant with the same name.
func (m tenantMap) withTenant(ts *tenantState) tenantMap {
	m, shard := m.copied(ts.info.Name)
	shard[ts.info.Name] = ts
	return m
}

// withoutTenant returns a copy of m that lacks the named tenant.
func (m tenantMap) withoutTenant(name string) tenantMap {
	m, shard := m.copied(name)
	delete(shard, name)
	return m
}

// copied returns a copy of m in which the shard for the given name has been cloned. It also returns that
// shard, which the caller may modify.
func (m tenantMap) copied(name string) (tenantMap, map[string]*tenantState) {
	next := new([tenantShards]map[string]*tenantState)
	if m.shards != nil {
		*next = *m.shards
	}
	k := tenantShard(name)
	shard := make(map[string]*tenantState, len(next[k])+1)
	for n, ts := range next[k] {
		shard[n] = ts
	}
	next[k] = shard
	return tenantMap{next}, shard
}

// len returns the number of tenants.
func (m tenantMap) len() (n int) {
	if m.shards == nil {
		return 0
	}
	for _, shard := range m.shards {
		n += len(shard)
	}
	return n
}

// all yields the tenants in no particular order.
func (m tenantMap) all() iter.Seq[*tenantState] {
	return func(yield func(*tenantState) bool) {
		if m.shards == nil {
			return
		}
		for _, shard := range m.shards {
			for _, ts := range shard {
				if !yield(ts) {
					return
				}
			}
		}
	}
}

// sorted lists the tenants, ordered by name.
func (m tenantMap) sorted() []*tenantState {
	return slices.SortedFunc(m.all(), func(a, b *tenantState) int { return strings.Compare(a.info.Name, b.info.Name) })
}

// TenantsAfter returns one page of at most limit tenants, sorted by name. The page starts after the given
// name. TenantsAfter visits all tenants, but does not sort them all.
func (s *Store) TenantsAfter(name string, limit int) []TenantInfo {
	if limit <= 0 {
		return nil
	}

	byName := func(a, b TenantInfo) int { return strings.Compare(a.Name, b.Name) }
	var page []TenantInfo
	// end is the last name on the page after a truncation. Names that sort after it can be skipped.
	end := ""
	for ts := range s.state.Load().tenants.all() {
		if ts.info.Name <= name || (end != "" && ts.info.Name > end) {
			continue
		}
		page = append(page, ts.info)

		// Let the page grow to twice the limit before sorting and truncating it. This keeps the amortized
		// cost per tenant at O(log limit).
		if len(page)/2 >= limit {
			slices.SortFunc(page, byName)
			page = page[:limit]
			end = page[limit-1].Name
		}
	}

	slices.SortFunc(page, byName)
	return page[:min(limit, len(page))]
}
