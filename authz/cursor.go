package authz

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"

	"github.com/pemba-authz/pemba/authz/internal/cursor"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// MaxCursorLen is the maximum length of a cursor, in bytes.
const MaxCursorLen = cursor.MaxLen

// A digest hashes the parts of a request that must be the same for all of its pages.
type digest struct{ hash hash.Hash }

// newDigest starts a digest for a kind of request.
func newDigest(kind string) digest {
	d := digest{sha256.New()}
	d.add(kind)
	return d
}

// add hashes texts with their lengths, so that different lists have different
// digests.
func (d digest) add(texts ...string) {
	var n [8]byte
	for _, s := range texts {
		binary.LittleEndian.PutUint64(n[:], uint64(len(s)))
		d.hash.Write(n[:])
		d.hash.Write([]byte(s))
	}
}

func (d digest) addFilter(f tuple.Filter) {
	d.add(f.Type, f.ID, f.Relation, f.SubjectType, f.SubjectID, f.SubjectRelation, f.IDPrefix)
}

// addContext hashes the caveat context and the contextual tuples of a request.
func (d digest) addContext(context map[string]any, contextual []tuple.Tuple) error {
	text, err := json.Marshal(context) // sorts the keys
	if err != nil {
		return internal(fmt.Errorf("encode context: %w", err))
	}
	d.add(string(text))
	for _, t := range contextual {
		d.add(t.String())
	}
	return nil
}

func (d digest) sum() (out [16]byte) {
	copy(out[:], d.hash.Sum(nil))
	return out
}

// A page holds what is needed to compute one page of results: the view, the evaluation time and the start
// position.
type page struct {
	tenant *Tenant
	view   store.View
	// history identifies the revision history that view belongs to. It is saved here because a stream may
	// still use the page after a recovery has started a new history.
	history historyID
	graph   *graph.Graph
	now     int64
	query   [16]byte
	// position is where the page starts. It is nil for the first page.
	position []byte
	// offset and hasOffset are copied from the request's cursor.
	offset    uint64
	hasOffset bool
	// mac signs the cursors of the page. It is created on first use.
	mac hash.Hash
}

// page returns the page that starts at the given cursor. If the cursor is empty, it returns the first page,
// at a view that satisfies c.
func (tn *Tenant) page(ctx context.Context, c Consistency, from string, query [16]byte) (*page, error) {
	p := &page{tenant: tn, query: query}
	var err error
	if from == "" {
		p.view, err = tn.view(ctx, c)
		if err != nil {
			return nil, err
		}
		p.history = historyOf(tn.log.Source)
	} else if err := tn.resumePage(ctx, from, p); err != nil {
		return nil, err
	}

	now, err := tn.log.readClock(ctx)
	if err != nil {
		return nil, err
	}
	if from == "" {
		p.now = now.Time()
	} else if p.now > now.Time()+int64(clock.Tolerance) {
		return nil, cursorError(apierr.CursorExpired, from, "the cursor is from a time when the clocks were ahead", "start again without a cursor")
	}

	tn.chargeRequest(ctx)
	p.graph, _, err = tn.graphOf(ctx, p.view)
	return p, err
}

// resumePage validates the given cursor, and uses it to set p's view, time and position.
func (tn *Tenant) resumePage(ctx context.Context, from string, p *page) error {
	cur, err := tn.awaitCursor(ctx, from, p.query)
	if err != nil {
		return err
	}

	v, err := tn.log.Store().View(tn.name.stored, cur.Revision)
	switch {
	case errors.Is(err, store.ErrHorizon):
		return cursorError(apierr.CursorExpired, from, "the cursor's revision is no longer readable", "start again without a cursor")
	case err != nil:
		return tn.viewError(err)
	case v.Incarnation() != cur.Tenant:
		return otherTenant("cursor", from)
	}

	p.view = v
	p.history = historyOf(tn.log.Source)
	p.now = cur.Now
	p.position = cur.Position
	p.offset, p.hasOffset = cur.Offset, cur.HasOffset
	if p.position == nil {
		// A nil position would mark the first page.
		p.position = []byte{}
	}
	return nil
}

// awaitCursor decodes a cursor, and waits until the store has applied its revision. query is the digest of
// the current request. A cursor that was issued for a different request is rejected.
func (tn *Tenant) awaitCursor(ctx context.Context, from string, query [16]byte) (cursor.Cursor, error) {
	if !tn.log.Ready() {
		// The node may not know the cluster's secret yet.
		return cursor.Cursor{}, notReady()
	}

	cur, ok := cursor.Parse(from, tn.log.Store().Secret())
	digest, incarnation := tn.log.clusterIncarnation()
	switch {
	case !ok && tn.log.isReplicaOrEdge():
		return cur, foreignCursor()
	case !ok:
		return cur, malformedCursor(from)
	case cur.Query != query:
		return cur, cursorError(apierr.CursorMismatch, from, "the cursor belongs to another request",
			"resend the request that returned it, without changing the query")
	case cur.Incarnation < incarnation && !tn.log.Store().Contains(digest, cur.Incarnation, cur.Revision):
		return cur, cursorError(apierr.ClusterRestored, from, "the cursor is from before this cluster was restored", "start again without a cursor")
	}

	position := consistencytoken.Position{Cluster: digest, Incarnation: cur.Incarnation, Tenant: cur.Tenant, Revision: cur.Revision}
	return cur, tn.awaitToken(ctx, position, "cursor", from)
}

func malformedCursor(text string) *Error {
	return cursorError(apierr.InvalidCursor, text, "this is not a cursor of this cluster", "send the cursor exactly as you received it")
}

// foreignCursor returns the error for a cursor that an edge cannot verify. A cluster node may have signed the
// cursor, so the error directs the client to the cluster.
func foreignCursor() *Error { return NotServedByEdge("no edge of this tenant has issued the cursor") }

func cursorError(reason apierr.Reason, text, message, fix string) *Error {
	return &Error{Reason: reason, Field: "cursor", Value: text, Message: message, Fix: fix}
}

// cursor returns the text of a cursor that continues at position.
func (p *page) cursor(position []byte) string {
	c := cursor.Cursor{
		Query:       p.query,
		Incarnation: p.history.incarnation,
		Tenant:      p.view.Incarnation(),
		Revision:    p.view.Revision(),
		Now:         p.now,
		Position:    position,
	}
	if p.mac == nil {
		p.mac = cursor.NewMAC(p.tenant.log.Store().Secret())
	}
	return c.Text(p.mac)
}
