package authz

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/authz/internal/cursor"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// renewAfter is how long ReadChanges keeps returning the same token while nothing changes. After that it
// issues a new token, so that the client's revision does not expire from the history. The interval is capped
// at a quarter of the history retention.
const renewAfter = time.Minute

// maxPageTime limits how long ReadChanges searches the audit trail for one page. When the time is up, it
// returns the page even if it is empty. Without this limit, a long search would exceed the deadline on every
// attempt. Tests lower it.
var maxPageTime = 2 * time.Second

// An OpenFGAChangesRequest asks for a page of an OpenFGA store's tuple changes.
type OpenFGAChangesRequest struct {
	// Type, if set, selects the changes of one object type.
	Type string
	// Token, if set, continues from an earlier page. It is the token that was returned with that page.
	Token string
	// Start, if set, selects the changes at or after this time, truncated to whole seconds. It is ignored if
	// Token is set.
	Start time.Time
	// Limit is the maximum number of changes. It must be at least 1.
	Limit int
}

// An openFGAChangeReader holds the state of one call of OpenFGAStore.ReadChanges. It reads the changes after
// a start revision. If the request has no start, it first reads the tuples that exist at that revision,
// called the initial tuples.
type openFGAChangeReader struct {
	tenant *Tenant
	latest store.View
	typ    string
	out    timedPage

	// page tracks progress through the initial tuples. Its view is at the start revision.
	page page
	// revision is the revision up to which all changes have been read.
	revision uint64
	// isInitial is true while some of the initial tuples remain to be read.
	isInitial bool
	// skip is the number of changes that have already been read from the next revision.
	skip uint64
	// hasReadTrail is true if this call has read changes from the audit trail.
	hasReadTrail bool
}

// ReadChanges returns a page of tuple changes, oldest first, up to the latest revision.
//
// By default, the changes start in the middle of the history retention period. They are preceded by the
// tuples that existed at that time, presented as writes. A token or a start time in r overrides this default.
//
// Changes that are older than the store's history come from the audit trail, where a deleted tuple's context
// may be tuple.OmittedContext. The call fails if some changes are no longer available.
//
// The returned token continues after the last change. If there are no changes, it is normally r.Token, but an
// old token is renewed. If an empty page has a new token, more changes may follow.
func (s *OpenFGAStore) ReadChanges(ctx context.Context, r OpenFGAChangesRequest) (changes []TimedTuple, next string, err error) {
	tn := &s.tenant
	v, err := tn.openFGAStoreView(ctx, Latest)
	if err != nil {
		return nil, "", err
	}

	d := newDigest("changes")
	d.add(tn.name.shown)
	c := &openFGAChangeReader{tenant: tn, latest: v, typ: r.Type, out: timedPage{limit: r.Limit}, page: page{tenant: tn, query: d.sum()}}
	now := time.Unix(0, tn.service.now())
	retention := tn.log.full().Retention()

	err = c.begin(ctx, r, now, retention)
	if err == nil && c.isInitial {
		c.page.position, err = s.readPage(ctx, &c.page, tuple.Filter{Type: r.Type}, &c.out)
		c.isInitial = c.page.position != nil
	}
	if err == nil && !c.isInitial {
		err = c.readChanges(ctx)
	}
	if errors.Is(err, store.ErrHorizon) || hasReason(err, apierr.HistoryExpired) {
		return nil, "", changesTooOld(r)
	}
	if err != nil {
		return nil, "", err
	}

	// The difference is negative if the time has been set back.
	age := now.Sub(time.Unix(0, c.page.now)).Abs()
	isTokenFresh := age < renewAfter && (retention < 0 || age < retention/4)
	if len(c.out.tuples) == 0 && !c.hasReadTrail && (r.Token == "" || isTokenFresh) {
		return nil, r.Token, nil
	}
	return c.out.tuples, c.token(now), nil
}

