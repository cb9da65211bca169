package migrate

import (
	"cmp"
	"context"
	"crypto/sha256"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/wait"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
)

// quietPeriod is the minimum time that the final comparison spends watching for writes to the source.
const quietPeriod = time.Second

// A sourceServer is the SpiceDB or OpenFGA that a migration reads.
type sourceServer struct {
	// id is the source ID, which is derived from the server's address.
	id string

	// allStores is true if the migration covers all stores of an OpenFGA server.
	allStores bool

	// list returns the server's current sources, keyed by tenant name. Its argument names the tenants that
	// are already being migrated. Such a tenant is omitted only if its source is confirmed to be deleted.
	list func(ctx context.Context, known []string) (map[string]source, error)
}

// A migration copies the data of one source server. It runs one tenantMigration for each source on that
// server.
type migration struct {
	// id is unique to this run.
	id       string
	client   *client.Client
	config   Config
	server   sourceServer
	counters counters

	// tenants holds the per-tenant migrations by tenant name. It is owned by the goroutine that calls run.
	tenants map[string]*tenantMigration

	// isCutOver is set once another client has changed one of the tenants, which suggests that applications
	// have switched to pemba. From then on, the migration writes no data to any tenant. Applications may
	// already be reading the other tenants, and a missing tenant may have been deleted on purpose.
	isCutOver atomic.Bool
}

// newMigration returns a new migration. The caller must set its server field.
func newMigration(c *client.Client, config Config) *migration {
	config.Parallel = max(config.Parallel, 1)
	return &migration{id: ulid.Make().String(), client: c, config: config, tenants: map[string]*tenantMigration{}}
}

// run migrates all sources, and returns the results sorted by tenant. If a single tenant fails, its error is
// in its Result.
func (mg *migration) run(ctx context.Context) ([]Result, error) {
	final, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var reporting sync.WaitGroup
	reporting.Go(func() { mg.counters.report(final, mg.config.Reporter) })
	defer reporting.Wait()
	defer cancel()

	if err := mg.discover(ctx); err != nil || len(mg.tenants) == 0 {
		return nil, err
	}
	if mg.config.Follow {
		if isReady := mg.follow(ctx); !isReady {
			return mg.results(), context.Cause(ctx)
		}
		ctx = final
		mg.counters.reset()
		mg.config.Reporter.Comparing()
		if err := mg.refresh(ctx); err != nil {
			return nil, err
		}
	}
	if err := mg.compare(ctx); err != nil {
		return nil, err
	}
	return mg.results(), nil
}

func (mg *migration) add(tenant string) *tenantMigration {
	mg.tenants[tenant] = &tenantMigration{migration: mg, tenant: tenant, result: Result{Err: errNotStarted}, copiedModels: map[string][sha256.Size]byte{}}
	return mg.tenants[tenant]
}

// discover populates mg.tenants with one tenant per source. It also adds tenants left by earlier runs whose
// OpenFGA stores have since been deleted.
func (mg *migration) discover(ctx context.Context) error {
	if err := mg.refresh(ctx); err != nil || !mg.server.allStores {
		return err
	}

	// A source ID depends on the server's address, which may have changed since an earlier run. Recover the
	// old IDs from the tenants that were copied from this server's current stores.
	isOurs := map[string]bool{mg.server.id: true}
	others := map[string]string{}
	for tenant, err := range mg.client.ListTenants(ctx) {
		if err != nil {
			return err
		}
		if tenant.OpenFGAStoreName == "" {
			continue
		}

		reply, err := migrationService(mg.client).GetMigration(ctx, &internalpb.GetMigrationRequest{Tenant: tenant.Name})
		switch {
		case err != nil && client.ReasonOf(err) != client.ReasonTenantNotFound:
			return err
		case mg.tenants[tenant.Name] == nil:
			others[tenant.Name] = reply.GetSource()
		case isSameSource(reply.GetSource(), mg.server.id):
			isOurs[reply.GetSource()] = true
		}
	}

	maps.DeleteFunc(others, func(_, source string) bool { return !isOurs[source] })
	if len(others) == 0 {
		return nil
	}
	for tenant := range others {
		mg.add(tenant)
	}
	return mg.refresh(ctx)
}

