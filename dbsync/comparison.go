package dbsync

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/dbsync/syncfile"
	"github.com/pemba-authz/pemba/internal/pgconnect"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/tuple"
)

// maxReadIDs is the maximum number of IDs in one ReadTuples request.
const maxReadIDs = 1000

// A Comparison lists the differences between pemba's tuples and a snapshot of a source. The source is either
// a database or a list of tuples.
type Comparison struct {
	// Differences and BadRows are grouped by shape, in the order that the source lists the shapes. Each group
	// is sorted by object and subject. There are two exceptions:
	//
	//   - Rows that violate a constraint come after the other bad rows.
	//   - Missing tuples of acyclic relations are sorted with parents before children.
	Differences []Difference
	BadRows     []BadRow
	// Warnings describes likely errors in the queries.
	Warnings []string

	// stored counts, for each shape, the tuples that were read from pemba.
	stored map[tuple.Shape]int
	// token is the consistency token at which pemba's tuples were read. It is empty if a Follower made the
	// comparison.
	token string
	// syncName and source identify the sync and its data source when a Repair registers with pemba.
	syncName, source string
}

// CompareDatabase compares the query results of a sync file with the latest tuples of the client's tenant.
// All queries run in one snapshot of the PostgreSQL database, which may be a standby.
//
// CompareDatabase changes nothing and needs no triggers. It keeps all rows in memory. Its errors never
// contain the database URL.
func CompareDatabase(ctx context.Context, c *client.Client, file *syncfile.File, config pgconnect.Config) (*Comparison, error) {
	config.AcceptsStandby = true
	db, err := postgres.New(config, file.Name)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	db.Use(file)

	source, err := db.Source(ctx)
	if err != nil {
		return nil, err
	}
	r, token, err := readRules(ctx, c)
	if err != nil {
		return nil, err
	}

	snapshot, err := db.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	matchers, err := readSnapshot(ctx, snapshot, r, file)
	if err != nil {
		return nil, err
	}

	comparison, err := compareAt(ctx, c, token, matchers)
	if err != nil {
		return nil, err
	}
	for _, relation := range file.Relations {
		comparison.Warnings = append(comparison.Warnings, snapshot.Reports[relation.Shape].Warnings...)
	}
	comparison.syncName = file.Name
	comparison.source = source
	return comparison, nil
}

// CompareList compares a list of tuples with the tenant's current tuples of the given shapes. It fails if the
// list contains a tuple of any other shape. If the iterator cannot produce the complete list, it must yield
// an error.
func CompareList(ctx context.Context, c *client.Client, shapes []tuple.Shape, list iter.Seq2[tuple.Tuple, error]) (*Comparison, error) {
	r, token, err := readRules(ctx, c)
	if err != nil {
		return nil, err
	}

	var matchers []*matcher
	byShape := map[tuple.Shape]*matcher{}
	for _, shape := range shapes {
		if err := r.requireShape(shape); err != nil {
			return nil, err
		}
		if byShape[shape] == nil {
			byShape[shape] = newMatcher(r, shape, keySet{IsAll: true}, r.now())
			matchers = append(matchers, byShape[shape])
		}
	}

	for t, err := range list {
		if err != nil {
			return nil, err
		}
		m := byShape[t.Shape()]
		if m == nil {
			return nil, fmt.Errorf("the tuple %s has the shape %s, which is not among the relations to compare; add the shape or remove the tuple", t.Key(), t.Shape())
		}
		m.addRow(postgres.Row{Object: t.Object.ID, Subject: t.Subject.ID, Caveat: t.Caveat, Context: t.Context, Expires: t.ExpireTime.UnixNano()})
	}

	comparison, err := compareAt(ctx, c, token, matchers)
	if err != nil {
		return nil, err
	}
	comparison.syncName = listName(shapes)
	comparison.source = listSource
	return comparison, nil
}

// listSource is the source name for tuples that come from a list instead of a database.
const listSource = "list"

// listName derives a sync name from a set of shapes, for use by CompareList. The order of the shapes does not
// matter.
func listName(shapes []tuple.Shape) string {
	var texts []string
	for _, shape := range shapes {
		texts = append(texts, shape.String())
	}
	slices.Sort(texts)
	sum := sha256.Sum256([]byte(strings.Join(slices.Compact(texts), " ")))
	return fmt.Sprintf("list-%x", sum[:6])
}

// readSnapshot runs all queries in the sync file, and returns the rows in one matcher per shape. It closes
// the snapshot, so that the application's tables are not locked during later requests to pemba.
func readSnapshot(ctx context.Context, snapshot *postgres.Snapshot, r *rules, file *syncfile.File) ([]*matcher, error) {
	defer snapshot.Close()
	var all []*matcher
	for _, relation := range file.Relations {
		report := snapshot.Reports[relation.Shape]
		if err := cmp.Or(report.Err, report.KeyErr, r.requireQuery(relation.Shapes, report.Columns)); err != nil {
			return nil, err
		}
		matchers := newMatchers(r, relation.Shapes, keySet{IsAll: true})
		if err := snapshot.Rows(ctx, relation.Shape, postgres.Keys{IsAll: true}, matchers.addRow); err != nil {
			return nil, err
		}
		all = append(all, matchers...)
	}
	return all, nil
}

