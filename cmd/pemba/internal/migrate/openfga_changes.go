package migrate

import (
	"cmp"
	"context"
	"sync"
	"time"

	fga "github.com/openfga/api/proto/openfga/v1"
)

const (
	// settleTime is the assumed upper bound on the duration of an OpenFGA write. It exceeds OpenFGA's default
	// timeout of three seconds.
	settleTime = 5 * time.Second

	// lookback is how far in the past a changeLog starts reading. It allows for clock skew and for
	// transactions that are still open.
	lookback = 30 * time.Second

	// concurrentReads limits the number of concurrent requests in changeLog.recheck.
	concurrentReads = 8
)

// A changeLog reads the changes of an OpenFGA store. It is not safe for concurrent use.
//
// OpenFGA orders changes by the start time of their transactions, not by commit time. With concurrent
// writers, this causes two problems, which recheck corrects:
//
//   - A change can appear before a position that has already been read. To find such late changes, recheck
//     reads each page a second time after settleTime.
//   - Two changes to the same tuple can appear in the wrong order. For such a tuple, recheck reads its
//     current state from OpenFGA.
type changeLog struct {
	client *openFGAClient
	store  string

	// start is the timestamp from which changes are read.
	start time.Time

	// count is the number of changes read so far, and newest is their latest timestamp.
	count  int
	newest time.Time

	// position is the continuation token after the last page that was read. It is empty before the first change.
	position string

	// The unsettled queue holds the pages that still need a second read, oldest first. The recent map tracks
	// the tuples changed in those pages.
	unsettled []changePage
	recent    map[changedTuple]recentTuple

	// doubtful lists the tuples whose changes may have been missed or reordered. The recheck method fetches
	// their current state from OpenFGA.
	doubtful []*fga.TupleKey
}

// A recentTuple tracks a tuple that was changed in a page that still needs a second read.
type recentTuple struct {
	changes int

	// isDoubtful is true if the tuple must be fetched again. Either one of its changes appeared late, or it
	// had several changes that may be out of order.
	isDoubtful bool
}

// A changePage records what a page of the change log contained when it was first read.
type changePage struct {
	// start is the continuation token with which the page was requested.
	start   string
	readAt  time.Time
	changes []changeID
}

// A changeID is a compact identifier for an entry of the change log.
type changeID struct {
	tuple     changedTuple
	operation fga.TupleOperation
}

// A changedTuple is the hash of a tuple's key.
type changedTuple uint64

func hashOfKey(key *fga.TupleKey) changedTuple {
	return changedTuple(hash([...]string{key.GetObject(), key.GetRelation(), key.GetUser()}))
}

func changeOf(c *fga.TupleChange) changeID {
	return changeID{hashOfKey(c.GetTupleKey()), c.GetOperation()}
}

func newChangeLog(c *openFGAClient, store string, start time.Time) *changeLog {
	return &changeLog{client: c, store: store, start: start, newest: start, recent: map[changedTuple]recentTuple{}}
}

// next returns the next page of changes and advances l.position. An empty page means that there are no more
// changes for now.
func (l *changeLog) next(ctx context.Context) ([]*fga.TupleChange, error) {
	page, err := l.client.changes(ctx, l.store, l.position, l.start)
	if err != nil {
		return nil, err
	}
	l.count += len(page.GetChanges())
	for _, c := range page.GetChanges() {
		if at := c.GetTimestamp().AsTime(); at.After(l.newest) {
			l.newest = at
		}
	}
	l.remember(page.GetChanges())
	l.position = cmp.Or(page.GetContinuationToken(), l.position)
	return page.GetChanges(), nil
}

