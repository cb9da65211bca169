package migrate

import (
	"context"
	"iter"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// A source is a running server that a tenant is copied from.
type source interface {
	// snapshot returns the current state of the source.
	snapshot(ctx context.Context) (*snapshot, error)

	// watch visits the changes after a snapshot in their order, until ctx ends or it cannot
	// continue. It survives lost connections, after which it may repeat the last changes. It runs
	// concurrently with the other methods.
	watch(ctx context.Context, state *snapshot, visit func([]bulk.Update) error) error

	// apply writes changes from watch to the tenant. It returns the consistency token of its last
	// successful write, also with an error. The token is empty if it has written no tuples.
	apply(ctx context.Context, changes []bulk.Update) (token string, err error)
}

// A snapshot is the state of a source at one moment.
type snapshot struct {
	// id identifies the source. It is the same in all its snapshots.
	id     string
	schema string

	tuples iter.Seq2[tuple.Tuple, error]

	// position is the revision of a SpiceDB's snapshot.
	position string

	// The other fields are set if the source is an OpenFGA store. log has the changes after the snapshot.
	// copyModels writes the models to the tenant, and returns descriptions of the models that pemba refuses.
	store      *pb.Store
	log        *changeLog
	copyModels func(ctx context.Context, restoring bool) (refused []string, err error)
}

// A move copies a source into a tenant.
type move struct {
	client *client.Client
	config Config
	source source

	// result has the name of the tenant from the start, and grows as the move proceeds.
	result Result
}

// run copies the source, follows it if the configuration says so, and compares both sides.
func (m *move) run(ctx context.Context) (Result, error) {
	state, err := m.source.snapshot(ctx)
	if err != nil {
		return Result{}, err
	}
	tenant := m.result.Tenant
	r := restore{client: m.client, reporter: m.config.Reporter, request: &pb.BeginRestoreRequest{
		Tenant: tenant, Source: state.id, Schema: state.schema, Store: state.store,
	}}
	if err := m.begin(ctx, r); err != nil {
		return Result{}, err
	}
	if err := m.copy(ctx, r, state); err != nil {
		return Result{}, &StageError{Copying, tenant, err}
	}
	stage, finish := Comparing, m.compare
	if m.config.Follow {
		stage, finish = Following, m.follow
	}
	c, err := finish(ctx, state)
	if err != nil {
		return Result{}, &StageError{stage, tenant, err}
	}
	m.result.Tuples = c.tuples
	m.result.Differences = c.differences
	m.result.Examples = c.examples
	return m.result, nil
}

// begin starts the restore of the tenant. If the tenant exists, begin first deletes it in two cases:
// it has no schema and therefore no tuples, or an interrupted copy of the same source has left it.
func (m *move) begin(ctx context.Context, r restore) error {
	tenant := m.result.Tenant
	_, err := m.client.ReadSchema(ctx, client.ReadSchemaRequest{Tenant: tenant, Consistency: client.Latest()})
	switch reason := reasonOf(err); {
	case err == nil:
		return &NotEmptyError{tenant}
	case reason == client.ReasonUnknownTenant:
		return r.begin(ctx)
	case reason != client.ReasonNoSchema && reason != client.ReasonTenantRestoring:
		return err
	}
	// Before anything is deleted, this call refuses an invalid schema and a restore of other data.
	if err := r.begin(ctx); err != nil && status.Code(err) != codes.AlreadyExists {
		return err
	}
	if err := m.client.DeleteTenant(ctx, tenant); err != nil {
		return err
	}
	return r.begin(ctx)
}

// copy writes the models and the tuples of a snapshot, and finishes the restore.
func (m *move) copy(ctx context.Context, r restore, state *snapshot) (err error) {
	if state.store != nil {
		if _, err := state.copyModels(ctx, true); err != nil {
			return err
		}
	}
	var tuples uint64
	// A store may have no model yet.
	if state.schema != "" {
		tuples, err = r.importTuples(ctx, state.tuples, "")
		if err != nil {
			return err
		}
	}
	m.result.Token, err = r.finish(ctx, tuples)
	if err != nil {
		return err
	}
	m.config.Reporter.Copied(m.result.Tenant, tuples, state.store != nil)
	return nil
}
