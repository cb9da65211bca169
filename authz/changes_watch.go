package authz

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A WatchRequest subscribes to the changes of a tenant.
type WatchRequest struct {
	// StartToken is a consistency token. The watch starts after its revision. By default it starts at the
	// node's newest revision.
	StartToken string
	// Types, unless it is empty, selects the changes of these object types.
	Types []string
	// Filter selects the changed tuples. The zero value selects all of them.
	Filter tuple.Filter
	// RequireKnownNames makes it an error if Types or Filter has a name that the schema lacks. It has no effect
	// with a StartToken, because the watch may then cover changes under other schemas.
	RequireKnownNames bool

	// AnyOf, if not empty, restricts the watch to tuples that match at least one of these filters. The
	// filters are validated against the schema at the start revision. If that revision is no longer readable,
	// the newest schema is used instead.
	AnyOf []tuple.Filter
}

// A TupleChange is a created, changed or deleted tuple.
type TupleChange = store.TupleChange

// A WatchedRevision holds the changes of one revision. If it has no changes, it only reports that all
// changes up to Token have been delivered.
type WatchedRevision struct {
	Token  string
	Tuples []TupleChange
	// Schema is true if the schema changed.
	Schema bool
	// Metadata is the metadata of the write. See WriteRequest.Metadata.
	Metadata string
}

// A Watch is a stream of revisions. It is not safe for concurrent use.
type Watch struct {
	tenant      *Tenant
	incarnation uint64
	history     historyID
	types       []string
	filter      tuple.Filter
	anyOf       []tuple.Filter
	// deliveredRevision is the revision up to which all changes have been delivered.
	deliveredRevision uint64
	// ready holds revisions that have been read but not delivered. Once they are delivered,
	// deliveredRevision is set to readRevision.
	ready        []store.Revision
	readRevision uint64
	permit       watchPermit

	// signal fires on the tenant's first change after the revision signalFrom. It is created on first use.
	signal     *store.Signal
	signalFrom uint64
}

const (
	// maxWatched limits how many changes are read from the history at once. A single revision may exceed it.
	maxWatched = 4096
	// maxBuffered is like maxWatched, but applies to watches. It is lower because a watch holds its changes
	// in memory until the client has received them.
	maxBuffered = 256
	// maxLargeWatches limits the number of large streams per tenant. A watch or replica stream is large while
	// it holds more than largeWatchBytes of changes. Each stream may have its own copy of the changes, so
	// without a limit, one large write could exhaust the node's memory.
	maxLargeWatches = 16
	largeWatchBytes = 128 << 10
	// changeBytes estimates the memory overhead of a TupleChange, beyond the size of its tuple.
	changeBytes = 128
)

// watchStep is how many revisions are read before checking for cancellation. Tests lower it.
var watchStep = uint64(4096)

// Watch starts a watch of a tenant. Changes that are older than the history come from the audit trail.
func (s *Service) Watch(ctx context.Context, tenant string, request WatchRequest) (*Watch, error) {
	tn, err := s.follow(ctx, tenant)
	if err != nil {
		return nil, err
	}
	if err := tn.log.checkFresh(); err != nil {
		return nil, err
	}

	watch := &Watch{tenant: &tn, types: request.Types, filter: request.Filter, anyOf: request.AnyOf}
	watch.history = historyOf(tn.log.Source)
	if request.StartToken == "" {
		v, err := tn.view(ctx, Consistency{})
		if err == nil && request.RequireKnownNames && tn.checkWatchNames(ctx, v, &request) != nil {
			// This node may not have applied the latest schema yet, so catch up before rejecting the watch.
			if v, err = tn.view(ctx, Consistency{Mode: Latest}); err == nil {
				err = tn.checkWatchNames(ctx, v, &request)
			}
		}
		if err != nil {
			return nil, err
		}
		watch.deliveredRevision = v.Revision()
		watch.incarnation = v.Incarnation()
	} else {
		watch.deliveredRevision, err = tn.revisionOfToken(ctx, request.StartToken, "from")
		if err != nil {
			return nil, err
		}

		// The token has just been validated.
		p, _ := consistencytoken.Parse(request.StartToken)
		watch.history = historyOf(tn.log.Source)
		watch.incarnation = p.Tenant
		// A recovery may have discarded the revision between validating the token and reading watch.history.
		if !tn.log.Store().Contains(p.Cluster, p.Incarnation, p.Revision) {
			return nil, oldIncarnation("from", request.StartToken)
		}
		tn.chargeRequest(ctx)
	}
	watch.readRevision = watch.deliveredRevision

	if len(request.AnyOf) > 0 {
		if err := watch.checkAnyOf(ctx); err != nil {
			return nil, err
		}
	}
	return watch, nil
}

