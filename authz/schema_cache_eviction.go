package authz

import (
	"cmp"
	"runtime"
	"slices"
	"weak"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// A tenantID identifies a tenant's data without keeping it in memory. It stays the same when the tenant is
// compacted or renamed, and changes when a snapshot is restored.
type tenantID = weak.Pointer[store.Symbols]

func tenantIDOf(v store.View) tenantID { return weak.Make(v.Symbols()) }

// A schemaOrigin identifies the tenant that a cached schema belongs to.
type schemaOrigin struct {
	tenant tenantID
	// reservedRevision is the revision of the schema if the tenant is reserved, and otherwise 0. The newest
	// schema of a reserved tenant is never evicted, because all organizations of the IAM depend on it.
	reservedRevision uint64
}

// remember adds s to sc.byTenant. It also arranges for all schemas of s's tenant to be evicted once the
// tenant's data has been garbage collected. The caller must hold sc.mu.
func (sc *schemaCache) remember(s *tenantSchema) {
	tenant := s.origin.tenant
	schemas, isKnown := sc.byTenant[tenant]
	if sc.byTenant == nil {
		sc.byTenant = map[tenantID][]*tenantSchema{}
	}
	sc.byTenant[tenant] = append(schemas, s)
	if data := tenant.Value(); data != nil && !isKnown {
		// The cleanup must not keep the cache alive, which would keep the whole store alive.
		cache := weak.Make(sc)
		runtime.AddCleanup(data, func(tenant tenantID) {
			if g := cache.Value(); g != nil {
				g.forget(tenant)
			}
		}, tenant)
	}
}

// trim evicts schemas until the cache fits its limit. Its argument is the entry that was just added or
// enlarged, which is never evicted. If that entry's tenant exceeds its fair share, its schemas are evicted
// first. After that, the least recently used schemas of any tenant are evicted. The caller must hold sc.mu.
func (sc *schemaCache) trim(grown *tenantSchema) {
	if sc.size <= sc.maxBytes {
		return
	}
	// Always leave at least half of the cache for unpinned schemas. The IAM's schema is pinned, and any
	// organization can enlarge it by adding roles.
	pinned := sc.sizeOfAll(sc.isPinned)
	capacity := max(sc.maxBytes-pinned, sc.maxBytes/2)
	isOwn := func(s *tenantSchema) bool { return s.origin.tenant == grown.origin.tenant && !sc.isPinned(s) }
	others := sc.size - pinned - sc.sizeOfAll(isOwn)
	share := work.Share(work.OwnerPart, capacity, others, 0)
	sc.evictDownTo(pinned+others+share, func(s *tenantSchema) bool { return s != grown && isOwn(s) })
	sc.evictDownTo(pinned+capacity, func(s *tenantSchema) bool { return s != grown && !sc.isPinned(s) })
}

// evictDownTo evicts schemas for which isSelected is true until the cache holds at most size bytes. It
// approximates LRU order with the second-chance (CLOCK) algorithm. The caller must hold sc.mu.
func (sc *schemaCache) evictDownTo(size int64, isSelected func(*tenantSchema) bool) {
	// A schema that was used since it was last considered gets a second chance, so two rounds are needed.
	next := sc.order.Front()
	for visits := 2 * sc.order.Len(); visits > 0 && sc.size > size && sc.order.Len() > 2; visits-- {
		e := next
		next = cmp.Or(e.Next(), sc.order.Front())
		switch c := e.Value.(*tenantSchema); {
		case !isSelected(c):
			// The schema stays.
		case c.used.Swap(false):
			sc.order.MoveToBack(e)
		default:
			sc.evict(c)
		}
	}
}

// sizeOfAll returns the total size in bytes of the schemas for which isSelected is true. The caller must hold
// sc.mu.
func (sc *schemaCache) sizeOfAll(isSelected func(*tenantSchema) bool) (size int64) {
	for e := sc.order.Front(); e != nil; e = e.Next() {
		if c := e.Value.(*tenantSchema); isSelected(c) {
			size += c.sharedSize()
		}
	}
	return size
}

// sharedSize returns the memory attributed to s: its own size plus its share of the compiled schema. The
// compiled schema's size is divided evenly among the entries that use it, rounding up.
func (s *tenantSchema) sharedSize() int64 { return s.size() + s.text.size/int64(s.text.tenants) + 1 }

// isPinned reports whether s is the newest schema of a reserved tenant, which is never evicted. The caller
// must hold sc.mu.
func (sc *schemaCache) isPinned(s *tenantSchema) bool {
	isNewer := func(other *tenantSchema) bool { return other.origin.reservedRevision > s.origin.reservedRevision }
	return s.origin.reservedRevision != 0 && !slices.ContainsFunc(sc.byTenant[s.origin.tenant], isNewer)
}

// evict removes s from the cache. It also removes s's compiled schema, unless another entry shares it. The
// caller must hold sc.mu.
func (sc *schemaCache) evict(s *tenantSchema) {
	sc.order.Remove(s.element)
	sc.inUse.CompareAndDelete(recordID(s.source), s)
	sc.byTenant[s.origin.tenant] = slices.DeleteFunc(sc.byTenant[s.origin.tenant], func(other *tenantSchema) bool { return other == s })
	sc.size -= s.size()
	s.text.tenants--
	if s.text.tenants > 0 {
		return
	}
	sc.size -= s.text.size
	if sc.texts[s.text.key] == s.text {
		delete(sc.texts, s.text.key)
	}
}

// resize updates the cache's accounting after the size of t.graph has changed, and evicts other schemas if
// necessary.
func (sc *schemaCache) resize(t *schemaText) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	growth := t.graph.Size() + t.textBytes - t.size
	t.size += growth
	if t.tenants == 0 {
		return
	}
	sc.size += growth
	for e := sc.order.Back(); e != nil && sc.size > sc.maxBytes; e = e.Prev() {
		if c := e.Value.(*tenantSchema); c.text == t {
			sc.trim(c)
			return
		}
	}
}

// forget evicts all schemas of a tenant whose data is gone.
func (sc *schemaCache) forget(tenant tenantID) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	for _, c := range slices.Clone(sc.byTenant[tenant]) {
		sc.evict(c)
	}
	delete(sc.byTenant, tenant)
}

// evictOthers evicts all of a tenant's schemas except the one with the given source record.
func (sc *schemaCache) evictOthers(tenant tenantID, source []byte) {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	for _, c := range slices.Clone(sc.byTenant[tenant]) {
		if recordID(c.source) != recordID(source) {
			sc.evict(c)
		}
	}
}

// sizeOf returns the memory used by a tenant's compiled schemas, in bytes. A schema that is shared with other
// tenants counts in full, so that the result reveals nothing about them.
func (sc *schemaCache) sizeOf(tenant tenantID) int64 {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	size := int64(0)
	counted := map[*schemaText]bool{}
	for _, c := range sc.byTenant[tenant] {
		size += tenantBytes
		if !counted[c.text] {
			counted[c.text] = true
			size += c.text.size
		}
	}
	return size
}
