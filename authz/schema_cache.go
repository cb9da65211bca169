package authz

import (
	"container/list"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"unsafe"
	"weak"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
)

// A schemaCache caches the compiled schemas of all tenants. Tenants whose schemas have the same text share
// one compiled graph. Eviction is implemented in schema_cache_eviction.go.
type schemaCache struct {
	// inUse maps the recordID of a schema record to its *tenantSchema.
	inUse sync.Map

	// mu guards the fields below, and writes to inUse.
	mu sync.Mutex
	// maxBytes is the cache's size limit. The cache may exceed it in order to keep at least two schemas.
	maxBytes int64
	// order holds every *tenantSchema, with the next candidate for eviction first.
	order list.List
	texts map[textKey]*schemaText
	// byTenant indexes the cached schemas by tenant. A tenant stays in the map until its data is garbage
	// collected.
	byTenant map[tenantID][]*tenantSchema
	// size estimates how much memory the cached schemas use, in bytes.
	size int64
}

// tenantBytes estimates the memory of a tenantSchema, not counting its schema record.
const tenantBytes = 512

// A tenantSchema is a cache entry for one version of one tenant's schema.
type tenantSchema struct {
	// source is the schema record itself, not a copy. See recordID.
	source []byte
	text   *schemaText
	origin schemaOrigin
	// element is the entry's position in schemaCache.order.
	element *list.Element
	// used is true if the schema has been used since eviction last considered it.
	used atomic.Bool
}

func (s *tenantSchema) size() int64 { return tenantBytes + int64(len(s.source)) }

// A schemaText holds the compiled form of one schema text, which all tenants with that text share. The
// compilation may still be running.
type schemaText struct {
	key  textKey
	done chan struct{} // closed when the next three fields are set

	graph *graph.Graph
	// textBytes is the size of the source text that the graph keeps in memory.
	textBytes int64
	err       error

	// waiters is the number of callers that are waiting for the compilation to finish.
	waiters atomic.Int32
	size    int64 // memory of the graph and its text, in bytes; guarded by schemaCache.mu
	tenants int   // number of cache entries that use it; guarded by schemaCache.mu
}

// A textKey identifies the text of a schema, normally by its SHA-256 digest.
//
// Reserved tenants are keyed by the recordID of their schema record instead. That record holds only a version
// number, and after a restore the same number may stand for a different text.
type textKey struct {
	digest [sha256.Size]byte
	// record is set only for reserved tenants.
	record *byte
}

// recordID identifies a schema record by its address, which does not change until the store is
// restored. Each version of each tenant's schema has its own record. Only empty records may share
// an address.
func recordID(source []byte) *byte { return unsafe.SliceData(source) }

// viewAndGraph returns a view that satisfies c, together with the compiled schema of that view.
func (tn *Tenant) viewAndGraph(ctx context.Context, c Consistency) (store.View, *graph.Graph, error) {
	v, err := tn.view(ctx, c)
	if err != nil {
		return v, nil, err
	}
	g, _, err := tn.graphOf(ctx, v)
	return v, g, err
}

// graphOf returns the compiled schema of v, and the revision at which that schema was written. Concurrent
// callers share one compilation.
func (tn *Tenant) graphOf(ctx context.Context, v store.View) (*graph.Graph, uint64, error) {
	source, rev, ok := v.Record(store.SchemaRecord)
	if !ok {
		return nil, 0, &Error{
			Reason:  apierr.SchemaNotFound,
			Message: fmt.Sprintf("tenant %q has no schema", v.Tenant()),
			Fix:     `write one with "pemba schema write" or "pemba import"`,
		}
	}
	g, err := tn.graphOfText(ctx, v, source)
	return g, rev, err
}

// graphOfText returns the compiled form of source, which is either v's schema record or the text of an
// OpenFGA model. The cache identifies records by their address, so source must not be a copy.
func (tn *Tenant) graphOfText(ctx context.Context, v store.View, source []byte) (*graph.Graph, error) {
	if g := tn.service.compiler.cache.find(source); g != nil {
		return g, nil
	}
	return tn.awaitGraph(ctx, v, source)
}