// catchUp reads the change log up to the present and passes each page to the given function. It may also
// deliver some newer changes. It cannot wait for an empty page, because a busy OpenFGA store never returns
// one. Instead, it stops at the first partial page, or at the first change made after catchUp began.
func (l *changeLog) catchUp(ctx context.Context, visit func([]*fga.TupleChange) error) error {
	_, called := l.client.now()
	for {
		page, err := l.next(ctx)
		if err != nil {
			return err
		}
		if err := visit(page); err != nil {
			return err
		}
		if len(page) < openFGAPageSize || l.newest.After(called) {
			return nil
		}
	}
}

// remember queues the latest page for a second read. It skips pages that are too old to receive late changes.
// It must be called before l.position advances.
func (l *changeLog) remember(changes []*fga.TupleChange) {
	if len(changes) == 0 || time.Since(changes[len(changes)-1].GetTimestamp().AsTime()) > maxClockSkew+settleTime {
		return
	}
	page := changePage{start: l.position, readAt: time.Now()}
	for _, c := range changes {
		id := changeOf(c)
		page.changes = append(page.changes, id)
		recent := l.recent[id.tuple]
		l.recent[id.tuple] = recentTuple{changes: recent.changes + 1, isDoubtful: recent.changes > 0}
	}
	l.unsettled = append(l.unsettled, page)
}

// recheck corrects for late and reordered changes. It rereads the pages that were first read at least
// settleTime ago. It then calls visit with the current state of each tuple that may be wrong in the copy. If
// recheck fails because the source is unavailable, a later call resumes the work.
func (l *changeLog) recheck(ctx context.Context, visit func([]*fga.TupleChange) error) error {
	for len(l.unsettled) > 0 && time.Since(l.unsettled[0].readAt) >= settleTime {
		changes, late, err := l.readAgain(ctx, l.unsettled[0])
		if err != nil {
			return err
		}
		l.unsettled = l.unsettled[1:]
		for _, c := range late {
			l.settle(c, 0, true)
		}
		for _, c := range changes {
			l.settle(c, 1, false)
		}
	}

	for len(l.doubtful) > 0 {
		states := make([]*fga.TupleChange, min(len(l.doubtful), concurrentReads))
		errs := make([]error, len(states))
		var reads sync.WaitGroup
		for i := range states {
			reads.Go(func() { states[i], errs[i] = l.client.current(ctx, l.store, l.doubtful[i]) })
		}
		reads.Wait()
		if err := cmp.Or(errs...); err != nil {
			return err
		}

		if err := visit(states); err != nil {
			return err
		}
		l.doubtful = l.doubtful[len(states):]
	}
	return nil
}

// settle records that n changes to c's tuple have had their second read, and optionally marks the tuple as
// doubtful. A doubtful tuple is queued for fetching only after all of its changes have been reread. This
// avoids repeatedly fetching a tuple that keeps changing.
func (l *changeLog) settle(c *fga.TupleChange, n int, isDoubtful bool) {
	id := changeOf(c).tuple
	recent := recentTuple{changes: l.recent[id].changes - n, isDoubtful: l.recent[id].isDoubtful || isDoubtful}
	if recent.changes > 0 {
		l.recent[id] = recent
		return
	}
	delete(l.recent, id)
	if recent.isDoubtful {
		l.doubtful = append(l.doubtful, c.GetTupleKey())
	}
}

// readAgain rereads the range of the change log that a page covered. It returns the page's original changes
// and, separately, any late changes that have since appeared in that range.
func (l *changeLog) readAgain(ctx context.Context, first changePage) (changes, late []*fga.TupleChange, err error) {
	err = eachPage(func(token string) (string, error) {
		page, err := l.client.changes(ctx, l.store, cmp.Or(token, first.start), l.start)
		if err != nil || len(page.GetChanges()) == 0 {
			return "", err
		}
		for _, c := range page.GetChanges() {
			if changeOf(c) != first.changes[len(changes)] {
				late = append(late, c)
				continue
			}
			changes = append(changes, c)
			if len(changes) == len(first.changes) {
				return "", nil
			}
		}
		return page.GetContinuationToken(), nil
	})
	return changes, late, err
}
