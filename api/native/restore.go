package native

import (
	"context"

	fga "github.com/openfga/api/proto/openfga/v1"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/codec"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// BeginRestore creates a tenant to restore data into. Until FinishRestore, only imports can access
// the tenant.
func (s *migrationServer) BeginRestore(ctx context.Context, r *internalpb.BeginRestoreRequest) (*internalpb.BeginRestoreResponse, error) {
	request := authz.RestoreRequest{Tenant: r.GetTenant(), Source: r.GetSource(), Schema: r.GetSchema(), Tokens: r.GetConsistencyTokens()}
	request.MigrationRunID = r.GetMigrationRunId()
	request.Constraints = authz.Constraints{
		Single:  r.GetConstraints().GetSingleRelations(),
		Acyclic: r.GetConstraints().GetAcyclicRelations(),
		Never:   r.GetConstraints().GetInvariants(),
	}
	if st := r.GetStore(); st != nil {
		request.OpenFGAStore = &authz.OpenFGAStoreInfo{Name: st.GetName(), Created: st.GetCreateTime().AsTime()}
	}

	for _, given := range r.GetSyncs() {
		request.Syncs = append(request.Syncs, restoredSyncOf(given))
	}

	if err := s.service.BeginRestore(ctx, guard.CallerOf(ctx), request); err != nil {
		err = withFieldRenamed(err, "tokens", "consistency_tokens")
		return nil, withFieldRenamed(withFieldRenamed(err, "name", "store.name"), "create_time", "store.create_time")
	}
	return &internalpb.BeginRestoreResponse{}, nil
}

// restoredSyncOf converts one of the syncs in a BeginRestoreRequest.
func restoredSyncOf(given *internalpb.RestoredSync) authz.Sync {
	queries := map[string]authz.SyncQuery{}
	for _, q := range given.GetQueries() {
		queries[q.GetShape()] = authz.SyncQuery{HasRelation: q.GetHasRelation(), HasCaveat: q.GetHasCaveat(), HasExpiration: q.GetHasExpiration()}
	}
	return authz.Sync{
		Name:           given.GetName(),
		Shapes:         given.GetShapes(),
		Source:         given.GetSource(),
		IsReleased:     given.GetReleased(),
		ReleasedShapes: given.GetReleasedShapes(),
		Queries:        queries,
		MaxAge:         given.GetMaxAge().AsDuration(),
		Health:         authz.SyncHealth{Age: given.GetAge().AsDuration()},
	}
}

// FinishRestore ends a restore and makes the tenant available to all requests.
func (s *migrationServer) FinishRestore(ctx context.Context, r *internalpb.FinishRestoreRequest) (*internalpb.FinishRestoreResponse, error) {
	end := authz.RestoreEnd{Tenant: r.GetTenant(), Source: r.GetSource(), Tuples: int64(r.GetTupleCount())}
	token, err := s.service.FinishRestore(ctx, guard.CallerOf(ctx), end)
	if err != nil {
		return nil, err
	}
	return &internalpb.FinishRestoreResponse{ConsistencyToken: token}, nil
}

// ImportStore adds an authorization model to an OpenFGA store, and writes and deletes its tuples.
func (s *migrationServer) ImportStore(ctx context.Context, r *internalpb.ImportStoreRequest) (*internalpb.ImportStoreResponse, error) {
	request, err := storeImportOf(ctx, r)
	if err != nil {
		return nil, err
	}
	token, err := s.service.OpenFGAStores().Import(ctx, guard.CallerOf(ctx), request)
	if err != nil {
		return nil, err
	}
	return &internalpb.ImportStoreResponse{ConsistencyToken: token}, nil
}

func storeImportOf(ctx context.Context, r *internalpb.ImportStoreRequest) (authz.OpenFGAImportRequest, error) {
	if n := len(r.GetWrites()) + len(r.GetDeletes()); n > authz.MaxUpdates {
		return authz.OpenFGAImportRequest{}, tooMany("writes", n, authz.MaxUpdates)
	}
	request := authz.OpenFGAImportRequest{Tenant: r.GetTenant(), Restoring: r.GetRestoring(), Assertions: r.GetModel().GetAssertions()}
	if m := r.GetModel(); m != nil {
		// The guard sees this field only as bytes, but every read of the model decodes it.
		if err := authz.CheckModelObjects(codec.CountMessages(&fga.AuthorizationModel{}, m.GetOpenfgaModel())); err != nil {
			return authz.OpenFGAImportRequest{}, err
		}
		request.Model = &authz.Model{ID: m.GetId(), Original: m.GetOpenfgaModel(), Schema: m.GetSchema(), Constraints: constraintsOf(m.GetConstraints())}
	}
	var err error
	request.Writes, err = tuplesOf(ctx, "writes", r.GetWrites())
	if err != nil {
		return authz.OpenFGAImportRequest{}, err
	}
	deletes, err := tuplesOf(ctx, "deletes", r.GetDeletes())
	if err != nil {
		return authz.OpenFGAImportRequest{}, err
	}
	for _, t := range deletes {
		request.Deletes = append(request.Deletes, t.Key())
	}
	return request, nil
}

func protoDifference(d authz.Difference) *pembav1.TupleDifference {
	return &pembav1.TupleDifference{Before: protoTupleOrNil(d.Before), After: protoTupleOrNil(d.After)}
}

// protoTupleOrNil converts a tuple to its message. It returns nil if t is nil.
func protoTupleOrNil(t *tuple.Tuple) *pembav1.Tuple {
	if t == nil {
		return nil
	}
	return tuplepb.Tuple(*t)
}