// awaitGraph compiles source for graphOfText, or joins the compilation that is running.
func (tn *Tenant) awaitGraph(ctx context.Context, view store.View, source []byte) (*graph.Graph, error) {
	// The compilation may outlive the request. It uses a copy of *tn, so that tn does not escape to the heap
	// on every check.
	tenant := *tn

	var key textKey
	origin := schemaOrigin{tenant: tenantIDOf(view)}
	reserved := tn.service.reservedTenant(view.Tenant())
	if reserved != nil {
		key.record = recordID(source)
		_, origin.reservedRevision, _ = view.Record(store.SchemaRecord)
	} else {
		key.digest = sha256.Sum256(source)
	}

	isCurrent := tn.isCurrentSchema(source)
	if !isCurrent {
		// Compiling an older schema is expensive work. Acquire a slot briefly, which fails if the request is
		// restricted to cheap queries.
		t, err := acquireSlot(ctx, tn.service.scheduler)
		if err != nil {
			return nil, err
		}
		t.release()
	}

	defer work.Suspend(ctx).Resume(ctx)
	g, err := tn.service.compiler.cache.get(ctx, origin, source, key, func(isAwaited func() bool) (*graph.Graph, int, error) {
		// The compilation serves all requests of the tenant, so it has its own task and no deadline.
		var t work.Task
		ctx := work.With(context.Background(), &t)
		t.Init(tenant.service.scheduler, work.TaskConfig{Owner: work.Tenant(view.Tenant()), IsUrgent: isCurrent})
		t.Begin(ctx)
		defer t.End()

		pause := func() error {
			// Abort if no request is waiting anymore, except for the current schema. If its compilation were
			// aborted too, queries with short deadlines could never succeed.
			if !isAwaited() && !tenant.isCurrentSchema(source) {
				return errUnawaited
			}
			if err := t.Pause(ctx); err != nil {
				return contextError(err)
			}
			return nil
		}

		if reserved != nil {
			return reserved.compile(view, pause)
		}
		g, err := tenant.service.compiler.stored(ctx, view, source, pause)
		return g, len(source), err
	})

	switch {
	case err == nil:
		return g, nil
	case hasReason(err, apierr.Overloaded):
		return nil, err
	case ctx.Err() != nil:
		return nil, contextError(context.Cause(ctx))
	case tn.log.isReplicaOrEdge():
		// The cluster may still be able to compile the schema, because it may run a later version or have
		// more memory.
		e := NotServedByEdge("this edge cannot compile the schema")
		e.Err = fmt.Errorf("compile a schema at revision %d: %w", view.Revision(), err)
		return nil, e
	}
	return nil, internal(fmt.Errorf("compile a schema at revision %d: %w", view.Revision(), err))
}

// errUnawaited aborts the compilation of an older schema when no request is waiting for it anymore.
var errUnawaited = errors.New("no request waits for the schema")

// A compileFunc compiles a schema, and also returns the length of its text. isAwaited reports whether a
// request waits for the result.
type compileFunc func(isAwaited func() bool) (*graph.Graph, int, error)

// isCurrentSchema reports whether source is the current schema record of the tenant.
func (tn *Tenant) isCurrentSchema(source []byte) bool {
	now, err := tn.latestView()
	if err != nil {
		return false
	}
	newest, _, _ := now.Record(store.SchemaRecord)
	return recordID(newest) == recordID(source)
}

// stored compiles source, a schema that is stored in v, and charges the memory to c.storing.
func (c *compiler) stored(ctx context.Context, v store.View, source []byte, pause schema.Pauser) (g *graph.Graph, err error) {
	lease := c.storing.Lease(work.Tenant(v.Tenant()))
	defer lease.Release()
	err = c.withSchemaMemory(ctx, lease, func(reserve reserveFunc) error {
		compiled, err := compile(pause, reserve, string(source), schema.MaxSourceLen, v.Symbols().NewHandle(), pause.ValidateStored)
		if err == nil {
			// Compute the dependencies now. Otherwise each of many concurrent writes would compute its own
			// copy, outside the budget.
			err = compiled.PrepareDependencies(pause)
		}
		g = compiled
		return err
	})
	return g, err
}

