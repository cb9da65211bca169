package migrate

import (
	"context"
	"slices"
	"time"
)

// refreshInterval is the minimum time between scans for new OpenFGA stores, deleted OpenFGA stores and
// conflicts.
const refreshInterval = 2 * time.Second

// followers runs one goroutine for each tenant, which reconciles the tenant and then follows the changes of
// its source. The maps are owned by the goroutine that runs migration.follow.
type followers struct {
	migration *migration

	// slots is a semaphore that limits how many tenants make their initial copy at the same time.
	slots chan struct{}

	// Each goroutine sends its tenant on f.copied when the initial copy is done, and on f.ended just before
	// it exits.
	copied, ended chan *tenantMigration

	// The running map holds the cancel function for each tenant's goroutine. The copying map holds the subset
	// of those tenants that are still making their initial copy.
	running map[*tenantMigration]context.CancelFunc
	copying map[*tenantMigration]bool

	// isReported has an entry for each tenant that has been started. The value is true once Reporter.Stopped
	// has been called for the tenant.
	isReported map[*tenantMigration]bool
}

// follow copies all sources and then follows their changes until ctx is done. It reports whether it got as
// far as calling Reporter.Following. It returns false if ctx is done before then, or if all tenants have
// failed.
func (mg *migration) follow(ctx context.Context) (isReady bool) {
	f := &followers{
		migration:  mg,
		slots:      make(chan struct{}, mg.config.Parallel),
		copied:     make(chan *tenantMigration),
		ended:      make(chan *tenantMigration),
		running:    map[*tenantMigration]context.CancelFunc{},
		copying:    map[*tenantMigration]bool{},
		isReported: map[*tenantMigration]bool{},
	}
	defer f.wait()

	refresh := time.NewTimer(refreshInterval)
	defer refresh.Stop()
	for f.adjust(ctx); ctx.Err() == nil; {
		if len(f.running) == 0 && !f.awaitsNewStores() {
			return false
		}

		mg.counters.pending.Store(int64(len(f.copying)))
		mg.counters.isFollowing.Store(len(f.copying) == 0)
		if !isReady && len(f.copying) == 0 {
			isReady = true
			f.reportStopped()
			mg.config.Reporter.Following(f.estimate())
		}

		select {
		case m := <-f.copied:
			delete(f.copying, m)
		case m := <-f.ended:
			f.remove(m)
			if len(f.running) == 0 {
				// Check whether the tenant failed because its OpenFGA store was deleted.
				f.refresh(ctx)
			}
		case <-refresh.C:
			f.refresh(ctx)
			f.reportStopped()
			refresh.Reset(refreshInterval + time.Duration(len(mg.tenants))*pollDelayPerStore)
		case <-ctx.Done():
		}
	}
	return isReady
}

func (f *followers) refresh(ctx context.Context) {
	// A failed refresh may have missed a conflict, so start new goroutines only after a successful one.
	if err := f.migration.refresh(ctx); err == nil {
		f.adjust(ctx)
	} else if ctx.Err() == nil {
		f.migration.config.Reporter.Retrying(err)
	}
}

// adjust starts a goroutine for each new tenant, and stops the goroutines of tenants that have a conflict or
// whose source was deleted.
func (f *followers) adjust(ctx context.Context) {
	for m, stop := range f.running {
		if m.isDeleted || m.conflict != nil {
			stop()
		}
	}
	for _, m := range f.migration.sortedTenants() {
		if _, isStarted := f.isReported[m]; isStarted {
			continue
		}
		f.isReported[m] = false
		if m.isDeleted || m.conflict != nil {
			continue
		}
		ctx, stop := context.WithCancel(ctx)
		f.running[m] = stop
		f.copying[m] = true
		go func() {
			defer stop()
			m.result.Err = f.migration.noteConflict(f.copyAndFollow(ctx, m))
			f.ended <- m
		}()
	}
}

func (f *followers) copyAndFollow(ctx context.Context, m *tenantMigration) error {
	f.slots <- struct{}{}
	err := m.source.mark(ctx)
	if err == nil {
		err = m.reconcile(ctx)
	}
	<-f.slots
	if err != nil {
		return err
	}
	// Warn now, so that the operator can fix these problems before stopping writes to the source.
	for _, finding := range slices.Concat(m.result.Examples, m.result.Unevaluable) {
		f.migration.config.Reporter.Warning("tenant " + m.tenant + " will fail the final comparison: " + finding)
	}
	select {
	case f.copied <- m:
		return m.applyChanges(ctx)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (f *followers) remove(m *tenantMigration) {
	delete(f.running, m)
	delete(f.copying, m)
}

// wait waits for all goroutines to exit. Their context must already be canceled.
func (f *followers) wait() {
	for len(f.running) > 0 {
		f.remove(<-f.ended)
	}
}

// awaitsNewStores reports whether an idle migration should keep waiting for new OpenFGA stores. It should if
// it covers a whole server and all of its previous stores were deleted at the source.
func (f *followers) awaitsNewStores() bool {
	g := f.migration
	return g.server.allStores && !slices.ContainsFunc(g.results(), func(r Result) bool { return !r.IsDeleted })
}

func (f *followers) reportStopped() {
	for _, m := range f.migration.sortedTenants() {
		if isReported, isStarted := f.isReported[m]; isStarted && !isReported && f.running[m] == nil {
			f.isReported[m] = true
			f.migration.config.Reporter.Stopped(m.outcome())
		}
	}
}

// estimate returns the expected duration of the final comparison. All running tenants must have finished
// their initial copy.
func (f *followers) estimate() time.Duration {
	var estimates []time.Duration
	for m := range f.running {
		estimates = append(estimates, m.estimate)
	}
	slices.Sort(estimates)
	// Simulate the final comparison, in which the first idle worker takes the slowest remaining tenant.
	workers := make([]time.Duration, f.migration.config.Parallel)
	for _, estimate := range slices.Backward(estimates) {
		workers[slices.Index(workers, slices.Min(workers))] += estimate
	}
	return quietPeriod + slices.Max(workers)
}
