package openfga

import (
	"context"
	"fmt"

	fga "github.com/openfga/api/proto/openfga/v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// Write adds and deletes tuples atomically.
func (s *server) Write(ctx context.Context, r *fga.WriteRequest) (*fga.WriteResponse, error) {
	if err := checkIDs(r.GetStoreId(), r.GetAuthorizationModelId()); err != nil {
		return nil, err
	}
	w, e := s.writeOf(ctx, r)
	if e != nil {
		return nil, withWrittenKey(e, r)
	}
	store, err := s.service.OpenFGAStores().Open(ctx, r.GetStoreId())
	if err != nil {
		return nil, err
	}
	model, err := store.Write(ctx, guard.CallerOf(ctx), w)
	if model != "" {
		setHeader(ctx, ModelHeader, model)
	}
	return &fga.WriteResponse{}, withWrittenKey(err, r)
}

func (s *server) writeOf(ctx context.Context, r *fga.WriteRequest) (request authz.OpenFGAWriteRequest, err *authz.Error) {
	request.Model = r.GetAuthorizationModelId()
	writes := r.GetWrites().GetTupleKeys()
	deletes := r.GetDeletes().GetTupleKeys()
	switch n := len(writes) + len(deletes); {
	case r.GetWrites() != nil && len(writes) == 0:
		return request, Missing("writes.tuple_keys")
	case r.GetDeletes() != nil && len(deletes) == 0:
		return request, Missing("deletes.tuple_keys")
	case n == 0:
		return request, withCode(Missing("writes or deletes"), emptyWrite)
	case n > s.batchLimit:
		return request, TooMany("the write", n, s.batchLimit)
	}

	request.IgnoreExisting, err = isIgnored("on_duplicate", r.GetWrites().GetOnDuplicate())
	if err != nil {
		return request, err
	}
	request.IgnoreMissing, err = isIgnored("on_missing", r.GetDeletes().GetOnMissing())
	if err != nil {
		return request, err
	}

	for i, key := range writes {
		t, err := tupleOf(ctx, key)
		if err == nil && t.Subject.Object() == t.Object && t.Subject.Relation == t.Relation {
			err = invalid("user", key.GetUser(), "the tuple is implicit, because a userset always contains itself")
		}
		if err != nil {
			return request, inItem(err, "writes", i)
		}
		request.Writes = append(request.Writes, t)
	}

	// Deletions are validated less strictly than writes, so that clients can also delete tuples with
	// IDs that only pemba's other APIs accept.
	for i, key := range deletes {
		user, ok := splitUser(key.GetUser())
		if !ok {
			return request, inItem(invalid("user", key.GetUser(), userFix), "deletes", i)
		}
		request.Deletes = append(request.Deletes, tuple.Key{Object: splitObject(key.GetObject()), Relation: key.GetRelation(), Subject: user})
	}
	return request, nil
}

// isIgnored parses the option on_duplicate or on_missing, and reports whether it is "ignore".
func isIgnored(field, option string) (bool, *authz.Error) {
	if option != "" && option != "error" && option != "ignore" {
		return false, invalid(field, option, `use "error" or "ignore"`)
	}
	return option == "ignore", nil
}

// Read returns a page of stored tuples, oldest first. It includes tuples that are not valid under any current model.
func (s *server) Read(ctx context.Context, r *fga.ReadRequest) (*fga.ReadResponse, error) {
	if e := validate(r); e != nil {
		return nil, e
	}
	filter, e := filterOf(r.GetTupleKey())
	if e != nil {
		return nil, e
	}
	mode, err := s.modeOf(r.GetConsistency())
	if err != nil {
		return nil, err
	}

	store, err := s.service.OpenFGAStores().Open(ctx, r.GetStoreId())
	if err != nil {
		return nil, err
	}
	tuples, next, err := store.Read(ctx, authz.OpenFGAReadRequest{
		Filter: filter,
		Mode:   mode,
		Token:  r.GetContinuationToken(),
		Limit:  pageSizeOf(r.GetPageSize()),
	})
	if err != nil {
		return nil, err
	}

	out := &fga.ReadResponse{ContinuationToken: next}
	for _, t := range tuples {
		key, err := newTupleKey(t.Tuple)
		if err != nil {
			return nil, err
		}
		out.Tuples = append(out.Tuples, &fga.Tuple{Key: key, Timestamp: timestamppb.New(t.Time)})
	}
	return out, nil
}

// filterOf converts the tuple key of a Read request to a filter. An object or user of the form "type:"
// matches every ID of that type.
func filterOf(key *fga.ReadRequestTupleKey) (tuple.Filter, *authz.Error) {
	if key == nil {
		return tuple.Filter{}, nil
	}
	o := splitObject(key.GetObject())
	// Require a colon. If there is none, splitObject returns the whole text as the type.
	hasType := o.Type != "" && o.Type != key.GetObject()
	if !hasType || (o.ID == "" && key.GetUser() == "") {
		return tuple.Filter{}, invalid("tuple_key.object", key.GetObject(), "use type:id, or type: together with a user; omit tuple_key to read all tuples")
	}
	user, ok := splitUser(key.GetUser())
	if !ok && key.GetUser() != "" && key.GetUser() != user.Type+":" {
		return tuple.Filter{}, invalid("tuple_key.user", key.GetUser(), userFix)
	}
	filter := tuple.Key{Object: o, Relation: key.GetRelation(), Subject: user}.Filter()
	// Without a user ID, the filter matches usersets as well as plain users.
	if user.ID == "" {
		filter.SubjectRelation = ""
	}
	return filter, nil
}

// ReadChanges returns a page of the store's changes, oldest first.
func (s *server) ReadChanges(ctx context.Context, r *fga.ReadChangesRequest) (*fga.ReadChangesResponse, error) {
	if e := validate(r); e != nil {
		return nil, e
	}
	// Check the page size here. Unlike the other requests, this message declares no maximum, so the generated
	// validator does not check it.
	if int(r.GetPageSize().GetValue()) > s.changesLimit {
		return nil, withCode(invalid("page_size", fmt.Sprint(r.GetPageSize().GetValue()), fmt.Sprintf("use at most %d", s.changesLimit)), invalidPageSize)
	}

	q := authz.OpenFGAChangesRequest{Type: r.GetType(), Token: r.GetContinuationToken(), Limit: pageSizeOf(r.GetPageSize())}
	if r.GetStartTime() != nil {
		q.Start = r.GetStartTime().AsTime()
	}

	store, err := s.service.OpenFGAStores().Open(ctx, r.GetStoreId())
	if err != nil {
		return nil, err
	}
	changes, next, err := store.ReadChanges(ctx, q)
	if err != nil {
		return nil, err
	}

	out := &fga.ReadChangesResponse{ContinuationToken: next}
	for _, c := range changes {
		change := &fga.TupleChange{Operation: fga.TupleOperation_TUPLE_OPERATION_WRITE, Timestamp: timestamppb.New(c.Time)}
		if c.Deleted {
			change.Operation = fga.TupleOperation_TUPLE_OPERATION_DELETE
			// OpenFGA reports a deleted tuple without its condition.
			c.Tuple.Caveat = ""
		}
		change.TupleKey, err = newTupleKey(c.Tuple)
		if err != nil {
			return nil, err
		}
		out.Changes = append(out.Changes, change)
	}
	return out, nil
}
