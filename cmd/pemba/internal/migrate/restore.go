package migrate

import (
	"context"
	"iter"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// batchSize is the number of tuples per write during the initial copy. It is also the approximate limit on
// changes per write while following a source.
const batchSize = 1000

// A restore creates and fills a new tenant. The tenant serves no requests until the restore is finished.
type restore struct {
	client  *client.Client
	counter Counter

	// request names the tenant and identifies the data that it is restored from.
	request *internalpb.BeginRestoreRequest
}

// migrationService returns a MigrationService client that retries failed calls. Its methods are all safe to
// retry.
func migrationService(c *client.Client) internalpb.MigrationServiceClient {
	return internalpb.NewMigrationServiceClient(c.RetryingConn())
}

// begin creates the tenant. It also succeeds if an interrupted restore of the same data has already created
// it.
func (r restore) begin(ctx context.Context) error {
	_, err := migrationService(r.client).BeginRestore(ctx, r.request)
	return err
}

func (r restore) importModel(ctx context.Context, model *internalpb.StoreModel) error {
	_, err := migrationService(r.client).ImportStore(ctx, &internalpb.ImportStoreRequest{Tenant: r.request.GetTenant(), Restoring: true, Model: model})
	return err
}

// importTuples writes the tuples and returns their number. If id is not empty, it resumes an interrupted
// import with the same ID.
func (r restore) importTuples(ctx context.Context, tuples iter.Seq2[tuple.Tuple, error], id string) (uint64, error) {
	source := func(yield func(bulk.Update, error) bool) {
		for t, err := range tuples {
			if !yield(bulk.Update{Op: bulk.OpTouch, Tuple: t}, err) {
				return
			}
		}
	}
	// Any order is safe, because the tenant serves no requests yet.
	plan, err := bulk.NewUnorderedPlan(r.client, source, bulk.Config{
		Tenant:           r.request.GetTenant(),
		BatchSize:        batchSize,
		AllowUnsafe:      true,
		AllowEpochExpiry: true,
		Progress: func(p bulk.Progress) {
			r.counter.Begin(int64(p.Resumed))
			r.counter.Show(int64(p.Written))
		},
	})
	if err != nil {
		return 0, err
	}
	result, err := plan.Import(ctx, bulk.ImportConfig{ID: id, Resume: id != "", Restoring: true})
	r.counter.Done(int64(result.Written))
	return result.Written, err
}

// fill writes the models and the tuples, and finishes the restore. The caller passes the number of tuples as
// n. If an earlier call was interrupted, fill resumes its import.
func (r restore) fill(ctx context.Context, models []*internalpb.StoreModel, tuples iter.Seq[tuple.Tuple], n int) (token string, err error) {
	for _, model := range models {
		if err := r.importModel(ctx, model); err != nil {
			return "", err
		}
	}
	if n > 0 {
		withoutErrors := func(yield func(tuple.Tuple, error) bool) {
			tuples(func(t tuple.Tuple) bool { return yield(t, nil) })
		}
		if _, err := r.importTuples(ctx, withoutErrors, r.request.GetSource()); err != nil {
			return "", err
		}
	}
	return r.finish(ctx, uint64(n))
}

// finish opens the tenant for requests, provided that it has the given number of tuples.
func (r restore) finish(ctx context.Context, tuples uint64) (token string, err error) {
	request := &internalpb.FinishRestoreRequest{Tenant: r.request.GetTenant(), Source: r.request.GetSource(), TupleCount: tuples}
	reply, err := migrationService(r.client).FinishRestore(ctx, request)
	return reply.GetConsistencyToken(), err
}
