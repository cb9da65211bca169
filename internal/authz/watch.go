package authz

import (
	"context"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/consistencytoken"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A WatchRequest subscribes to the changes of a tenant.
type WatchRequest struct {
	Tenant string
	// From is a consistency token. The watch starts after its revision. By default it starts now.
	From string
	// Types, unless it is empty, selects the changes of these object types.
	Types []string
	// Filter selects the changed tuples. The zero value selects all of them.
	Filter tuple.Filter

	// AnyOf, unless it is empty, further restricts the changes to tuples that at least one of its
	// filters selects. The schema must have the names in these filters when the watch starts.
	AnyOf []tuple.Filter
}

// A TupleChange is a created, changed or deleted tuple.
type TupleChange = store.TupleChange

// A WatchedRevision holds the changes of one revision. If it has no changes, it only reports that all
// changes up to Token have been delivered.
type WatchedRevision struct {
	Token  string
	Tuples []TupleChange
	// Schema reports that the schema changed.
	Schema bool
	// Metadata is the metadata of the write. See WriteRequest.Metadata.
	Metadata string
}

// A Watch is a stream of revisions. It is not safe for concurrent use.
type Watch struct {
	service            *Service
	tenant             string
	incarnation        uint64
	clusterIncarnation uint64
	types              []string
	filter             tuple.Filter
	anyOf              []tuple.Filter
	// deliveredRevision is the revision up to which all changes have been delivered.
	deliveredRevision uint64
	// ready holds revisions that have been read but not delivered. Once they are delivered,
	// deliveredRevision is set to readRevision.
	ready        []store.Revision
	readRevision uint64

	// signal announces the tenant's first change after signalFrom. It is nil until wait requests it.
	signal     *store.Signal
	signalFrom uint64
}

// maxWatched is the maximum number of changes that a watch buffers, unless one
// revision has more.
const maxWatched = 4096

// watchStep is the number of revisions that are read between two checks of the context. Tests lower it.
var watchStep = uint64(4096)

// Watch starts a watch of a tenant.
func (s *Service) Watch(ctx context.Context, r WatchRequest) (*Watch, error) {
	name, err := s.tenantName(ctx, r.Tenant)
	if err != nil {
		return nil, err
	}
	if err := s.checkFresh(); err != nil {
		return nil, err
	}
	w := &Watch{service: s, tenant: name, types: r.Types, filter: r.Filter, anyOf: r.AnyOf}
	if r.From == "" {
		v, err := s.view(ctx, name, Consistency{})
		if err != nil {
			return nil, err
		}
		w.deliveredRevision = v.Revision()
		w.incarnation = v.Incarnation()
	} else {
		w.deliveredRevision, err = s.revisionOfToken(ctx, name, r.From, "from")
		if err != nil {
			return nil, err
		}
		// The token has just been validated.
		p, _ := consistencytoken.Parse(r.From)
		w.incarnation = p.Tenant
	}
	_, w.clusterIncarnation = s.clusterIncarnation()
	w.readRevision = w.deliveredRevision
	if len(r.AnyOf) > 0 {
		ev, err := s.Evaluator(ctx, name, ModelSelector{}, Consistency{Mode: Exactly, Token: w.Token()})
		if err != nil {
			return nil, err
		}
		for _, f := range r.AnyOf {
			if err := checkFilter(ev.graph, f); err != nil {
				return nil, err
			}
		}
	}
	return w, nil
}

// Token returns the token up to which all changes have been delivered.
func (w *Watch) Token() string { return w.service.tokenAt(w.incarnation, w.deliveredRevision) }

// Next returns the next revision that has requested changes. If none arrives within timeout, it returns
// a revision without changes. It fails with the reason STALE if the node's data is no longer fresh,
// because the node may then be missing changes.
func (w *Watch) Next(ctx context.Context, timeout time.Duration) (WatchedRevision, error) {
	if err := w.service.checkFresh(); err != nil {
		return WatchedRevision{}, err
	}
	waitCtx, cancel := context.WithTimeout(ctx, min(timeout, w.service.freshFor()))
	defer cancel()
	for first := true; ; first = false {
		// Deliver the revisions that have already been read.
		for len(w.ready) > 0 {
			r := w.ready[0]
			w.ready = w.ready[1:]
			w.deliveredRevision = r.Revision
			if r := w.requested(r); r.Schema || len(r.Tuples) > 0 {
				r.Token = w.Token()
				return r, nil
			}
		}
		w.deliveredRevision = w.readRevision

		// Wait for more. The first round runs even if the timeout has passed, so that a call with a
		// short timeout still makes progress.
		err := ctx.Err()
		switch {
		case err != nil:
			return WatchedRevision{}, contextError(err)
		case !first && waitCtx.Err() != nil:
			return WatchedRevision{Token: w.Token()}, nil
		}
		if !w.wait(waitCtx) {
			if ctx.Err() != nil {
				return WatchedRevision{}, contextError(ctx.Err())
			}
			return WatchedRevision{Token: w.Token()}, nil
		}
		if err := w.read(ctx); err != nil {
			return WatchedRevision{}, err
		}
	}
}

// wait returns true when there may be changes after w.deliveredRevision, and false if ctx ends first.
// Writes to other tenants do not wake it, but it advances w.deliveredRevision past their revisions.
func (w *Watch) wait(ctx context.Context) bool {
	if w.signal == nil {
		w.signal, w.signalFrom = w.service.node.Store().NextChange(w.tenant)
	}
	if w.deliveredRevision < w.signalFrom {
		return true
	}
	select {
	case <-w.signal.Done():
	case <-ctx.Done():
	}
	quiet, isDone := w.signal.Quiet()
	w.deliveredRevision = max(w.deliveredRevision, quiet)
	w.readRevision = w.deliveredRevision
	if isDone {
		w.signal = nil
	}
	return isDone
}

// requested returns the changes of r that the watch has asked for.
func (w *Watch) requested(r store.Revision) WatchedRevision {
	tuples := slices.DeleteFunc(r.Tuples, func(c TupleChange) bool { return !w.selects(c.Tuple) })
	return WatchedRevision{Schema: r.Schema, Metadata: string(r.Metadata), Tuples: tuples}
}

// selects reports whether t passes the watch's types, its filter and one of its anyOf filters.
func (w *Watch) selects(t tuple.Tuple) bool {
	if len(w.types) > 0 && !slices.Contains(w.types, t.Object.Type) || !w.filter.Matches(t) {
		return false
	}
	return len(w.anyOf) == 0 || slices.ContainsFunc(w.anyOf, func(f tuple.Filter) bool { return f.Matches(t) })
}

// read reads newly applied revisions into w.ready. Only a few watches read at a time. Otherwise a write
// could wake thousands of them at once, and checks would have to wait for all of them.
func (w *Watch) read(ctx context.Context) error {
	s := w.service
	ctx, t := work.Fork(ctx)
	t.Begin(ctx)
	defer t.End()
	s.watchSlots <- struct{}{}
	defer func() { <-s.watchSlots }()
	if _, current := s.clusterIncarnation(); current != w.clusterIncarnation {
		return &Error{Reason: apierr.OldIncarnation, Field: "from", Message: "this cluster was restored", Fix: "read again and watch from the token of that response"}
	}
	upTo := min(s.node.Store().Revision(), w.deliveredRevision+watchStep)
	ready, next, err := s.node.Store().Changes(w.tenant, w.incarnation, w.deliveredRevision, upTo, maxWatched)
	if err != nil {
		return s.watchError(err)
	}
	w.ready, w.readRevision = ready, next
	return nil
}

// watchError converts an error of the store like viewError, but words an expired token for a watch.
func (c *core) watchError(err error) *Error {
	e := c.viewError(err)
	if e.Reason == apierr.TokenTooOld {
		e.Message = "the changes since this token are no longer available"
		e.Fix = "read again and watch from the token of that response"
	}
	return e
}
