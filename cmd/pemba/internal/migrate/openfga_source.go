package migrate

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/internal/wait"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	"github.com/pemba-authz/pemba/schema/openfga"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// pollInterval is the delay before the next poll, once a poll has reached the end of the change log.
	pollInterval = 250 * time.Millisecond

	// pollDelayPerStore is added to pollInterval for each OpenFGA store that is being migrated. A poll makes
	// two requests, so an idle source receives at most 100 requests per second in total.
	pollDelayPerStore = 20 * time.Millisecond

	// maxLag is how far a copy may fall behind its source before the migration prints a warning.
	maxLag = time.Minute

	// maxPollTime limits how long a poll collects changes before applying them.
	maxPollTime = time.Second
)

// openFGASource is the source for one OpenFGA store.
type openFGASource struct {
	client   *openFGAClient
	store    *fga.Store
	reporter Reporter

	// The mark method sets these fields. It records the change count in markedCount, the newest model's ID in
	// markedModel, and its own duration in markTime.
	log         *changeLog
	markedCount int
	markedModel string
	markTime    time.Duration

	// newestTuple is the write time of the newest tuple in the snapshot.
	newestTuple time.Time
}

func (s *openFGASource) mark(ctx context.Context) (err error) {
	start := time.Now()
	s.markedModel, err = s.client.newestModel(ctx, s.store.GetId())
	if err != nil {
		return err
	}
	now, _ := s.client.now()
	s.log = newChangeLog(s.client, s.store.GetId(), now.Add(-lookback).Truncate(time.Second))
	err = s.log.catchUp(ctx, func([]*fga.TupleChange) error { return nil })
	s.markedCount = s.log.count
	s.markTime = time.Since(start)
	return err
}

func (s *openFGASource) snapshot(ctx context.Context) (*snapshot, error) {
	tuples := &openFGATuples{log: s.log}
	state, err := tuples.load(ctx)
	if err != nil {
		return nil, err
	}
	s.newestTuple = tuples.newest
	start := time.Now()
	state.models, state.unconvertible, err = s.readModels(ctx)
	if err != nil {
		state.close()
		return nil, err
	}
	// Estimate the duration of the final comparison. If the server may be hiding recent changes, that
	// comparison has to read all tuples twice. It also scans the change log twice, once in mark and once in
	// hasChanged.
	if !s.client.showsRecentChanges.Load() {
		state.readTime *= 2
	}
	state.readTime += time.Since(start) + 2*s.markTime
	state.store = &internalpb.Store{Name: s.store.GetName(), CreateTime: s.store.GetCreatedAt()}
	if n := len(state.models); n > 0 {
		state.schema = state.models[n-1].GetSchema()
	}
	return state, nil
}

// hasChanged implements source. It repeats the change log scan that the mark method did, and compares the
// number of changes. Resuming from the marked position instead would miss any transaction that was open at
// the time.
//
// If the server may be hiding recent changes, hasChanged also rereads all tuples and compares them with the
// copy.
func (s *openFGASource) hasChanged(ctx context.Context, copied iter.Seq2[tuple.Tuple, error]) (bool, error) {
	if !s.client.showsRecentChanges.Load() {
		differences, err := diff((&openFGATuples{log: s.log}).readStore(ctx), copied)
		if err != nil || len(differences) > 0 {
			return true, err
		}
	}
	model, err := s.client.newestModel(ctx, s.store.GetId())
	if err != nil {
		return false, err
	}
	log := newChangeLog(s.client, s.store.GetId(), s.log.start)
	for model == s.markedModel && log.count <= s.markedCount {
		page, err := log.next(ctx)
		if err != nil {
			return false, err
		}
		if len(page) == 0 {
			// The log shows no new changes, but it may come from a lagging read replica. A tuple that is
			// newer than the last logged change would reveal that. Ignore timestamps in the future, which can
			// result from a database in another time zone.
			_, now := s.client.now()
			return s.newestTuple.After(log.newest.Add(time.Second)) && s.newestTuple.Before(now.Add(lookback)), nil
		}
	}
	return true, nil
}

