package migrate

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
)

// A tenantMigration copies one source to one tenant, and keeps the tenant up to date.
type tenantMigration struct {
	migration *migration
	tenant    string

	// hasClaimed is set once the initial copy is complete and this process has stored its claim in the
	// tenant.
	hasClaimed atomic.Bool

	// isDeleted is true if the source's OpenFGA store no longer exists. A non-nil conflict explains why the
	// tenant must not be written to. Only migration.refresh sets these fields.
	isDeleted bool
	conflict  error

	// The remaining fields are owned by the goroutine that is currently working on this tenant.
	source   source
	claim    claim
	sequence int
	result   Result

	// copiedModels maps the ID of each copied model to a digest of its assertions.
	copiedModels map[string][sha256.Size]byte

	// estimate is the expected duration of the final comparison.
	estimate time.Duration
}

var errNotStarted = errors.New("the migration ended before it reached this store")

// errUnstorable means that a tenant's migration stopped because of the tuples listed in Result.Unevaluable.
var errUnstorable = errors.New("pemba cannot store some tuples of the source")

// reconcile takes a new snapshot of the source and makes the tenant equal to it. It records the remaining
// differences in m.result. The caller must have called m.source.mark.
func (m *tenantMigration) reconcile(ctx context.Context) error {
	m.result = Result{Changes: m.result.Changes}
	state, err := m.source.snapshot(ctx)
	if err != nil {
		return err
	}
	defer state.close()
	if err := m.checkTuples(state); err != nil {
		return err
	}
	// Do not make a partial copy. A missing tuple could be a ban, so omitting it could grant access.
	if len(state.unstorable) > 0 {
		return errUnstorable
	}
	err = m.update(ctx, state)
	if isRejection(err) && len(m.result.Unevaluable) > 0 {
		m.result.addDifference(err.Error())
		return errUnstorable
	}
	return err
}

// isRejection reports whether the cluster has rejected the content of a request.
func isRejection(err error) bool {
	return client.ReasonOf(err) != "" && (status.Code(err) == codes.InvalidArgument || status.Code(err) == codes.FailedPrecondition)
}

// checkTuples counts the snapshot's tuples in m.result, and records those that pemba cannot store or
// evaluate.
func (m *tenantMigration) checkTuples(state *snapshot) error {
	models := state.models
	if state.store == nil {
		models = []*internalpb.StoreModel{{Schema: state.schema}}
	}
	checker := newTupleChecker(models...)
	m.result.Unevaluable = state.unstorable
	for t, err := range state.tuples {
		if err != nil {
			return err
		}
		m.result.Tuples++
		if err := checker.check(t); err != nil {
			m.result.Unevaluable = append(m.result.Unevaluable, fmt.Sprintf("%s: %v", t.Key(), err))
		}
	}
	return nil
}

// update brings the tenant in line with the snapshot. It creates the tenant or takes over an existing copy,
// and then repairs any differences.
func (m *tenantMigration) update(ctx context.Context, state *snapshot) error {
	tenant, err := m.inspect(ctx)
	if err := cmp.Or(err, m.requireNoCutover()); err != nil {
		return err
	}

	if tenant.claim == "" {
		err = m.copy(ctx, state, tenant.exists)
	} else {
		err = m.takeOver(ctx, tenant.claim.verifiedThrough())
	}
	if err != nil {
		return err
	}

	rejected, err := m.copyModels(state.models, m.modelWriter(ctx))
	if err != nil {
		return err
	}
	for _, description := range append(rejected, state.unconvertible...) {
		m.result.addDifference(description)
	}

	start := time.Now()
	c, err := m.compare(ctx, state)
	if err != nil {
		return err
	}
	m.estimate = state.readTime + time.Since(start)
	if !c.hasOtherSchema && len(c.differences) == 0 {
		return nil
	}

	if err := m.repair(ctx, state, c); err != nil {
		return err
	}
	c, err = m.compare(ctx, state)
	if err != nil {
		return err
	}
	c.describe(&m.result)
	return nil
}