// begin sets c's start position from r.
func (c *openFGAChangeReader) begin(ctx context.Context, r OpenFGAChangesRequest, now time.Time, retention time.Duration) (err error) {
	switch {
	case r.Token != "":
		return c.resume(ctx, r)
	case !r.Start.IsZero():
		var ok bool
		c.revision, ok = c.latest.RevisionBefore(r.Start)
		if !ok {
			return c.beginInTrail(ctx, r.Start.Truncate(time.Second))
		}
		return nil
	}

	// Start with the tuples that existed half the retention period ago. If the history is kept forever, start
	// at its beginning.
	var start time.Time
	if retention >= 0 {
		start = now.Add(-retention / 2)
	}
	c.revision, _ = c.latest.RevisionBefore(start)
	c.isInitial = true
	c.page.view, err = c.tenant.log.Store().View(c.latest.Tenant(), c.revision)
	if err != nil {
		return c.tenant.viewError(err)
	}
	return nil
}

// beginInTrail sets the position for a start time that is older than the history.
func (c *openFGAChangeReader) beginInTrail(ctx context.Context, start time.Time) error {
	err := c.tenant.service.trail.readChanges(ctx, func(ctx context.Context) (err error) {
		c.revision, err = c.tenant.log.full().AuditedRevisionBefore(ctx, start)
		return err
	})
	if err != nil {
		return err
	}
	if _, _, isRestored := c.latest.Record(restoreRecord); isRestored && c.revision < c.latest.Incarnation() {
		// The tuples that a restore loaded are not recorded as changes, so changes from before the restore
		// are incomplete.
		return store.ErrHorizon
	}
	// Skip earlier revisions, which belong to a deleted OpenFGA store with the same ID.
	c.revision = min(max(c.revision, c.latest.Incarnation()), c.latest.Revision())
	return nil
}

// changesTooOld returns the error for a request that needs changes that are no longer known.
func changesTooOld(r OpenFGAChangesRequest) *Error {
	e := &Error{
		Reason:  apierr.CursorExpired,
		Field:   "cursor",
		Value:   r.Token,
		Message: "some of the requested changes are in neither the history nor the audit trail",
		Fix:     "discard your copy, and start again without a token and a start time",
	}

	switch {
	case r.Token != "":
		// The error is already about the token.
	case r.Start.IsZero():
		// The history retention has just been shortened.
		e.Reason = apierr.ConcurrentChange
		e.Field = ""
		e.Fix = "try again"
	default:
		e.Reason = apierr.HistoryExpired
		e.Detail = apierr.CaseStartTime
		e.Field = "start_time"
		e.Value = r.Start.UTC().Format(time.RFC3339)
	}
	return e
}

// typePrefix returns a digest of c.typ. Tokens include the digest, so that they cannot be reused for another
// object type.
func (c *openFGAChangeReader) typePrefix() []byte {
	sum := newDigest(c.typ).sum()
	return sum[:8:8]
}

// token returns a continuation token for c's position. The position consists of typePrefix, c.skip and, while
// initial tuples remain, the key of the last tuple that was read.
func (c *openFGAChangeReader) token(now time.Time) string {
	_, incarnation := c.tenant.log.clusterIncarnation()
	token := cursor.Cursor{
		Query:       c.page.query,
		Incarnation: incarnation,
		Tenant:      c.latest.Incarnation(),
		Revision:    c.revision,
		Now:         now.UnixNano(),
		Position:    append(binary.AppendUvarint(c.typePrefix(), c.skip), c.page.position...),
	}
	return token.Text(cursor.NewMAC(c.tenant.log.Store().Secret()))
}

// resume sets c's position from r.Token.
func (c *openFGAChangeReader) resume(ctx context.Context, r OpenFGAChangesRequest) error {
	cur, err := c.tenant.awaitCursor(ctx, r.Token, c.page.query)
	if err != nil {
		return err
	}

	position, ok := bytes.CutPrefix(cur.Position, c.typePrefix())
	if !ok {
		e := cursorError(apierr.CursorMismatch, r.Token, "the token belongs to a request for another type", "send the type with which you received it")
		e.Detail = apierr.CaseTypeMismatch
		return e
	}
	skip, n := binary.Uvarint(position)
	if n <= 0 {
		return internal(fmt.Errorf("token of changes has position %x", position))
	}

	c.revision = cur.Revision
	c.skip = skip
	c.isInitial = n < len(position)
	if c.isInitial {
		// The initial tuples are read from a view, so the revision must still be in the store's history.
		// Changes have no such requirement.
		if err := c.tenant.resumePage(ctx, r.Token, &c.page); err != nil {
			return err
		}
	}
	c.page.now = cur.Now
	c.page.position = position[n:]
	return nil
}