// readModels returns the store's models with their assertions, oldest first. If pemba cannot convert an older
// model, readModels skips it and describes it in the second result. Failing instead would block the migration
// forever, because OpenFGA cannot delete models.
func (s *openFGASource) readModels(ctx context.Context) (models []*internalpb.StoreModel, unconvertible []string, err error) {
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
			unconvertible = append(unconvertible, describeRejectedModel(m.GetId(), err))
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

// encodeModel fetches a model's assertions, and encodes the model and the assertions in pemba's storage
// format. It clears m's ID.
func (s *openFGASource) encodeModel(ctx context.Context, m *fga.AuthorizationModel, schemaText string) (*internalpb.StoreModel, error) {
	encoded := &internalpb.StoreModel{Id: m.GetId(), Schema: schemaText}
	assertions, err := s.client.assertions(ctx, s.store.GetId(), m.GetId())
	if err != nil {
		return nil, err
	}
	marshal := proto.MarshalOptions{Deterministic: true}.Marshal
	m.Id = ""
	encoded.OpenfgaModel, err = marshal(m)
	if err != nil {
		return nil, err
	}
	encoded.Assertions, err = marshal(&fga.Assertions{Assertions: assertions})
	return encoded, err
}

func describeRejectedModel(id string, why error) string {
	return fmt.Sprintf("only in the source: model %s, which pemba rejects: %v", id, why)
}

// watch implements source by polling the OpenFGA store for new models and tuple changes.
func (s *openFGASource) watch(ctx context.Context, visit func(change) error) error {
	visitPage := func(page []*fga.TupleChange) error {
		updates, err := updatesOfChanges(page)
		if err != nil || len(updates) == 0 {
			return err
		}
		return visit(change{updates: updates})
	}

	var isDisconnected, wasBehind bool
	for {
		isAtEnd := false
		err := s.pollModels(ctx, visit)
		if err == nil {
			isAtEnd, err = s.poll(ctx, visitPage)
		}
		if err == nil {
			err = s.log.recheck(ctx, visitPage)
		}

		now, _ := s.client.now()
		isBehind := err == nil && !isAtEnd && now.Sub(s.log.newest) > maxLag
		switch {
		case err != nil && !isSourceUnavailable(err):
			return err
		case err != nil && !isDisconnected:
			s.reporter.Retrying(err)
		case isBehind && !wasBehind:
			s.reporter.Warning(fmt.Sprintf("tenant %s is more than a minute behind the source; the final comparison will catch up", s.store.GetId()))
		}
		isDisconnected = err != nil
		wasBehind = isBehind

		if (isDisconnected || isAtEnd) && !wait.Sleep(ctx, pollInterval+time.Duration(s.client.storeCount.Load())*pollDelayPerStore) {
			return ctx.Err()
		}
	}
}

// pollModels checks whether the OpenFGA store has a new model. If so, it updates s.markedModel and calls
// visit with all models.
func (s *openFGASource) pollModels(ctx context.Context, visit func(change) error) error {
	id, err := s.client.newestModel(ctx, s.store.GetId())
	if err != nil || id == s.markedModel {
		return err
	}
	models, _, err := s.readModels(ctx)
	if err != nil {
		return err
	}
	s.markedModel = id
	return visit(change{models: models})
}

// poll reads new changes, delivers them as one batch, and reports whether it reached the end of the change
// log.
//
// A page may end in the middle of a transaction, so poll combines pages, up to about batchSize changes. It
// stops after maxPollTime, because a steady stream of writes may keep it from ever reaching the end.
func (s *openFGASource) poll(ctx context.Context, visit func([]*fga.TupleChange) error) (isAtEnd bool, err error) {
	var pending []*fga.TupleChange
	for start := time.Now(); !isAtEnd && len(pending) < batchSize && time.Since(start) < maxPollTime; {
		var page []*fga.TupleChange
		if page, err = s.log.next(ctx); err != nil {
			break
		}
		pending = append(pending, page...)
		isAtEnd = len(page) == 0
	}
	// Deliver the pending changes even after an error. The log position has moved past them, so they would
	// otherwise be lost.
	return isAtEnd, cmp.Or(visit(pending), err)
}

func updatesOfChanges(page []*fga.TupleChange) ([]bulk.Update, error) {
	var updates []bulk.Update
	for _, c := range page {
		t, err := tupleOfKey(c.GetTupleKey())
		if c.GetOperation() == fga.TupleOperation_TUPLE_OPERATION_DELETE {
			if t.Key().Validate() != nil {
				// An invalid tuple cannot exist in the copy, so there is nothing to delete.
				continue
			}
			t.Caveat, t.Context = "", ""
		} else if err != nil {
			return nil, err
		}
		switch op := c.GetOperation(); op {
		case fga.TupleOperation_TUPLE_OPERATION_WRITE:
			updates = append(updates, bulk.Update{Op: bulk.OpTouch, Tuple: t})
		case fga.TupleOperation_TUPLE_OPERATION_DELETE:
			updates = append(updates, bulk.Update{Op: bulk.OpDelete, Tuple: t})
		default:
			return nil, fmt.Errorf("the source has changed %s with the unknown operation %v", t.Key(), op)
		}
	}
	return updates, nil
}
