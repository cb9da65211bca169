package migrate

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/internal/wait"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/schema/openfga"
)

const (
	// pollInterval is the pause after a poll has found the end of a store's changes.
	pollInterval = 250 * time.Millisecond

	// maxPollTime is how long a poll collects changes before they are applied.
	maxPollTime = time.Second
)

// openFGASource is the source for one OpenFGA store. A store has several models, and may have tuples
// that none of them allows, so the source writes to the cluster with TenantService.ImportStore.
type openFGASource struct {
	client   *openFGAClient
	store    *fga.Store
	target   *client.Client
	reporter Reporter

	// extraPause is added to pollInterval until finishing is closed, which means that the caller is
	// waiting for the last changes.
	extraPause time.Duration
	finishing  <-chan struct{}

	// tuples belongs to the last snapshot. It is nil before the first one.
	tuples *openFGATuples

	// copiedModels maps the ID of each copied model to a digest of its assertions.
	copiedModels map[string][sha256.Size]byte

	// watchPosition is the newest position in the change log that watch has reached, or nil.
	watchPosition atomic.Pointer[string]

	// hasNewModel is set by watch, and makes the next apply copy the models.
	hasNewModel atomic.Bool
}

// close frees the tuples of the last snapshot.
func (s *openFGASource) close() {
	if s.tuples != nil && s.tuples.release != nil {
		s.tuples.release()
	}
}

// snapshot reads the store. The tuples of the previous snapshot become unreadable.
func (s *openFGASource) snapshot(ctx context.Context) (*snapshot, error) {
	s.close()
	log := &changeLog{client: s.client, store: s.store.GetId(), recent: map[changedTuple]recentTuple{}}
	s.tuples = &openFGATuples{client: s.client, store: s.store.GetId(), log: log}
	if position := s.watchPosition.Load(); position != nil {
		log.position = *position
	}
	if err := s.tuples.load(ctx, s.reporter.NewCounter("tuples read")); err != nil {
		return nil, err
	}
	models, unconvertible, err := s.readModels(ctx)
	if err != nil {
		return nil, err
	}
	state := &snapshot{
		id: "openfga", log: log, tuples: s.tuples.all,
		store: &pb.Store{Name: s.store.GetName(), CreateTime: s.store.GetCreatedAt()},
		copyModels: func(ctx context.Context, restoring bool) ([]string, error) {
			refused, err := s.copyModels(ctx, models, restoring)
			return append(refused, unconvertible...), err
		},
	}
	if len(models) > 0 {
		state.schema = models[len(models)-1].GetSchema()
	}
	return state, nil
}

// readModels returns the models with their assertions, oldest first. OpenFGA cannot delete a model,
// so an old model that pemba cannot convert must not prevent the move. Such models are left out and
// described in unconvertible.
func (s *openFGASource) readModels(ctx context.Context) (models []*pb.StoreModel, unconvertible []string, err error) {
	newestFirst, err := s.client.models(ctx, s.store.GetId())
	if err != nil {
		return nil, nil, err
	}
	for i, m := range slices.Backward(newestFirst) {
		text, err := openfga.Text(m)
		if err != nil && i == 0 {
			return nil, nil, fmt.Errorf("the newest model, %s: %w", m.GetId(), err)
		}
		if err != nil {
			unconvertible = append(unconvertible, describeRefusedModel(m.GetId(), err))
			continue
		}
		encoded, err := s.encodeModel(ctx, m, text)
		if err != nil {
			return nil, nil, err
		}
		models = append(models, encoded)
	}
	return models, unconvertible, nil
}

// encodeModel reads the assertions of m, and encodes both as pemba's own OpenFGA API stores them. It
// clears the ID of m.
func (s *openFGASource) encodeModel(ctx context.Context, m *fga.AuthorizationModel, schemaText string) (*pb.StoreModel, error) {
	encoded := &pb.StoreModel{Id: m.GetId(), Schema: schemaText}
	assertions, err := s.client.assertions(ctx, s.store.GetId(), m.GetId())
	if err != nil {
		return nil, err
	}
	marshal := proto.MarshalOptions{Deterministic: true}.Marshal
	m.Id = ""
	encoded.Original, err = marshal(m)
	if err != nil {
		return nil, err
	}
	encoded.Assertions, err = marshal(&fga.Assertions{Assertions: assertions})
	return encoded, err
}

func describeRefusedModel(id string, why error) string {
	return fmt.Sprintf("only in the source: model %s, which pemba refuses: %v", id, why)
}