// A timedRevision holds all creations and deletions of tuples in one revision.
type timedRevision struct {
	revision uint64
	time     time.Time
	changes  []TupleChange
}

// readChanges fills the page with changes. It advances c as far as it can, either to the first change that
// does not fit or to the latest revision. This keeps the resulting token valid for as long as possible.
func (c *openFGAChangeReader) readChanges(ctx context.Context) error {
	t := task{scheduler: c.tenant.service.scheduler}
	defer t.release()

	// Once the audit trail has been read, also stop when the time is up, even if the page is empty.
	end := time.Now().Add(beforeDeadline(ctx, maxPageTime))
	for c.revision < c.latest.Revision() && (!c.hasReadTrail || time.Now().Before(end)) {
		revisions, next, err := c.fromHistory()
		if errors.Is(err, store.ErrHorizon) {
			t.release()
			revisions, next, err = c.fromTrail(ctx)
		}
		if err != nil {
			return err
		}

		for _, r := range revisions {
			if isFull := c.readRevision(r); isFull {
				return nil
			}
		}
		c.revision = next
		if err := t.Pause(ctx); err != nil {
			return contextError(err)
		}
	}
	return nil
}

// fromHistory reads the revisions in (c.revision, next] from the store's history.
func (c *openFGAChangeReader) fromHistory() (revisions []timedRevision, next uint64, err error) {
	until := min(c.latest.Revision(), c.revision+watchStep)
	all, next, err := c.tenant.log.Store().AllChanges(c.latest.Tenant(), c.latest.Incarnation(), c.revision, until, c.out.limit+1)
	if err != nil {
		return nil, 0, c.tenant.viewError(err)
	}
	for _, r := range all {
		changedAt, ok := c.latest.ChangedAt(r.Revision)
		if !ok {
			return nil, 0, store.ErrHorizon
		}
		revisions = append(revisions, timedRevision{r.Revision, changedAt, r.Tuples})
	}
	return revisions, next, nil
}

// fromTrail reads the revisions in (c.revision, next] from the audit trail.
func (c *openFGAChangeReader) fromTrail(ctx context.Context) (revisions []timedRevision, next uint64, err error) {
	c.hasReadTrail = true
	all, next, err := c.tenant.log.oldRevisions(ctx, c.latest.Tenant(), c.revision, c.latest.Revision())
	if err != nil {
		return nil, 0, err
	}
	for _, r := range all {
		revisions = append(revisions, timedRevision{r.revision, r.time.Truncate(time.Second), r.allChanges()})
	}
	return revisions, next, nil
}

// readRevision adds the changes of a revision to the page, and reports whether any did not fit.
func (c *openFGAChangeReader) readRevision(r timedRevision) (isFull bool) {
	sortLeadingDeletions(r.changes)
	for i := c.skip; i < uint64(len(r.changes)); i++ {
		switch change := &r.changes[i]; {
		case c.typ != "" && change.Tuple.Object.Type != c.typ:
			// The change is for a different object type.
		case c.out.isFull():
			c.revision, c.skip = r.revision-1, i
			return true
		default:
			c.out.add(TimedTuple{Tuple: change.Tuple, Time: r.time, Deleted: change.Deleted})
		}
	}
	c.skip = 0
	return false
}

// sortLeadingDeletions sorts the deletions at the start of a revision by key. The store's history and the
// audit trail list these deletions in different orders. Sorting them ensures that a token pointing into the
// revision works with either source.
func sortLeadingDeletions(changes []TupleChange) {
	n := 0
	for n < len(changes) && changes[n].Deleted {
		n++
	}
	slices.SortFunc(changes[:n], func(x, y TupleChange) int {
		a, b := &x.Tuple, &y.Tuple
		return cmp.Or(strings.Compare(a.Object.Type, b.Object.Type), strings.Compare(a.Object.ID, b.Object.ID), strings.Compare(a.Relation, b.Relation),
			strings.Compare(a.Subject.Type, b.Subject.Type), strings.Compare(a.Subject.ID, b.Subject.ID), strings.Compare(a.Subject.Relation, b.Subject.Relation))
	})
}