// checkAnyOf validates the filters in w.anyOf against the schema at w.Token. If that token has
// expired, it uses the schema of a later revision.
func (w *Watch) checkAnyOf(ctx context.Context) error {
	ev, err := w.tenant.Evaluator(ctx, ModelSelector{}, Consistency{Mode: Exactly, Token: w.Token()})
	if hasReason(err, apierr.ConsistencyTokenExpired) {
		ev, err = w.tenant.Evaluator(ctx, ModelSelector{}, Consistency{Mode: AtLeast, Token: w.Token()})
	}
	if err != nil {
		return err
	}

	for _, f := range w.anyOf {
		if err := checkFilter(ev.graph, f); err != nil {
			return err
		}
	}
	return nil
}

// checkWatchNames returns an error if r selects changes by a name that the schema in v does not define. Such a
// watch would never report anything. In an OpenFGA store, only the newest model counts.
func (tn *Tenant) checkWatchNames(ctx context.Context, v store.View, r *WatchRequest) error {
	hasFilter := r.Filter != tuple.Filter{}
	if len(r.Types) == 0 && !hasFilter {
		return nil
	}
	g, _, err := tn.graphOf(ctx, v)
	if err != nil {
		return err
	}

	for i, typ := range r.Types {
		if err := checkFilter(g, tuple.Filter{Type: typ}); err != nil {
			err.Field = fmt.Sprintf("object_types[%d]", i)
			err.Message = strings.Replace(err.Message, "filter.type", err.Field, 1)
			return err
		}
	}

	if !hasFilter {
		return nil
	}
	if err := cmp.Or(checkFilter(g, r.Filter), requireRelation(g, r.Filter)); err != nil {
		return err
	}
	return nil
}

// Token returns the token up to which all changes have been delivered.
func (w *Watch) Token() string {
	// The revision may belong to a later term than the one in which the watch began.
	history, _ := w.history.follow(w.tenant.log.Source)
	return w.tenant.service.tokenOf(history.position(w.incarnation, w.deliveredRevision))
}

// checkHistory returns an error if a recovery has ended the history that the watch reads.
func (w *Watch) checkHistory() error {
	var isIntact bool
	if w.history, isIntact = w.history.follow(w.tenant.log.Source); !isIntact {
		return &Error{Reason: apierr.ClusterRestored, Field: "from", Message: "this cluster was restored", Fix: restartWatch}
	}
	return nil
}

// Next returns the next revision that has matching changes. If none arrives within timeout, it returns a
// revision without changes as a heartbeat. It fails with the reason NODE_STALE if the node's data is no
// longer fresh, because the node may then be missing changes.
//
// A large result counts against the tenant's limit on large watches until the next call, or until ctx ends.
func (w *Watch) Next(ctx context.Context, timeout time.Duration) (WatchedRevision, error) {
	if err := w.tenant.log.checkFresh(); err != nil {
		return WatchedRevision{}, err
	}
	if err := w.checkHistory(); err != nil {
		return WatchedRevision{}, err
	}

	waitCtx, cancel := context.WithTimeout(ctx, min(timeout, w.tenant.log.freshFor()))
	defer cancel()
	for first := true; ; first = false {
		// Deliver the revisions that have already been read.
		for len(w.ready) > 0 {
			r := w.ready[0]
			w.ready = w.ready[1:]
			w.deliveredRevision = r.Revision
			if r.Schema || len(r.Tuples) > 0 {
				return WatchedRevision{Token: w.Token(), Tuples: r.Tuples, Schema: r.Schema, Metadata: string(r.Metadata)}, nil
			}
		}
		w.deliveredRevision = w.readRevision
		w.clearBuffer()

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

		if err := w.fillBuffer(ctx, waitCtx); err != nil {
			return WatchedRevision{}, err
		}
	}
}

