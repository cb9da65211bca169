package authz

import (
	"cmp"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/test/allocations"
	"github.com/pemba-authz/pemba/test/harness"
)

// partials returns a short schema that expands to n times n relations. Its names begin with prefix.
func partials(prefix string, n int) string {
	var b strings.Builder
	b.WriteString("use partial\ndefinition user {}\npartial p {\n")
	for i := range n {
		fmt.Fprintf(&b, "relation %s%d: user\n", prefix, i)
	}
	b.WriteString("}\n")
	for i := range n {
		fmt.Fprintf(&b, "definition %s%d {...p}\n", prefix, i)
	}
	return b.String()
}

func allocatedBytes() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.TotalAlloc
}

// Every call that takes a schema must reject one that is too large before it has used the memory.
func TestSchema_IsRejectedBeforeItTakesTooMuchMemory(t *testing.T) {
	if !allocations.IsInOwnProcess(t) {
		return
	}
	w, ctx := newWorld(t), t.Context()
	const limit = 8 << 20
	w.Service = New(w.cluster, w.checker, Options{MaxSchemaMemory: limit})
	patterns := "caveat c(a string) { " + strings.Repeat(`a.matches("^\\pL{200}$") || `, 3) + "false }"
	for name, call := range map[string]func(source string) error{
		"write": func(source string) error {
			_, _, err := w.openFor(ctx).Schemas().Write(ctx, ann, WriteSchemaRequest{Source: source})
			return err
		},
		"diff": func(source string) error {
			_, err := w.openFor(ctx).Schemas().Diff(ctx, DiffSchemaRequest{Source: source})
			return err
		},
		"validate": func(source string) error {
			_, err := w.ValidateSchema(ctx, source)
			return err
		},
		"restore": func(source string) error {
			return w.BeginRestore(ctx, ann, RestoreRequest{Tenant: "restored", Source: "backup", Schema: source})
		},
	} {
		for _, source := range []string{partials("r", 300), "definition user { relation r: " + strings.Repeat("user|", 100_000) + "user }", patterns} {
			if name == "validate" && source == patterns {
				// Validation alone keeps no regular expression.
				continue
			}
			before := allocatedBytes()
			err := call(source)
			allocated := allocatedBytes() - before
			if outcomeOf(t, err) != "REQUEST_TOO_LARGE/schema_memory schema" || !strings.Contains(err.Error(), "--memory-limit") || allocated > 2*limit {
				t.Errorf("%s %.30q: got %v after allocating %d bytes, want REQUEST_TOO_LARGE after at most %d", name, source, err, allocated, 2*limit)
			}
		}
	}
	if w.scheduler.Memory.Used() != 0 {
		t.Errorf("%d bytes are still reserved, want 0", w.scheduler.Memory.Used())
	}
}

// The compiled forms of old schemas and their symbols are charged to the tenant, and freed with it.
func TestTenantSize_CountsCompiledSchemas(t *testing.T) {
	if !allocations.IsInOwnProcess(t) {
		return
	}
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann")
	before := allocations.LiveHeap()
	w.tenant("shop", partials("a", 50))
	for _, prefix := range []string{"b", "c", "d"} {
		w.graphAt("shop")
		if _, _, err := w.in("shop").open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: partials(prefix, 50)}); err != nil {
			t.Fatal(err)
		}
	}
	var size, heap int64
	isClose := func() bool {
		size = harness.Must(w.TenantQuota(t.Context(), "shop")).Size
		heap = allocations.LiveHeap() - before
		return size > heap*2/3 && size < heap*3/2
	}
	if !allocations.IsCollected(isClose) || size < 2<<20 {
		t.Errorf("got a size of %d bytes, want at least 2 MiB and about the heap's growth of %d", size, heap)
	}
	t.Logf("size %d, heap %d", size, heap)
	if err := w.DeleteTenant(t.Context(), ann, "shop"); err != nil {
		t.Fatal(err)
	}
	if !allocations.IsCollected(func() bool {
		return w.cluster.Store().Symbols().Lookup("a1") == 0 && allocations.LiveHeap()-before < size/5
	}) {
		t.Errorf("after the deletion, %d of %d bytes are left, want less than a fifth", allocations.LiveHeap()-before, size)
	}
}

