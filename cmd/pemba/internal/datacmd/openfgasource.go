package datacmd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/api/openfga/model"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// pollInterval is the pause after a store has had no more changes.
const pollInterval = 250 * time.Millisecond

// openFGASource is a moveSource for one store of OpenFGA. A store is more than a schema and the tuples
// that it allows, so the source also writes to the cluster.
type openFGASource struct {
	io     *cli.IO
	client *openFGAClient
	store  *fga.Store
	target *cli.Servers

	extraPause time.Duration   // between two polls
	stopped    <-chan struct{} // closed when the user waits for the last changes, which ends extraPause

	tuples *openFGATuples               // of the last snapshot; nil = none
	copied map[string][sha256.Size]byte // digests of the assertions, by the ID of a copied model

	token       atomic.Pointer[string] // the newest one of ReadChanges; nil = none
	hasNewModel atomic.Bool            // set by watch
}

func (s *openFGASource) close() {
	if s.tuples != nil && s.tuples.release != nil {
		s.tuples.release()
	}
}

// snapshot reads the store. The tuples of the last snapshot become unreadable.
func (s *openFGASource) snapshot(ctx context.Context) (*moveSnapshot, error) {
	s.close()
	s.tuples = &openFGATuples{client: s.client, store: s.store.GetId()}
	if known := s.token.Load(); known != nil {
		s.tuples.token = *known
	}
	if err := s.tuples.load(ctx, s.io.NewProgress("tuples read")); err != nil {
		return nil, err
	}
	models, omitted, err := s.readModels(ctx)
	if err != nil {
		return nil, err
	}
	begin := &pb.BeginRestoreRequest{Source: "openfga", Store: &pb.Store{Name: s.store.GetName(), CreateTime: s.store.GetCreatedAt()}}
	if len(models) > 0 {
		begin.Schema = models[len(models)-1].GetSchema()
	}
	return &moveSnapshot{
		begin: begin, position: s.tuples.token, tuples: s.tuples.each,
		copyModels: func(ctx context.Context, restoring bool) ([]string, error) {
			refused, err := s.copyModels(ctx, models, restoring)
			return append(refused, omitted...), err
		},
	}, nil
}

func eachChange(page []*fga.TupleChange, visit func(tuple.Tuple, pb.Update_Operation)) error {
	for _, c := range page {
		t, err := tupleOfKey(c.GetTupleKey())
		switch op := c.GetOperation(); {
		case err != nil:
			return err
		case op == fga.TupleOperation_TUPLE_OPERATION_WRITE:
			visit(t, pb.Update_OPERATION_TOUCH)
		case op == fga.TupleOperation_TUPLE_OPERATION_DELETE:
			visit(t, pb.Update_OPERATION_DELETE)
		default:
			return fmt.Errorf("the source has changed %s with the unknown operation %v", t.Key(), op)
		}
	}
	return nil
}

// readModels returns the models with their assertions, oldest first. A model can never be deleted, so an
// old one that pemba refuses must not prevent the move; omitted describes these.
func (s *openFGASource) readModels(ctx context.Context) (models []*pb.StoreModel, omitted []string, err error) {
	all, err := s.client.models(ctx, s.store.GetId())
	if err != nil {
		return nil, nil, err
	}
	encode := proto.MarshalOptions{Deterministic: true}.Marshal // as the OpenFGA API of pemba does
	for i, m := range slices.Backward(all) {
		out := &pb.StoreModel{Id: m.GetId()}
		if out.Schema, err = model.Text(m); err != nil && i == 0 {
			return nil, nil, fmt.Errorf("the newest model, %s: %w", out.Id, err)
		} else if err != nil {
			omitted = append(omitted, omittedModel(out, err.Error()))
			continue
		}
		assertions, err := s.client.assertions(ctx, s.store.GetId(), out.Id)
		if m.Id = ""; err == nil {
			out.Original, err = encode(m)
		}
		if err == nil {
			out.Assertions, err = encode(&fga.Assertions{Assertions: assertions})
		}
		if err != nil {
			return nil, nil, err
		}
		models = append(models, out)
	}
	return models, omitted, nil
}