// refresh updates mg.tenants from the current state of the source server and of pemba. It adds a tenant for
// each new source, and marks deleted sources and conflicts. It removes an entry once both the source and its
// copy are gone.
func (mg *migration) refresh(ctx context.Context) error {
	sources, err := mg.server.list(ctx, slices.Collect(maps.Keys(mg.tenants)))
	if err != nil {
		return err
	}
	for tenant, s := range sources {
		if mg.tenants[tenant] == nil {
			mg.add(tenant)
		}
		if m := mg.tenants[tenant]; m.source == nil {
			m.source = s
		}
	}

	moves := mg.sortedTenants()
	states := make([]tenantState, len(moves))
	errs := make([]error, len(moves))
	mg.inParallel(len(moves), func(i int) { states[i], errs[i] = moves[i].inspect(ctx) })
	var verifiedThrough string
	for i, state := range states {
		if errs[i] != nil && conflictOf(errs[i]) == 0 {
			return errs[i]
		}
		verifiedThrough = max(verifiedThrough, state.claim.verifiedThrough())
	}

	for i, m := range moves {
		m.isDeleted = sources[m.tenant] == nil
		isMissing := errs[i] == nil && !states[i].exists
		switch {
		case m.isDeleted && (isMissing || conflictOf(errs[i]) == Deleted):
			delete(mg.tenants, m.tenant)
		case isMissing && m.tenant <= verifiedThrough:
			m.conflict = &ConflictError{m.tenant, Deleted}
			mg.isCutOver.Store(true)
		case errs[i] != nil:
			m.conflict = errs[i]
			mg.isCutOver.Store(true)
		}
	}

	for _, m := range moves {
		m.conflict = cmp.Or(m.conflict, m.requireNoCutover())
	}
	return nil
}

// compare runs the final comparison. It has three steps: mark, reconcile and confirm. Each step finishes for
// all tenants before the next step begins, so that a write to any source during the comparison is detected.
func (mg *migration) compare(ctx context.Context) error {
	moves := slices.DeleteFunc(mg.sortedTenants(), func(m *tenantMigration) bool { return m.isDeleted || m.conflict != nil })
	// The largest stores take longest, so they start first.
	slices.SortStableFunc(moves, func(a, b *tenantMigration) int { return cmp.Compare(b.estimate, a.estimate) })

	step := func(do func(*tenantMigration) error) {
		mg.counters.pending.Store(int64(len(moves)))
		mg.inParallel(len(moves), func(i int) {
			if m := moves[i]; m.result.Err == nil && ctx.Err() == nil {
				m.result.Err = mg.noteConflict(do(m))
			}
			mg.counters.pending.Add(-1)
		})
	}

	isCompared := map[*tenantMigration]bool{}
	for _, m := range moves {
		m.result.Err = nil
		isCompared[m] = true
	}

	step(func(m *tenantMigration) error { return m.source.mark(ctx) })
	marked := time.Now()
	step(func(m *tenantMigration) error { return m.reconcile(ctx) })
	wait.Sleep(ctx, quietPeriod-time.Since(marked))
	step(func(m *tenantMigration) error { return m.confirm(ctx) })
	if err := mg.refresh(ctx); err != nil || ctx.Err() != nil {
		return cmp.Or(context.Cause(ctx), err)
	}

	var newest string
	isComplete := true
	for _, m := range mg.sortedTenants() {
		if !isCompared[m] {
			// This tenant missed the comparison, so treat its source as changed. Typically, its OpenFGA store
			// was created while the comparison was running.
			m.result = Result{HasSourceChanged: true}
		}
		// Count a tenant as copied even if it has findings or errors, because applications may switch to it
		// anyway.
		isComplete = isComplete && (m.isDeleted || m.hasClaimed.Load())
		if isComplete {
			newest = m.tenant
		}
	}

	if newest != "" && mg.server.allStores {
		mg.recordVerified(ctx, moves, newest)
	}
	return context.Cause(ctx)
}

// recordVerified records in each tenant's claim that all OpenFGA stores up to the given ID have been copied.
// Later runs use this to recognize copies that were deleted in pemba. It changes no tuples or schemas, so it
// is safe even after a cutover.
func (mg *migration) recordVerified(ctx context.Context, moves []*tenantMigration, newest string) {
	mg.inParallel(len(moves), func(i int) {
		m := moves[i]
		if m.hasClaimed.Load() && (m.conflict == nil || conflictOf(m.conflict) == AfterCutover) {
			m.result.Err = cmp.Or(m.result.Err, m.takeOver(ctx, max(newest, m.claim.verifiedThrough())))
		}
	})
}

// noteConflict sets mg.isCutOver if err shows that another client has written to a tenant. It returns err.
func (mg *migration) noteConflict(err error) error {
	if conflictOf(err) == Written {
		mg.isCutOver.Store(true)
	}
	return err
}

// inParallel calls do(i) for each i in [0, n), with at most Config.Parallel calls running at once.
func (mg *migration) inParallel(n int, do func(i int)) {
	var workers sync.WaitGroup
	var next atomic.Int64
	for range min(n, mg.config.Parallel) {
		workers.Go(func() {
			for i := int(next.Add(1)); i <= n; i = int(next.Add(1)) {
				do(i - 1)
			}
		})
	}
	workers.Wait()
}

func (mg *migration) sortedTenants() []*tenantMigration {
	return slices.SortedFunc(maps.Values(mg.tenants), func(a, b *tenantMigration) int { return cmp.Compare(a.tenant, b.tenant) })
}

func (mg *migration) results() []Result {
	results := []Result{}
	for _, m := range mg.sortedTenants() {
		results = append(results, m.outcome())
	}
	return results
}