// wait returns true when there may be changes after w.deliveredRevision, and false if ctx ends first.
// Writes to other tenants do not wake it, but it advances w.deliveredRevision past their revisions.
func (w *Watch) wait(ctx context.Context) bool {
	if w.signal == nil {
		w.signal, w.signalFrom = w.tenant.log.Store().NextChange(w.tenant.name.stored)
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

// selects reports whether t passes the watch's types, its filter and one of its anyOf filters.
func (w *Watch) selects(t tuple.Tuple) bool {
	if (len(w.types) > 0 && !slices.Contains(w.types, t.Object.Type)) || !w.filter.Matches(t) {
		return false
	}
	return len(w.anyOf) == 0 || slices.ContainsFunc(w.anyOf, func(f tuple.Filter) bool { return f.Matches(t) })
}

// fillBuffer reads newly applied revisions into w.ready. If the changes are large, it waits for a watchPermit
// first. If waitCtx ends during that wait, it reads nothing.
func (w *Watch) fillBuffer(ctx, waitCtx context.Context) error {
	permits := &w.tenant.service.largeWatches
	owner := work.Tenant(w.tenant.name.stored)
	size, err := w.read(ctx)
	if err != nil || size <= largeWatchBytes {
		return err
	}

	if permits.Take(owner, 1) == nil {
		w.permit.hold(ctx, func() { permits.Release(owner, 1) })
		return nil
	}

	// Drop the changes while waiting for the permit, to free their memory, and read them again afterward.
	w.ready = nil
	w.readRevision = w.deliveredRevision
	release, err := permits.Acquire(waitCtx, owner)
	if err != nil {
		// waitCtx has ended, which Next handles.
		return nil
	}
	w.permit.hold(ctx, release)
	_, err = w.read(ctx)
	return err
}

// A watchPermit allows a stream to hold a large batch of changes in memory. Service.largeWatches limits the
// permits per tenant. The zero value holds no permit.
type watchPermit struct{ releaseFunc func() }

// hold stores a newly acquired permit in p. The permit is returned when p.release is called or ctx ends,
// whichever comes first.
func (p *watchPermit) hold(ctx context.Context, release func()) {
	stop := context.AfterFunc(ctx, release)
	p.releaseFunc = func() {
		if stop() {
			release()
		}
	}
}

// release returns the permit, if p holds one.
func (p *watchPermit) release() {
	if p.releaseFunc != nil {
		p.releaseFunc()
		p.releaseFunc = nil
	}
}

// clearBuffer frees the memory of the revisions that have been delivered.
func (w *Watch) clearBuffer() {
	w.ready = nil
	w.permit.release()
}

// read reads the watch's changes from newly applied revisions into w.ready, and returns their size in bytes.
func (w *Watch) read(ctx context.Context) (size int, err error) {
	var ready []store.Revision
	var newest, next uint64
	err = w.tenant.service.readChanges(ctx, w.tenant.name.stored, func() (err error) {
		newest = w.tenant.log.Store().Revision()
		if err := w.checkHistory(); err != nil {
			return err
		}

		until := min(newest, w.deliveredRevision+watchStep)
		ready, next, err = w.tenant.log.Store().SharedChanges(w.tenant.name.stored, w.incarnation, w.deliveredRevision, until, maxBuffered)
		if err != nil {
			return w.tenant.watchError(err)
		}
		for i := range ready {
			ready[i].Tuples = w.requested(ready[i].Tuples)
		}
		return nil
	})

	if errors.Is(err, store.ErrHorizon) {
		// Read the audit trail outside readChanges, so that the tenant's other watches do not wait for the
		// disk.
		ready, next, err = w.readOld(ctx, newest)
	}
	if err != nil {
		return 0, err
	}

	for _, r := range ready {
		for _, c := range r.Tuples {
			size += changeBytes + c.Tuple.Size()
		}
	}
	w.ready = ready
	w.readRevision = next
	return size, nil
}

// readOld reads the watch's changes in (w.deliveredRevision, next] from the audit trail, where next <= until.
// It stops before a revision that the trail has recorded only in part. If that is the very first revision,
// readOld fails.
func (w *Watch) readOld(ctx context.Context, until uint64) (ready []store.Revision, next uint64, err error) {
	if until <= w.deliveredRevision {
		// The store's horizon has moved since the caller read the newest revision.
		return nil, w.deliveredRevision, nil
	}

	revisions, next, err := w.tenant.log.oldRevisions(ctx, w.tenant.name.stored, w.deliveredRevision, until)
	if hasReason(err, apierr.HistoryExpired) {
		return nil, 0, watchTooOld(contextError(err).Message)
	}
	if err != nil {
		return nil, 0, err
	}

	_, step := work.BeginStep(ctx)
	defer step.End()
	for _, old := range revisions {
		r, lacking := w.revisionOf(&old)
		switch {
		case lacking == "":
			ready = append(ready, r)
		case len(ready) > 0:
			return ready, r.Revision - 1, nil
		default:
			return nil, 0, watchTooOld(fmt.Sprintf("revision %d is older than the history, and %s too large for the audit trail", r.Revision, lacking))
		}
	}
	return ready, next, nil
}

// revisionOf returns the changes from an old revision that the watch selects. If the audit trail has omitted
// data that the watch needs, the second result describes that data for an error message.
func (w *Watch) revisionOf(old *oldRevision) (r store.Revision, lacking string) {
	r = store.Revision{Revision: old.revision, Schema: old.hasSchema, Metadata: []byte(old.metadata)}
	for _, d := range old.differences() {
		switch {
		case !w.selects(d.tuple()):
			// The watch has not asked for this change.
		case d.After != nil:
			r.Tuples = append(r.Tuples, TupleChange{Tuple: *d.After})
		case d.Before.Context == tuple.OmittedContext:
			return r, "the contexts of its deleted tuples were"
		default:
			r.Tuples = append(r.Tuples, TupleChange{Deleted: true, Tuple: *d.Before})
		}
	}
	if old.isMetadataCut && (r.Schema || len(r.Tuples) > 0) {
		return r, "its metadata was"
	}
	return r, ""
}

// restartWatch is the Error.Fix text for errors after which a watch cannot resume.
const restartWatch = "read again and watch from the token of that response"

func watchTooOld(message string) *Error {
	return &Error{Reason: apierr.ConsistencyTokenExpired, Message: message, Fix: restartWatch}
}

// requested returns a copy of the changes that the watch selects. The input is shared with other watches, and
// is not modified. Copying lets the unselected changes be garbage collected.
func (w *Watch) requested(changes []TupleChange) []TupleChange {
	if len(w.types) == 0 && w.filter == (tuple.Filter{}) && len(w.anyOf) == 0 {
		return changes
	}
	var selected []TupleChange
	for i := range changes {
		// Compare the IDs first. That is a fast path for watches that select few tuples.
		t := &changes[i].Tuple
		isOther := (w.filter.ID != "" && w.filter.ID != t.Object.ID) || (w.filter.SubjectID != "" && w.filter.SubjectID != t.Subject.ID)
		if !isOther && w.selects(*t) {
			selected = append(selected, changes[i])
		}
	}
	return selected
}

// readChanges calls a function that reads a tenant's changes for a watch or a replica feed, and charges its
// time to the request in ctx. Only a few calls per tenant run concurrently. Otherwise one write could wake
// thousands of streams at once, and checks would have to wait for all of them.
func (s *Service) readChanges(ctx context.Context, tenant string, read func() error) error {
	release, err := s.changeReads.Acquire(ctx, work.Tenant(tenant))
	if err != nil {
		return contextError(err)
	}
	defer release()
	_, step := work.BeginStep(ctx)
	defer step.End()
	return read()
}

// watchError is like viewError, but gives an expired token a message and a fix that suit a watch.
func (tn *Tenant) watchError(err error) *Error {
	e := tn.viewError(err)
	if e.Reason == apierr.ConsistencyTokenExpired {
		e.Message = "the changes since this token are no longer available"
		e.Fix = restartWatch
	}
	return e
}