// find returns the cached graph of a schema record, or nil. It takes no lock.
func (sc *schemaCache) find(source []byte) *graph.Graph {
	c := sc.lookup(source)
	if c == nil {
		return nil
	}
	if !c.used.Load() {
		c.used.Store(true)
	}
	return c.text.graph
}

// lookup returns the cache entry of a schema record, or nil. It does not mark the entry as used.
func (sc *schemaCache) lookup(source []byte) *tenantSchema {
	found, ok := sc.inUse.Load(recordID(source))
	if !ok || len(found.(*tenantSchema).source) != len(source) {
		return nil
	}
	return found.(*tenantSchema)
}

// get returns the compiled graph for a schema record. If the text is not cached, concurrent callers share a
// single compilation. If that fails, get returns its error. If ctx ends first, get returns the context's
// cause.
func (sc *schemaCache) get(ctx context.Context, origin schemaOrigin, source []byte, key textKey, compile compileFunc) (*graph.Graph, error) {
	for {
		t := sc.textOf(origin, source, key, compile)
		select {
		case <-t.done:
		case <-ctx.Done():
			t.waiters.Add(-1)
			return nil, context.Cause(ctx)
		}
		t.waiters.Add(-1)
		switch {
		case t.err == nil:
			return sc.add(origin, source, t), nil
		case !errors.Is(t.err, errUnawaited):
			return nil, t.err
		}
		// This caller arrived just as the compilation was being aborted, so start another one.
	}
}

// textOf returns the schemaText for key, and starts compiling it if it is not cached. It increments the
// waiters field, which the caller must decrement.
func (sc *schemaCache) textOf(origin schemaOrigin, source []byte, key textKey, compile compileFunc) *schemaText {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	t := sc.texts[key]
	if t != nil {
		t.waiters.Add(1)
		return t
	}
	t = &schemaText{key: key, done: make(chan struct{})}
	t.waiters.Add(1)
	sc.texts[key] = t
	go sc.compile(origin, source, t, compile)
	return t
}

// compile runs the compilation and stores its result in t. Errors are not cached.
func (sc *schemaCache) compile(origin schemaOrigin, source []byte, t *schemaText, compile compileFunc) {
	defer close(t.done)
	compiled, size, err := recoverCompile(func() (*graph.Graph, int, error) {
		return compile(func() bool { return t.waiters.Load() > 0 })
	})
	if err != nil {
		t.err = err
		sc.mu.Lock()
		defer sc.mu.Unlock()
		delete(sc.texts, t.key)
		return
	}

	t.graph = compiled
	t.textBytes = int64(size)

	// Use a weak pointer, because the graph may outlive the cache (see lastGenerated) and must not keep it
	// alive.
	cache := weak.Make(sc)
	compiled.OnResize(func() {
		if g := cache.Value(); g != nil {
			g.resize(t)
		}
	})

	sc.resize(t)
	sc.add(origin, source, t)
}

// add caches a compiled text as a tenant's schema and evicts others if necessary.
func (sc *schemaCache) add(origin schemaOrigin, source []byte, t *schemaText) *graph.Graph {
	sc.mu.Lock()
	defer sc.mu.Unlock()
	if found := sc.lookup(source); found != nil {
		return found.text.graph
	}

	s := &tenantSchema{source: source, text: t, origin: origin}
	sc.inUse.Store(recordID(source), s)
	s.element = sc.order.PushBack(s)
	sc.remember(s)
	sc.size += s.size()

	t.tenants++
	if t.tenants == 1 {
		// The text may have been evicted since it was compiled.
		sc.texts[t.key] = t
		sc.size += t.size
	}

	sc.trim(s)
	return s.text.graph
}
