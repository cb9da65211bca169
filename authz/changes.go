package authz

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Difference describes a tuple that was created, deleted, or given a different caveat or expiry between two
// revisions.
type Difference struct {
	// Before and After are the two versions of the tuple. Before is nil if the tuple was created, and After
	// is nil if it was deleted.
	Before, After *tuple.Tuple
}

// A ChangesRequest selects the tuple changes between two consistency tokens.
type ChangesRequest struct {
	// StartToken and EndToken are consistency tokens. The request selects the changes after StartToken, up to
	// and including EndToken. If EndToken is empty, it selects changes up to the latest revision.
	StartToken string
	EndToken   string
	// Filter selects the tuples. The zero value selects all of them.
	Filter tuple.Filter
}

// Changes holds the changes made in a range of revisions.
type Changes struct {
	// Tuples holds the changes, oldest first. A tuple may occur several times.
	Tuples []Difference
	// Schema is true if the schema changed.
	Schema bool
	// Token is the consistency token for the end of the range.
	Token string
}

// ReadChanges passes the requested changes to yield, oldest first. It calls yield at least once. Recent
// changes come from the store's history, and older ones from the audit trail. If some changes are no longer
// available, ReadChanges fails with the reason HISTORY_EXPIRED.
func (tn *Tenant) ReadChanges(ctx context.Context, r ChangesRequest, yield func(Changes) error) error {
	v, err := tn.view(ctx, Consistency{Mode: Latest})
	if err != nil {
		return err
	}
	history := historyOf(tn.log.Source)
	revision, until, err := tn.changesRange(ctx, v, r)
	if err != nil {
		return err
	}

	for {
		var part Changes
		if revision < until {
			part, revision, err = tn.nextChanges(ctx, v, revision, until)
			if err != nil {
				return err
			}
		}

		// A recovery may happen during the read. Check for one afterward, so that changes from the new
		// history are never returned.
		current, isIntact := history.follow(tn.log.Source)
		if !isIntact {
			return oldIncarnation("from", r.StartToken)
		}

		part.Tuples = slices.DeleteFunc(part.Tuples, func(d Difference) bool { return !r.Filter.Matches(d.tuple()) })
		hasOmittedContext := slices.ContainsFunc(part.Tuples, func(d Difference) bool {
			return d.Before != nil && d.Before.Context == tuple.OmittedContext
		})
		if hasOmittedContext {
			return changesUnavailable(fmt.Sprintf(
				"changes up to revision %d are older than the history, and their contexts were too large for the audit trail", revision))
		}

		part.Token = tn.service.tokenOf(current.position(v.Incarnation(), revision))
		if err := yield(part); err != nil || revision == until {
			return err
		}
	}
}

// changesRange validates r and returns the revisions of its tokens.
func (tn *Tenant) changesRange(ctx context.Context, v store.View, r ChangesRequest) (after, until uint64, err error) {
	if r.Filter != (tuple.Filter{}) {
		g, _, err := tn.graphOf(ctx, v)
		if err != nil {
			return 0, 0, err
		}
		if err := checkReadFilter(v, g, r.Filter); err != nil {
			return 0, 0, err
		}
	}

	after, err = tn.revisionOfToken(ctx, r.StartToken, "from")
	if err != nil || r.EndToken == "" {
		return after, max(after, v.Revision()), err
	}

	until, err = tn.revisionOfToken(ctx, r.EndToken, "to")
	if err != nil {
		return after, until, err
	}
	if until < after {
		return after, until, &Error{Reason: apierr.InvalidField, Field: "to", Message: "the second token is older than the first", Fix: "swap them"}
	}
	return after, until, nil
}

// nextChanges returns the next batch of changes to v's tenant. The batch covers the revisions in (after,
// next], where after < next <= until.
func (tn *Tenant) nextChanges(ctx context.Context, v store.View, after, until uint64) (part Changes, next uint64, err error) {
	t, err := acquireSlot(ctx, tn.service.scheduler)
	if err != nil {
		return part, 0, err
	}
	defer t.release()
	part, next, err = tn.historyChanges(v, after, until)
	if errors.Is(err, store.ErrHorizon) {
		// Release the scheduler slot, because reading the audit trail may block on the state machine.
		t.release()
		return tn.auditedChanges(ctx, v, after, until)
	}
	if err != nil {
		return part, 0, tn.viewError(err)
	}
	return part, next, nil
}

// historyChanges reads the changes in (after, next] from the store's history, where next <= until.
func (tn *Tenant) historyChanges(v store.View, after, until uint64) (part Changes, next uint64, err error) {
	revisions, next, err := tn.log.Store().Changes(v.Tenant(), v.Incarnation(), after, min(until, after+watchStep), maxWatched)
	if err != nil {
		return part, 0, err
	}

	for _, r := range revisions {
		before, err := tn.log.Store().View(v.Tenant(), r.Revision-1)
		if err != nil {
			return part, 0, err
		}

		part.Schema = part.Schema || r.Schema
		for _, c := range r.Tuples {
			var d Difference
			if old, ok := before.Stored(c.Tuple.Key()); ok {
				d.Before = &old
			}
			if !c.Deleted {
				d.After = &c.Tuple
			}
			part.Tuples = append(part.Tuples, d)
		}
	}
	return part, next, nil
}

// auditedChanges reads the changes in (after, next] from the audit trail, where next <= until.
func (tn *Tenant) auditedChanges(ctx context.Context, v store.View, after, until uint64) (part Changes, next uint64, err error) {
	revisions, next, err := tn.log.oldRevisions(ctx, v.Tenant(), after, until)
	if err != nil {
		return part, 0, err
	}
	for _, r := range revisions {
		part.Schema = part.Schema || r.hasSchema
		part.Tuples = append(part.Tuples, r.differences()...)
	}
	return part, next, nil
}

// tuple returns the old version of the tuple if there is one, and otherwise the new version.
func (d Difference) tuple() tuple.Tuple {
	if d.Before != nil {
		return *d.Before
	}
	return *d.After
}
