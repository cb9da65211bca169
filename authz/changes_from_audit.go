package authz

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// An oldRevision holds the changes of a revision that has left the store's history, rebuilt from the audit
// trail. It deliberately omits the author, address and reason of each write, because reading those requires
// ScopeAudit.
type oldRevision struct {
	revision uint64
	time     time.Time
	// deleted holds the preexisting tuples that the revision deleted or replaced. Their context may be
	// tuple.OmittedContext.
	deleted []tuple.Tuple
	// created holds the tuple versions that the revision created, in the order of their creation.
	created []createdTuple
	// live maps the key of each created tuple to its index in the created slice. It omits tuples that were
	// deleted later in the same revision.
	live map[tuple.Key]int

	hasSchema     bool
	metadata      string
	isMetadataCut bool
}

type createdTuple struct {
	tuple tuple.Tuple
	// isDeleted is true if a later command in the same revision deleted or replaced the tuple.
	isDeleted bool
}

// oldRevisions reads a small batch of a tenant's revisions from the audit trail. The batch covers (after,
// next], where after < next <= until. If the trail lacks these revisions, the error has the reason
// HISTORY_EXPIRED.
//
// Call it only after the store has returned ErrHorizon for the same range. That error proves that the range
// belongs to the current tenant, and not to a deleted one with the same name. The caller must not hold a
// scheduler slot.
func (l *openLog) oldRevisions(ctx context.Context, tenant string, after, until uint64) (revisions []oldRevision, next uint64, err error) {
	// Stop at the store's horizon. Later revisions are better read from the store's history, because the
	// audit trail omits large values.
	q := audit.WritesQuery{Tenant: tenant, After: after, Until: min(until, max(l.Store().Horizon(), after+1))}
	_, q.ClusterIncarnation = l.clusterIncarnation()

	err = l.service.trail.readChanges(ctx, func(ctx context.Context) (err error) {
		var records []audit.Record
		records, next, err = l.full().AuditedWrites(ctx, q)
		if err != nil {
			return err
		}

		for i := range records {
			r := &records[i]
			if i == 0 || r.Revision != records[i-1].Revision {
				revisions = append(revisions, oldRevision{revision: r.Revision, live: map[tuple.Key]int{}})
			}
			if err := revisions[len(revisions)-1].add(r); err != nil {
				return fmt.Errorf("record %s of the audit trail: %w", r.ID, err)
			}
		}
		return nil
	})
	return revisions, next, err
}

// readChanges calls a function that reads changes from the audit trail, and converts its error. It enforces
// the limit on concurrent reads, and charges the time to the request's tenant or organization.
func (a *auditTrail) readChanges(ctx context.Context, read func(context.Context) error) error {
	endRead, err := a.beginRead(ctx)
	if err != nil {
		return err
	}
	defer endRead()
	ctx, step := work.BeginStep(ctx)
	defer step.End()
	switch err := read(ctx); {
	case errors.Is(err, audit.ErrGap), errors.Is(err, commitlog.ErrNoTrail):
		return changesUnavailable(fmt.Sprintf("some of the changes are older than the history, and %v", err))
	case err != nil:
		return auditError(ctx, err)
	}
	return nil
}

func changesUnavailable(message string) *Error {
	return &Error{
		Reason:  apierr.HistoryExpired,
		Message: message,
		Fix:     `restore the tenant from a backup under another name, and compare the two with "pemba tenant diff"`,
	}
}

// add adds the changes in r, which is the audit record of the revision's next command.
func (o *oldRevision) add(r *audit.Record) error {
	o.time = r.Time
	o.hasSchema = o.hasSchema || slices.Contains(r.Records, store.SchemaRecord)
	if r.Metadata != "" {
		o.metadata, o.isMetadataCut = r.Metadata, r.IsMetadataCut
	}

	for _, text := range r.Deleted {
		t, err := tuple.ParseTuple(text)
		if err != nil {
			return err
		}
		if i, ok := o.live[t.Key()]; ok {
			o.created[i].isDeleted = true
			delete(o.live, t.Key())
		} else {
			o.deleted = append(o.deleted, t)
		}
	}

	for _, text := range r.Written {
		t, err := tuple.ParseTuple(text)
		if err != nil {
			return err
		}
		o.live[t.Key()] = len(o.created)
		o.created = append(o.created, createdTuple{tuple: t})
	}
	return nil
}

// differences returns the net effect of the revision, as store.Store.Changes does: first the deleted tuples,
// and then the new and changed ones.
func (o *oldRevision) differences() (all []Difference) {
	replaced := map[tuple.Key]*tuple.Tuple{}
	for i, t := range o.deleted {
		if _, ok := o.live[t.Key()]; ok {
			replaced[t.Key()] = &o.deleted[i]
		} else {
			all = append(all, Difference{Before: &o.deleted[i]})
		}
	}
	for i, c := range o.created {
		old := replaced[c.tuple.Key()]
		if !c.isDeleted && (old == nil || *old != c.tuple) {
			all = append(all, Difference{Before: old, After: &o.created[i].tuple})
		}
	}
	return all
}

// allChanges returns every tuple creation and deletion in the revision. The order matches
// store.Store.AllChanges, except among the deletions at the start of the list.
func (o *oldRevision) allChanges() (all []TupleChange) {
	for _, t := range o.deleted {
		all = append(all, TupleChange{Deleted: true, Tuple: t})
	}
	for _, c := range o.created {
		all = append(all, TupleChange{Tuple: c.tuple})
		if c.isDeleted {
			all = append(all, TupleChange{Deleted: true, Tuple: c.tuple})
		}
	}
	return all
}