func omittedModel(m *pb.StoreModel, why string) string {
	return fmt.Sprintf("only in the source: model %s, which pemba refuses: %s", m.GetId(), why)
}

// copyModels writes the models that are new or have other assertions, and describes old ones that
// the cluster refuses.
func (s *openFGASource) copyModels(ctx context.Context, models []*pb.StoreModel, restoring bool) (omitted []string, err error) {
	for i, m := range models {
		digest := sha256.Sum256(m.GetAssertions())
		if s.copied[m.GetId()] == digest {
			continue
		}
		switch _, err := s.send(ctx, &pb.ImportStoreRequest{Restoring: restoring, Model: m}); {
		case err == nil:
			s.copied[m.GetId()] = digest
		case cli.CodeOf(err) == codes.InvalidArgument && i < len(models)-1:
			omitted = append(omitted, omittedModel(m, cli.FormatError(err)))
		default:
			return nil, err
		}
	}
	return omitted, nil
}

func (s *openFGASource) send(ctx context.Context, r *pb.ImportStoreRequest) (token string, err error) {
	r.Tenant = s.store.GetId()
	reply, err := cli.Call(ctx, s.target.Retrying, pb.NewTenantServiceClient, pb.TenantServiceClient.ImportStore, r)
	return reply.GetToken(), err
}

// watch polls the store. After a new model it visits no changes, so that write is called.
func (s *openFGASource) watch(ctx context.Context, from *moveSnapshot, visit func([]update) error) error {
	token, newest, isLost := from.position, "", false
	for {
		id, err := s.client.newestModel(ctx, s.store.GetId())
		if err == nil && id != newest {
			s.hasNewModel.Store(true)
			newest, err = id, visit(nil)
		}
		if err == nil {
			token, err = s.poll(ctx, token, visit)
		}
		switch {
		case err != nil && !errors.As(err, new(sourceUnavailableError)):
			return err
		case err != nil && !isLost:
			fmt.Fprintf(s.io.Err, "warning: %v; trying again\n", err)
		}
		if isLost = err != nil; !pause(ctx, pollInterval) {
			return ctx.Err()
		}
		select {
		case <-time.After(s.extraPause):
		case <-s.stopped:
		case <-ctx.Done():
		}
	}
}

// poll visits the changes after a token, and returns the token after them. Pages may end within a
// transaction, so it visits as many of them together as one write holds.
func (s *openFGASource) poll(ctx context.Context, token string, visit func([]update) error) (string, error) {
	var changes []update
	next, err := s.client.changes(ctx, s.store.GetId(), token, func(page []*fga.TupleChange) error {
		err := eachChange(page, func(t tuple.Tuple, op pb.Update_Operation) { changes = append(changes, updateOf(t, op)) })
		if err == nil && (len(changes) >= defaultBatch || len(page) == 0 && len(changes) > 0) {
			changes, err = nil, visit(changes)
		}
		return err
	})
	if len(changes) > 0 && errors.As(err, new(sourceUnavailableError)) {
		err = errors.Join(err, visit(changes))
	}
	s.token.Store(&next)
	return next, err
}

// write copies new models, and then applies updates in their order, whether a model allows them or not.
func (s *openFGASource) write(ctx context.Context, updates []update) (token string, err error) {
	if s.hasNewModel.Swap(false) {
		models, _, err := s.readModels(ctx)
		if err == nil {
			_, err = s.copyModels(ctx, models, false)
		}
		if err != nil {
			s.hasNewModel.Store(true)
			if !errors.As(err, new(sourceUnavailableError)) { // otherwise the next write or the comparison copies them
				return "", err
			}
		}
	}
	err = batching{size: maxBatch}.each(updatesIn(updates), func(b *updateBatch) (err error) {
		r := &pb.ImportStoreRequest{}
		for _, u := range b.updates {
			if u.GetOperation() == pb.Update_OPERATION_DELETE {
				r.Deletes = append(r.Deletes, u.GetTuple())
			} else {
				r.Writes = append(r.Writes, u.GetTuple())
			}
		}
		token, err = s.send(ctx, r)
		return err
	})
	return token, err
}