// copy creates the tenant from a snapshot. If the tenant already exists, it must be empty or left over from
// an interrupted copy, and it is deleted first.
func (m *tenantMigration) copy(ctx context.Context, state *snapshot, exists bool) error {
	migration := m.migration
	m.renewClaim("")
	clear(m.copiedModels)
	r := restore{
		client:  migration.client,
		counter: &sharedCounter{total: &migration.counters.written},
		request: &internalpb.BeginRestoreRequest{
			Tenant:         m.tenant,
			Source:         migration.server.id,
			Schema:         state.schema,
			Store:          state.store,
			MigrationRunId: string(m.claim),
		},
	}

	if exists {
		// Try to begin the restore before deleting anything. That detects an invalid schema, or a restore
		// from other data that is already in progress.
		if err := r.begin(ctx); err != nil && client.ReasonOf(err) != client.ReasonTenantAlreadyExists {
			return err
		}
		if err := migration.client.DeleteTenant(ctx, m.tenant); err != nil {
			return err
		}
	}

	if err := r.begin(ctx); err != nil {
		return err
	}
	_, err := m.copyModels(state.models, func(model *internalpb.StoreModel) error { return r.importModel(ctx, model) })
	var tuples uint64
	// An OpenFGA store without a model has no schema, so no tuples can be imported.
	if err == nil && state.schema != "" {
		tuples, err = r.importTuples(ctx, state.tuples, "")
	}
	if err := cmp.Or(err, m.requireNoCutover()); err != nil {
		return err
	}

	if _, err := r.finish(ctx, tuples); err != nil {
		return err
	}
	m.hasClaimed.Store(true)
	migration.config.Reporter.Copied(m.tenant, tuples, state.store != nil)
	return nil
}

func (m *tenantMigration) modelWriter(ctx context.Context) func(*internalpb.StoreModel) error {
	return func(model *internalpb.StoreModel) error {
		return m.write(ctx, &internalpb.WriteMigrationRequest{Model: model})
	}
}

// copyModels passes each new or modified OpenFGA model to the given write function. A model counts as
// modified if its assertions have changed. If the cluster rejects an older model, copyModels adds a
// description to its result and continues. A rejection of the newest model is an error.
func (m *tenantMigration) copyModels(models []*internalpb.StoreModel, write func(*internalpb.StoreModel) error) (rejected []string, err error) {
	for i, model := range models {
		digest := sha256.Sum256(model.GetAssertions())
		if m.copiedModels[model.GetId()] == digest {
			continue
		}
		switch err := write(model); {
		case err == nil:
			m.copiedModels[model.GetId()] = digest
		case status.Code(err) == codes.InvalidArgument && i < len(models)-1:
			rejected = append(rejected, describeRejectedModel(model.GetId(), err))
		default:
			return nil, err
		}
	}
	return rejected, nil
}

// confirm checks that neither side was modified during the final comparison. If the source was, it sets
// m.result.HasSourceChanged. If another client wrote to the tenant, it returns a *ConflictError.
func (m *tenantMigration) confirm(ctx context.Context) (err error) {
	copied := &export{client: m.migration.client, tenant: m.tenant}
	m.result.HasSourceChanged, err = m.source.hasChanged(ctx, copied.tuples(ctx))
	if err != nil {
		return err
	}
	tenant, err := m.inspect(ctx)
	m.result.Token = tenant.token
	return err
}

// outcome returns the final result for the tenant. It must not be called while a goroutine is working on m.
func (m *tenantMigration) outcome() Result {
	r := m.result
	switch {
	case m.conflict != nil:
		r = Result{Err: m.conflict}
	case m.isDeleted:
		r = Result{IsDeleted: true}
	case errors.Is(r.Err, errUnstorable):
		r.Err = nil
	}
	r.Tenant = m.tenant
	return r
}