// compareAt compares the rows in the matchers with pemba's tuples at the revision of a consistency token.
func compareAt(ctx context.Context, c *client.Client, token string, matchers []*matcher) (*Comparison, error) {
	comparison, err := compare(ctx, c, client.Exactly(token), matchers, scope{}, func() {})
	if err != nil {
		return nil, err
	}
	comparison.token = token
	return comparison, nil
}

// compare compares the rows in the matchers with pemba's tuples. It sets the elements of matchers to nil to
// free their memory. It calls progress after each response from pemba.
func compare(ctx context.Context, c *client.Client, consistency client.Consistency, matchers []*matcher, marks scope, progress func()) (*Comparison, error) {
	comparison := &Comparison{stored: map[tuple.Shape]int{}}
	if len(matchers) == 0 {
		return comparison, nil
	}
	r := matchers[0].rules
	for i, m := range matchers {
		matchers[i] = nil
		for _, request := range readRequests(m.rules, m.shape, m.keys) {
			request.Consistency = consistency
			if err := readStored(ctx, c, request, m, progress); err != nil {
				return nil, fmt.Errorf("read %s: %w", m.shape, err)
			}
		}
		comparison.add(m, m.rules.now(), marks[m.shape])
	}
	reader := &singleReader{ctx: ctx, client: c, consistency: consistency, progress: progress, stored: map[tuple.Key]tuple.Subject{}}
	if err := comparison.enforceSingle(r, reader); err != nil {
		return nil, err
	}
	if err := comparison.enforceAcyclic(r, reader); err != nil {
		return nil, err
	}
	return comparison, nil
}

// readStored reads the tuples that match request from pemba, and adds them to m.
func readStored(ctx context.Context, c *client.Client, request client.ReadTuplesRequest, m *matcher, progress func()) error {
	// Read expired tuples too. If the cluster's clock is ahead, a tuple can look expired when it is not, and
	// it must still be deleted if its row is gone.
	request.IncludeExpired = true
	var position client.PageInfo
	return retryWhileRateLimited(ctx, func() error {
		defer progress()
		request.Cursor = position.Cursor
		for t, err := range client.InternalOf(c).ReadTuples(ctx, request, &position) {
			if err != nil {
				return err
			}
			progress()
			// A tuple that matches both by object and by subject is returned by two requests. Add it only
			// once.
			isDuplicate := len(request.SubjectIDs) > 0 && m.keys.hasObject(t.Object.ID)
			if !isDuplicate {
				m.addStored(t)
			}
		}
		return nil
	})
}

// retryWhileRateLimited runs the function until it succeeds or fails for a reason other than the rate limit.
//
// The client's own retries are not enough, because a large read can exhaust the rate limit for longer than
// the client's timeout. If the comparison gave up and restarted, it would repeat the same large read and
// never finish.
func retryWhileRateLimited(ctx context.Context, call func() error) error {
	const retryDelay = 200 * time.Millisecond
	for {
		err := call()
		if !hasReason(err, client.ReasonRateLimitExceeded) || ctx.Err() != nil {
			return err
		}
		wait.Sleep(ctx, retryDelay)
	}
}

// add collects the differences and bad rows that the matcher has found, and appends them to c.
func (c *Comparison) add(m *matcher, now time.Time, marked keySet) {
	differences, bad := m.finish(now, marked)
	if len(c.Differences) == 0 {
		c.Differences = differences // avoids a copy, which may be large
	} else {
		c.Differences = append(c.Differences, differences...)
	}
	c.BadRows = append(c.BadRows, bad...)
	c.stored[m.shape] = m.stored
}

// readRequests builds the requests that read the tuples with the given shape and keys.
func readRequests(r *rules, shape tuple.Shape, keys keySet) []client.ReadTuplesRequest {
	switch {
	case len(r.restrictions(shape)) == 0:
		// The schema no longer allows this shape, so it has no tuples, and a read would fail.
		return nil
	case keys.IsAll:
		return []client.ReadTuplesRequest{{Filter: shape.Filter()}}
	}
	isInvalid := func(id string) bool { return !tuple.ValidID(id) }
	var requests []client.ReadTuplesRequest
	for ids := range slices.Chunk(slices.DeleteFunc(slices.Clone(keys.Objects), isInvalid), maxReadIDs) {
		requests = append(requests, client.ReadTuplesRequest{Filter: shape.Filter(), IDs: ids})
	}
	for ids := range slices.Chunk(slices.DeleteFunc(slices.Clone(keys.Subjects), isInvalid), maxReadIDs) {
		requests = append(requests, client.ReadTuplesRequest{Filter: shape.Filter(), SubjectIDs: ids})
	}
	return requests
}