func TestTenantQuota_CountsTheCurrentSchema(t *testing.T) {
	w := newWorld(t)
	w.tenant("shop", partials("a", 2))
	w.setQuota("shop", 1<<20)
	write := func(source string) string {
		_, _, err := w.in("shop").open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: source})
		return outcomeOf(t, err)
	}
	if got := write(partials("a", 50)); got != "TENANT_QUOTA_EXCEEDED tenant" {
		t.Errorf("a short text with 2,500 relations: got %s, want TENANT_QUOTA_EXCEEDED", got)
	}
	// Older schemas are evicted first, so they never block a tenant that is within its quota.
	for i := range 8 {
		if got := write(partials("a", 15) + fmt.Sprint("// ", i)); got != "ok" {
			t.Fatalf("schema %d: got %s, want ok", i, got)
		}
		w.graphAt("shop")
	}
	if _, err := w.in("shop").open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, "a1:x#a1@user:ann")}); err != nil {
		t.Error(err)
	}
}

func TestSchemaCache_OneTenantCannotEvictTheSchemasOfOthers(t *testing.T) {
	w := newWorld(t)
	w.compiler.cache.maxBytes = 1 << 20
	w.tenant("bank", docs+"// bank")
	kept := w.graphAt("bank")
	w.tenant("shop", partials("a", 2))
	for i := range 10 {
		if _, _, err := w.in("shop").open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: partials("a", 14) + fmt.Sprint("// ", i)}); err != nil {
			t.Fatal(err)
		}
		w.graphAt("shop")
	}
	if got := w.graphAt("bank"); got != kept || w.compiler.cache.size > w.compiler.cache.maxBytes {
		t.Errorf("got graph %d and a cache of %d bytes, want graph %d and at most %d bytes", got.ID(), w.compiler.cache.size, kept.ID(), w.compiler.cache.maxBytes)
	}
}

func TestSchemaMemory_OneOwnerLeavesHeadroomAndWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &compiler{maxMemory: 150}
		b := &work.Budget{Size: 200}
		granted := make(chan *work.Lease, 10)
		// start asks for memory in two steps, and returns the lease if it is granted at once.
		start := func(tenant string, bytes int64) *work.Lease {
			go func() {
				lease := b.Lease(work.Tenant(tenant))
				if c.withSchemaMemory(t.Context(), lease, func(reserve reserveFunc) error { return cmp.Or(reserve(1), reserve(bytes)) }) == nil {
					granted <- lease
				}
			}()
			synctest.Wait()
			if len(granted) == 0 {
				return nil
			}
			return <-granted
		}
		first := start("shop", 100)
		if first == nil || start("shop", 100) != nil || start("bank", 70) == nil || start("third", 90) != nil {
			t.Fatalf("got %d reserved bytes, want 100 of shop and 70 of bank", b.Used())
		}
		first.Release()
		synctest.Wait()
		if len(granted) != 1 || b.Used() > b.Size {
			t.Errorf("after a release, %d more are granted and %d bytes reserved, want 1 and at most 200", len(granted), b.Used())
		}
	})
}

func TestSchemaCache_AReservedSchemaLeavesHalfOfTheCacheToOthers(t *testing.T) {
	w := newWorld(t)
	w.tenant("large", partials("a", 14))
	w.graphAt("large")
	w.compiler.cache.mu.Lock()
	large := w.compiler.cache.order.Back().Value.(*tenantSchema)
	large.origin.reservedRevision = 1
	w.compiler.cache.maxBytes = large.text.size
	w.compiler.cache.mu.Unlock()
	w.tenant("bank", "definition bank {}")
	kept := w.graphAt("bank")
	w.tenant("shop", "definition shop {}")
	w.graphAt("shop")
	if got := w.graphAt("bank"); got != kept {
		t.Errorf("got graph %d, want the cached graph %d", got.ID(), kept.ID())
	}
}