// copyModels writes the models that are new or whose assertions have changed. It returns descriptions
// of the old models that the cluster refuses. A refusal of the newest model is an error.
func (s *openFGASource) copyModels(ctx context.Context, models []*pb.StoreModel, restoring bool) (refused []string, err error) {
	for i, m := range models {
		digest := sha256.Sum256(m.GetAssertions())
		if s.copiedModels[m.GetId()] == digest {
			continue
		}
		switch _, err := s.importStore(ctx, &pb.ImportStoreRequest{Restoring: restoring, Model: m}); {
		case err == nil:
			s.copiedModels[m.GetId()] = digest
		case status.Code(err) == codes.InvalidArgument && i < len(models)-1:
			refused = append(refused, describeRefusedModel(m.GetId(), err))
		default:
			return nil, err
		}
	}
	return refused, nil
}

func (s *openFGASource) importStore(ctx context.Context, r *pb.ImportStoreRequest) (token string, err error) {
	r.Tenant = s.store.GetId()
	reply, err := tenantService(s.target).ImportStore(ctx, r)
	return reply.GetToken(), err
}

// watch polls the store. When it sees a new model, it visits an empty list of changes, so that apply
// is called and copies the model.
func (s *openFGASource) watch(ctx context.Context, state *snapshot, visit func([]bulk.Update) error) error {
	var newestModel string
	var isDisconnected bool
	for {
		id, err := s.client.newestModel(ctx, s.store.GetId())
		if err == nil && id != newestModel {
			newestModel = id
			s.hasNewModel.Store(true)
			err = visit(nil)
		}
		isAtEnd := false
		if err == nil {
			isAtEnd, err = s.poll(ctx, state.log, visit)
		}
		if err == nil {
			err = state.log.recheck(ctx, visit)
		}
		switch {
		case err != nil && !isSourceUnavailable(err):
			return err
		case err != nil && !isDisconnected:
			s.reporter.Retrying(err)
		}
		isDisconnected = err != nil
		if !isDisconnected && !isAtEnd {
			continue
		}
		if !wait.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
		select {
		case <-time.After(s.extraPause):
		case <-s.finishing:
		case <-ctx.Done():
		}
	}
}

// poll visits the new changes in log, and reports whether it has reached the end. A page may end in the middle of
// a transaction, so poll visits up to a whole batch of changes together. Under a steady stream of writes, no page is
// empty, so poll also returns after maxPollTime.
func (s *openFGASource) poll(ctx context.Context, log *changeLog, visit func([]bulk.Update) error) (isAtEnd bool, err error) {
	var pending []bulk.Update
	for start := time.Now(); !isAtEnd && len(pending) < batchSize && time.Since(start) < maxPollTime; {
		var page []*fga.TupleChange
		if page, err = log.next(ctx); err != nil {
			break
		}
		changes, err := updatesOfChanges(page)
		if err != nil {
			return false, err
		}
		pending = append(pending, changes...)
		isAtEnd = len(page) == 0
	}
	// The next poll begins after these changes, so they must not be dropped, even after an error.
	if len(pending) > 0 {
		err = cmp.Or(visit(pending), err)
	}
	s.watchPosition.Store(new(log.position))
	return isAtEnd, err
}

func updatesOfChanges(page []*fga.TupleChange) ([]bulk.Update, error) {
	var updates []bulk.Update
	for _, c := range page {
		t, err := tupleOfKey(c.GetTupleKey())
		if err != nil {
			return nil, err
		}
		switch op := c.GetOperation(); op {
		case fga.TupleOperation_TUPLE_OPERATION_WRITE:
			updates = append(updates, bulk.Update{Op: client.Touch, Tuple: t})
		case fga.TupleOperation_TUPLE_OPERATION_DELETE:
			updates = append(updates, bulk.Update{Op: client.Delete, Tuple: t})
		default:
			return nil, fmt.Errorf("the source has changed %s with the unknown operation %v", t.Key(), op)
		}
	}
	return updates, nil
}

// apply copies new models, and then writes the changes in their order, whether a model allows their
// tuples or not.
func (s *openFGASource) apply(ctx context.Context, changes []bulk.Update) (token string, err error) {
	if s.hasNewModel.Swap(false) {
		models, _, err := s.readModels(ctx)
		if err == nil {
			_, err = s.copyModels(ctx, models, false)
		}
		if err != nil {
			s.hasNewModel.Store(true)
		}
		// If only the source is unavailable, the next apply or the comparison copies the models.
		if err != nil && !isSourceUnavailable(err) {
			return "", err
		}
	}
	for batch, err := range bulk.Updates(changes...).Batches(bulk.MaxBatchSize) {
		if err != nil {
			return token, err
		}
		request := &pb.ImportStoreRequest{}
		for _, u := range batch {
			if u.Op == client.Delete {
				request.Deletes = append(request.Deletes, tuplepb.Tuple(u.Tuple))
			} else {
				request.Writes = append(request.Writes, tuplepb.Tuple(u.Tuple))
			}
		}
		written, err := s.importStore(ctx, request)
		if err != nil {
			return token, err
		}
		token = written
	}
	return token, nil
}
