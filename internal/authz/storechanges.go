package authz

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// renewAfter is the age at which the token of an idle store is replaced, so that its revision stays
// readable. If a quarter of the history retention is shorter, that applies instead.
const renewAfter = time.Minute

// StoreChanges asks for a page of the changes of a store.
type StoreChanges struct {
	Store string
	// Type, if set, selects the changes of one object type.
	Type string
	// Token continues an earlier call, which has returned it as next.
	Token string
	// Start, if set, selects the changes from that second on. It is ignored if Token is set.
	Start time.Time
	// Limit is the maximum number of changes. It must be at least 1.
	Limit int
}

// A changeReader holds the state of one call of ReadStoreChanges. It may first read the tuples that
// exist at a revision, and then reads the changes after that revision.
type changeReader struct {
	service *Service
	latest  store.View
	typ     string
	out     timedPage

	// page is the position among the initial tuples. Its view is at revision.
	page page
	// revision is the revision up to which all changes have been read.
	revision uint64
	// isInitial reports that some of the tuples at revision remain to be read.
	isInitial bool
	// skip is the number of changes of revision+1 that have been read.
	skip uint64
}

// ReadStoreChanges returns changes of tuples, oldest first, up to the latest revision. If the request
// has neither a token nor a start time, the result begins with the tuples that existed half the history
// retention ago, presented as writes. The call fails if some of the changes are no longer known.
//
// next continues after the last change. If there are no changes, next is r.Token, unless that token is
// old enough to need renewal.
func (s *Service) ReadStoreChanges(ctx context.Context, r StoreChanges) (changes []TimedTuple, next string, err error) {
	v, err := s.storeView(ctx, r.Store, Latest)
	if err != nil {
		return nil, "", err
	}
	d := newDigest("changes")
	d.add(r.Store)
	c := &changeReader{service: s, latest: v, typ: r.Type, out: timedPage{limit: r.Limit}, page: page{service: s, query: d.sum()}}
	now := s.node.Now()
	retention := s.node.Retention()
	err = c.begin(ctx, r, now, retention)
	if err == nil && c.isInitial {
		c.page.position, err = s.readPage(ctx, &c.page, tuple.Filter{Type: r.Type}, &c.out)
		c.isInitial = c.page.position != nil
	}
	if err == nil && !c.isInitial {
		err = c.readChanges(ctx)
	}
	if errors.Is(err, store.ErrHorizon) {
		return nil, "", changesTooOld(r)
	}
	if err != nil {
		return nil, "", err
	}
	// The difference is negative if the time has been set back.
	age := now.Sub(time.Unix(0, c.page.now)).Abs()
	isTokenFresh := age < renewAfter && (retention < 0 || age < retention/4)
	if len(c.out.tuples) == 0 && (r.Token == "" || isTokenFresh) {
		return nil, r.Token, nil
	}
	return c.out.tuples, c.token(now), nil
}

// begin sets the position at which r starts.
func (c *changeReader) begin(ctx context.Context, r StoreChanges, now time.Time, retention time.Duration) (err error) {
	switch {
	case r.Token != "":
		return c.resume(ctx, r)
	case !r.Start.IsZero():
		var ok bool
		c.revision, ok = c.latest.RevisionBefore(r.Start)
		if !ok {
			return store.ErrHorizon
		}
		return nil
	}
	// Begin with the tuples of half the retention ago, or with the oldest ones if the history is kept
	// forever.
	var start time.Time
	if retention >= 0 {
		start = now.Add(-retention / 2)
	}
	c.revision, _ = c.latest.RevisionBefore(start)
	c.isInitial = true
	c.page.view, err = c.service.node.Store().View(c.latest.Tenant(), c.revision)
	if err != nil {
		return c.service.viewError(err)
	}
	return nil
}

// changesTooOld returns the error for a request that needs changes from before the horizon.
func changesTooOld(r StoreChanges) *Error {
	e := &Error{Reason: apierr.CursorTooOld, Field: "cursor", Value: r.Token,
		Message: "some of the requested changes are older than the history retention", Fix: "start again without a token and a start time"}
	switch {
	case r.Token != "":
		// The error is already about the token.
	case r.Start.IsZero():
		// The history retention has just been shortened.
		e.Reason, e.Field, e.Fix = apierr.HistoryMoved, "", "try again"
	default:
		e.Reason, e.Field, e.Value = apierr.StartTooOld, "start_time", r.Start.UTC().Format(time.RFC3339)
	}
	return e
}

// typePrefix returns the bytes with which the position in a token begins. They bind the token to c.typ.
func (c *changeReader) typePrefix() []byte {
	sum := newDigest(c.typ).sum()
	return sum[:8:8]
}

// token returns the token for c's position. The position consists of typePrefix, c.skip and, while
// initial tuples remain, the key of the last one that was read.
func (c *changeReader) token(now time.Time) string {
	_, incarnation := c.service.clusterIncarnation()
	token := cursor{
		query: c.page.query, incarnation: incarnation, tenant: c.latest.Incarnation(), revision: c.revision, now: now.UnixNano(),
		position: append(binary.AppendUvarint(c.typePrefix(), c.skip), c.page.position...),
	}
	return token.text(newMAC(c.service.node.Store().Secret()))
}

// resume sets c's position from r.Token.
func (c *changeReader) resume(ctx context.Context, r StoreChanges) error {
	if err := c.service.resumePage(ctx, r.Store, r.Token, &c.page); err != nil {
		return err
	}
	position, ok := bytes.CutPrefix(c.page.position, c.typePrefix())
	if !ok {
		return cursorError(apierr.OtherType, r.Token, "the token belongs to a request for another type", "send the type with which you received it")
	}
	skip, n := binary.Uvarint(position)
	if n <= 0 {
		return internal(fmt.Errorf("token of changes has position %x", position))
	}
	c.revision, c.skip = c.page.view.Revision(), skip
	c.page.position = position[n:]
	c.isInitial = n < len(position)
	return nil
}

// readChanges fills the page with changes. It advances to just before the first change that does not
// fit, or to the latest revision, so that the token stays valid as long as possible.
func (c *changeReader) readChanges(ctx context.Context) error {
	t := task{scheduler: c.service.scheduler}
	defer t.release()
	for until := c.latest.Revision(); c.revision < until; {
		stepEnd := min(until, c.revision+watchStep)
		revisions, next, err := c.service.node.Store().AllChanges(c.latest.Tenant(), c.latest.Incarnation(), c.revision, stepEnd, c.out.limit+1)
		if err != nil {
			return c.service.viewError(err)
		}
		for _, r := range revisions {
			spendReads(ctx, len(r.Tuples))
			if isFull, err := c.readRevision(r); isFull || err != nil {
				return err
			}
		}
		c.revision = next
		if err := t.Pause(ctx); err != nil {
			return contextError(err)
		}
	}
	return nil
}

// readRevision adds the changes of a revision to the page, and reports whether any did not fit.
func (c *changeReader) readRevision(r store.Revision) (isFull bool, err error) {
	changedAt, ok := c.latest.ChangedAt(r.Revision)
	if !ok {
		return false, store.ErrHorizon
	}
	for i := c.skip; i < uint64(len(r.Tuples)); i++ {
		switch change := &r.Tuples[i]; {
		case c.typ != "" && change.Tuple.Object.Type != c.typ:
			// The change has another type than the requested one.
		case c.out.isFull():
			c.revision, c.skip = r.Revision-1, i
			return true, nil
		default:
			c.out.add(TimedTuple{Tuple: change.Tuple, Time: changedAt, Deleted: change.Deleted})
		}
	}
	c.skip = 0
	return false, nil
}
